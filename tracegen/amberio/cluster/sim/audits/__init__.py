"""Invariants that only the simulator can check, as it sees the disks and the memory of every node."""
