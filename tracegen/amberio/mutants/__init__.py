"""Mutants, which are versions of the server with a deliberate bug, for measuring whether the checks find bugs.

The server's source contains none of these bugs. A mutant is either an entry in `patches/` that replaces text in a
function (`catalogue.py`), or is generated (`operators.py`). `start.py` applies it while a process imports the server's
modules.
"""
