"""SelectObjectContent (docs/operate/select.md). A node imports only `queries` and `request`; the rest runs in a worker."""
