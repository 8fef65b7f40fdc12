"""Benchmarks of costs that must not grow with the number of objects, versions or deletions."""
