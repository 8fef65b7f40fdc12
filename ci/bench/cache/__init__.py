"""Benchmarks that compare the cache with other caches behind a slow link, and its eviction with libcachesim."""
