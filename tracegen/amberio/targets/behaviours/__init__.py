"""Tests that the server's code follows the behaviours (sequences of steps) that TLC generates from the specs.

`walks.py` generates the behaviours. `run.py` replays them, and compares the states of code and spec after each step.
`adapter.py` runs the server's services one register operation at a time. Every other module is the adapter for the spec
of the same name. spec/README.md says what each adapter leaves out.
"""
