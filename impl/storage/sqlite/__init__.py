"""The default engine: the registers of a disk in one SQLite database. `engine.py` is its entry point."""
