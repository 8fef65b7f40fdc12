"""Runs and audits a trace module that was written for plain TLC, without a manifest (docs/verify/trace-modules.md).

Such a module reads a JSON log itself, and keeps its position in the log in a variable.

    log.py          reads a log, and finds the field that names the kind of each event
    module.py       reads the module and its configuration
    position.py     finds the sequence of events, and the position in it
    formulas.py     separates the properties of the system from the module's own test of acceptance
    inputs.py       prepares copies of the modules that read a given log, on any release of TLC
    search.py       has TLC search for a path to the end of the log
    coverage.py     finds the actions of the spec that such a path takes
    checkpoints.py  lets a search begin shortly before a refused event
    refusal.py      explains why no such path exists
    near_misses.py  finds what a misspelling has left unchecked
    check.py        combines the results into a verdict
"""
