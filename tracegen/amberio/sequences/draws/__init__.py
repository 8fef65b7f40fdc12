"""The functions that draw random parameters for each operation. `generator.py` chooses among them.

The functions do no I/O, and are deterministic for a given random generator.
"""
