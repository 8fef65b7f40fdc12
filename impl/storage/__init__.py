"""What a node stores on its disks: registers (start at `store.py`), and the parts of bodies (`parts.py`)."""
