"""Searches over many runs: for failing seeds, for runs that catch mutants, for small reproductions, and soak tests."""
