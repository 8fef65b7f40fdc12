"""The admin API, under /_admin/v1: JSON for operators, the `amberio` command and the console (docs/operate/admin.md)."""
