"""Keeps what exclusive buckets have on a node within `cache.size_bytes`; `limit.py` says how.

`restorer.py` and `archived.py` bring bodies back.
"""
