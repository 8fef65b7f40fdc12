"""Fast checks of simulated runs: the same rules as the `checker`'s, in Python, for every seed."""
