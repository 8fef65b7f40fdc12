"""Writes a node's trace: one event for each action of the specifications."""
