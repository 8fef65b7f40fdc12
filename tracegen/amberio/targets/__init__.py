"""The targets of the simulator: the whole clusters and single subsystems that `tracegen sim` can test.

`table.py` lists the targets. Each target runs a `Case` and returns a `RunResult`.
"""
