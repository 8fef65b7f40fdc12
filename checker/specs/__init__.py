"""The commands that work on a spec and need no run: `checker model` and `checker new-spec`."""
