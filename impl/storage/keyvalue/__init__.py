"""A storage engine built on any atomic, durable map from text to bytes (`backend.py`). Start at `engine.py`.

This package adds the format and checksums of records (`records.py`), in-memory indexes (`index.py`) and the queries
(`view.py`). To build the indexes, startup reads every record, and each path costs a few hundred bytes of memory.
"""
