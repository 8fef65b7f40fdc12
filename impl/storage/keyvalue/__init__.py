"""Builds an engine from any atomic, durable map from text to bytes (`backend.py`); `engine.py` is its entry point.

It adds what such a map lacks: the format and checksums of records (`records.py`), indexes in memory (`index.py`), and
the queries (`view.py`). So a start reads every record, and each path costs some hundred bytes of memory.
"""
