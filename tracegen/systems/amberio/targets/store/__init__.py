"""Simulates the store of one node, and compares each of its results with a model.

In a cluster, the mistake of one replica is mostly outvoted or healed, and shows only when the others fail at the same
time. Here nothing covers for it: every promise of `impl/storage/store.py` is checked at once, under concurrent
calls, kills, power cuts, and full, failing, corrupt and replaced disks. Amazon checks ShardStore in this way (Bornholt
et al., SOSP 2021).

`model.py` has what the store must hold, and `machine.py` its disks and its start. `registers.py`, `records.py` and
`parts.py` make the calls, `audit.py` compares everything when idle, and `run.py` draws a run from a seed.
"""
