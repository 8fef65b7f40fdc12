"""Amberio's scenarios: their tables (`scenario.py`), the `written` ones, and the `generator` of random ones."""
