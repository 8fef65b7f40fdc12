"""Benchmarks of the cache: beside its peers behind a slow link, and its eviction beside libcachesim."""
