"""A real file system that loses unsynced data when the harness simulates a power cut.

`backing_store.py` stores the files and tracks which changes are unsynced. `passthrough.py` mounts the store with FUSE
in a separate process, and `power.py` lets the harness control that process.
"""
