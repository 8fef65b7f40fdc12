"""Finds what a manifest or a trace module does not check (docs/verify/trace-modules.md).

`manifests.py` and `trace_modules.py` each run the engine of checker/replay/variation on their kind of replay.
`guards.py` finds the conditions that no trace exercises.
"""
