"""Simulates the log-authoritative tier in virtual time: its real code on three nodes, with a log and an origin.

`world.py` has the nodes, the log, the origin, their faults, and a model of the log. `run.py` has the clients, and
checks their responses. The run's directory receives the events for `checker verify`.
"""
