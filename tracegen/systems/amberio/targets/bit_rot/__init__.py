"""Tests whether the real storage code keeps the promises of docs/internals/bit-rot.md when pages are corrupt.

Simulated databases are tiny, and their pages have no checksums. Here a real one is filled (`contents.py`), pages of
every kind are damaged (`damage.py`), and the store is started on each result (`check.py`).
"""
