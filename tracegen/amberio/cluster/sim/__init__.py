"""A whole cluster in one process: the real server with simulated I/O, in virtual time."""
