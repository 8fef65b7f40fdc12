"""Implements `checker new-spec`, which generates the files that are needed to check traces against a TLA+ module.

outline.py finds the module's actions and constants, and walk.py has TLC produce a behaviour. skeleton.py writes that
behaviour as a first run, with a manifest and a trace module that accept it. If there is a log already,
proposal.py maps that log onto the spec instead, and inventory.py counts what the log has and what a manifest uses.
"""
