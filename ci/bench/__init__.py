"""Benchmarks, each of which prints a table that includes a baseline from the same run. Nothing here is a test."""
