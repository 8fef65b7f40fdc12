"""Finds the changes to accepted traces that a replay does not notice, for `checker audit` and for `vary_fields`.

`changes.py` alters traces, `replays.py` replays them for a manifest, and `engine.py` decides which changes go
unnoticed. `gaps.py` compares the findings with the waivers.
"""
