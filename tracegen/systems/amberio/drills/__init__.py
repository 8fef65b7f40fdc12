"""Drills: clients that test the rules of buckets beside a scenario's load, under its faults, and judge the answers."""
