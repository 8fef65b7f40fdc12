"""Bodies too large for a head: how they are cut into parts, sent to replicas, and read back."""
