"""The files in which a node caches the pages and the entries of objects at origins."""
