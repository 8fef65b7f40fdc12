"""The client through which scenarios, generated sequences and incidents send requests to a cluster.

`sender.py` signs and sends one attempt, `retrying.py` repeats attempts, and `admin.py` encodes the admin API.
"""
