"""The arithmetic of erasure coding, and the file format of a shard. The I/O is in impl/node/erasure."""
