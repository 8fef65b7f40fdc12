"""Origins: the object stores that the cluster caches. This package builds on `impl.node`, which does not know it."""
