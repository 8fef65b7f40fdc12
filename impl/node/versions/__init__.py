"""Keeps the older versions of a path in registers of their own, so that there can be any number of them.

The rules are in impl/protocol/versions.py.
"""
