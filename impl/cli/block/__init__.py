"""`amberio volumes` and `amberio snapshots`."""
