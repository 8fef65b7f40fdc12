"""Incidents: scripted tests of the manual's promises about severe failures and about operators' procedures.

An ordinary scenario must end with every acknowledged write intact, so it cannot lose the only copy of an object, or
take a cluster back to a backup. An incident is a script that does such damage to a simulated cluster, checks the nodes'
responses, and then follows the manual's recovery procedure. Its traces are checked wherever the spec applies
(`deployment/traces.py`).

`site.py` has the interface that scripts use, and `run.py` runs one script. The other modules hold the scripts, by
subject. A script's docstring states the promise that it checks.
"""
