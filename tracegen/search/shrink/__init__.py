"""Shrinks a failing run to fewer operations, faults, nodes and keys, until a person can follow it."""
