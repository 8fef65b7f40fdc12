"""The log-authoritative tier: an ordered log decides, and all else can be rebuilt. Spec: spec/logtiering.

    writer ──append──► log ──fetch──► hot tier (`hot`) ──ship──► origin (`cold`)

`log` has the log's interface and backends. `applier` keeps a node's hot tier in step with it, `tier` reads and writes
keys, and `objects` gives those the meaning of heads and parts. `shipper` is the work of the node that holds the term.
"""
