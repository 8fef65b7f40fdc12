"""The internal API, under /internal/v1, for nodes and tools that know the cluster secret."""
