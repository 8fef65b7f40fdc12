"""Delta Sharing (docs/operate/delta-sharing.md), as the Delta Sharing Protocol of the Delta Lake project defines it.

impl/services/sharing/registry.py       shares, recipients and their tokens; `impl/api/admin/sharing.py` changes them
api.py            what recipients ask: lists, tables, and the files that the answers refer to
queries.py        the answers about one table, in both response formats
impl/services/sharing/history.py        what a table must offer for that, in the terms of a Delta log
impl/services/sharing/delta_log.py      a Delta table as such a history
impl/services/sharing/iceberg_log.py    an Iceberg table as one
impl/services/sharing/hints.py          skips the files that a predicate rules out
"""
