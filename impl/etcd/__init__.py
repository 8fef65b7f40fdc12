"""A client of etcd, for the registry of a cluster and for the log tier."""
