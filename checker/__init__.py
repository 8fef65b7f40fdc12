"""Checks whether the recorded run of a system is a behaviour of the system's TLA+ spec.

The checker knows no protocol. All that it knows about a system comes from a spec, such as those in spec/, and from a
manifest, which maps the events of a trace to the spec's actions (checker/trace/manifest.py). README.md has a map of the
folders.
"""
