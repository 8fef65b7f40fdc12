"""The ordered log: its interface, and its backends."""
