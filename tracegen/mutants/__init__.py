"""Deliberate bugs: the checks are measured by whether they catch a server that has one.

The server's source contains none. A mutant is an entry in `patches/` that replaces text in a function (`catalogue.py`),
or is generated (`operators.py`). A process has it when its modules are imported through `start.py`.
"""
