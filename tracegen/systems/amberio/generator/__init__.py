"""Generates scenarios from seeds: a `base` scenario, `extensions` of it, and `variations` for guided search."""
