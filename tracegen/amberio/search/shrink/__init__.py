"""Shrinks a failing run in the simulator, to fewer operations, faults, nodes and keys."""
