"""Incidents: what the manual promises when more has broken than a cluster can tolerate, or an operator has to step in.

A scenario must end with every acknowledged write intact, so none can lose the only copy of an object, or take a cluster
back to a backup. An incident is a script that does such damage to a simulated cluster, checks what nodes answer, and
then follows the manual's recovery procedure. Its traces are checked wherever the spec applies (`deployment/traces.py`).

`site.py` has what scripts are written with, and `run.py` runs one. The other modules hold the scripts, by subject.
"""
