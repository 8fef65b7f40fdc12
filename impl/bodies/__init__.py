"""Erasure coding as arithmetic: codes, their backends, and the format of a shard. No I/O; see impl/node/erasure."""
