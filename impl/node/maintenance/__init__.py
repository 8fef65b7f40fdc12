"""A node's background tasks: healing, recovery, scrubbing, and garbage collection."""
