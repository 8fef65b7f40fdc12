"""A real disk that loses unsynced data when its power is cut.

`backing_store.py` tracks what is there and what would be lost, `passthrough.py` mounts it with FUSE in its own process,
and `power.py` lets the harness control it.
"""
