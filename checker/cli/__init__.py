"""The command `checker`."""
