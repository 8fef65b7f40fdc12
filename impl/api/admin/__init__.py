"""The admin API, under /_admin/v1: JSON for operators, the `amberio` command and the console.

See docs/operate/admin.md.
"""
