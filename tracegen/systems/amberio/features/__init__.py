"""Drills: clients that test one feature beside a scenario's load, under its faults, and judge the answers."""
