"""The optional parts of the server, one in each folder. interface.py says how they plug in."""
