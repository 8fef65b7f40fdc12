"""Workloads that each test one feature alongside a scenario's load, under its faults, and check their own responses."""
