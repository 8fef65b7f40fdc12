"""Simulates the log-authoritative tier in virtual time: its real code on three nodes, with a log and an archive.

`world` has those and their faults, `truth` knows every entry that the log took, and `run` has the clients, whose
answers it judges. The run's directory has the events for `checker verify`. `drill` gives the tier to the whole nodes
of a scenario instead.
"""
