"""The command `amberio doctor`, which checks a node's environment and gives remedies (docs/operate/deploy.md).

`examination.py` runs the checks of one node, either inside the running node or before its start. The checks use the
real machine, so the simulator does not run them. They write only a temporary file on each disk and a temporary key at
each origin.
"""
