"""Reads TLA+ modules and values, and runs TLC."""
