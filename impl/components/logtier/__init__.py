"""The log tier, in which an ordered log is the source of truth and all other state can be rebuilt.

    writer ──append──► log ──fetch──► hot tier (`hot`) ──ship──► origin (`cold`)

`log` has the log's interface and backends. `applier` keeps a node's hot tier, its local copy of recent entries, in step
with the log. `tier` reads and writes keys, and `objects` stores heads and parts under those keys. `shipper` runs on the
one elected node that copies the log to the origin. The specifications are in spec/logtiering.
"""
