"""Thousands of simulated runs: each seed draws its own scenario, and fast checks examine every run."""
