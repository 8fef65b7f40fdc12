"""Simulates the store of one node, and compares each of its results with a model.

In a cluster, the mistake of one replica is mostly outvoted or healed, and shows only when the other replicas fail at
the same time. Here nothing hides a mistake. Every promise of `impl/storage/store.py` is checked immediately, under
concurrent calls, kills, power cuts, and full, failing, corrupt and replaced disks. Amazon checks ShardStore in this way
(Bornholt et al., SOSP 2021).

`model.py` tracks the contents that the store must have, and `machine.py` provides the disks and starts the store.
`registers.py`, `records.py` and `parts.py` make the calls. `audit.py` compares an idle store with the model, and
`run.py` draws a run from a seed.
"""
