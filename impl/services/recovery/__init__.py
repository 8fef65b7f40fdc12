"""The checkpoint, a copy of the cluster's own state at an origin, and the recovery of a lost site from it.

The specifications are in spec/recovery.
"""
