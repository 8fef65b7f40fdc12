"""Simulates the log-authoritative tier in virtual time: its real code on three nodes, with a log and an origin.

`world.py` has those, their faults, and a model of the log. `run.py` has the clients, and checks their responses. The
run's directory has the events for `checker verify`.
"""
