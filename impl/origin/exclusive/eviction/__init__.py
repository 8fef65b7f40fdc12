"""Keeps what exclusive buckets have on a node within `cache.size_bytes`; `limit.py` says how."""
