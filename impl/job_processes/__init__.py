"""Worker processes for jobs whose size a client chooses: queries, table commits, scan plans.

See docs/reference/limits.md.

pool.py     the node's side: shares the workers among accounts, and enforces deadlines and cancellation
child.py    the worker's side: runs one job at a time under a memory limit
frames.py   the messages between them

The pools of the standard library cannot kill one job, nor let it call back into the node, to read objects.
"""
