"""The calls between the caches of nodes, by their owners, and their transport."""
