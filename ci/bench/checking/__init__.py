"""Benchmarks of the checker, and the generators of their inputs."""
