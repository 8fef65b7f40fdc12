"""Tests that the server's code follows the behaviours (sequences of steps) that TLC generates from the specs.

`checker.behaviours` generates and replays the behaviours. `walks.py` finds the specs for it, and `run.py` the adapters.
`adapter.py` runs the server's services one register operation at a time. Every other module is the adapter for the spec
of the same name. spec/README.md says what each adapter leaves out.
"""
