"""SelectObjectContent. A node imports only `queries` and `request`; the rest runs in a worker.

See docs/operate/select.md.
"""
