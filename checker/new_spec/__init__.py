"""`checker new-spec`: from a TLA+ module to all that is needed to check traces against it.

outline.py finds the module's actions and constants, walk.py has TLC produce a behaviour, and skeleton.py writes that as
a first run, with a manifest and a trace module that accept it.
"""
