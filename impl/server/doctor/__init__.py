"""`amberio doctor`: checks what a node depends on, and gives a remedy for each finding (docs/operate/deploy.md).

`examination.py` runs the checks of one node, in that node or before its start. They use the real machine, so the
simulator does not run them. They change nothing but a temporary file on each disk and a temporary key at each origin.
"""
