"""The commands of `amberio` that administer a running cluster, as its clients. `program.py` lists them.

The commands that run a node are in `impl/server/command_line.py`.
"""
