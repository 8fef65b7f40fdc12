"""The code that reads, writes and caches origins, which are the external object stores behind the cluster.

This package builds on `impl.node`, which must not import it. docs/internals/origins.md gives an overview.
"""
