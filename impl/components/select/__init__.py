"""SQL on one object. A node imports only `query` and `job`; the rest runs in a worker.

See docs/use/select.md.
"""
