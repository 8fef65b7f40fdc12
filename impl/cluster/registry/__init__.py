"""Registries, which store the cluster record: the initial nodes and placement. The first record written wins."""
