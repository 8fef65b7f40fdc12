"""The command `tracegen`."""
