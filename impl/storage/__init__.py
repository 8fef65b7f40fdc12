"""A node's local storage: registers (start reading at `store.py`) and the parts of bodies (`parts.py`)."""
