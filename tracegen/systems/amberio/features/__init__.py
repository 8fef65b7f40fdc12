"""Workloads that each test one feature beside a scenario's load, under its faults, and check their own responses."""
