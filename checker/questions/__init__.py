"""Answers questions about the replay of one event: the state, its changes, the enabled actions, and any expression."""
