"""Finds what a replay does not check (docs/verify/audit.md).

`changes.py` alters accepted traces, and `engine.py` decides which changes go unnoticed. `manifests.py` and
`trace_modules.py` replay the altered traces. `guards.py` finds the conditions that no trace exercises, and `gaps.py`
compares all findings with the waivers. `unconstrained.py` is the brief audit of fields that is part of each verdict.
"""
