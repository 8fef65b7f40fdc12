"""Soak tests: runs on real nodes, drawn from seeds (`draw.py`), checked, and kept if they fail (`soaking.py`).

`again.py` checks kept runs again or repeats them.
"""
