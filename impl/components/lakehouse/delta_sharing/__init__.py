"""The Delta Sharing Protocol (docs/use/tables.md#delta-sharing), over `impl/components/lakehouse/sharing`.

api.py       what recipients request: lists, tables, and the files that the responses refer to
queries.py   the responses about one table, in both formats; they are made in a worker process
"""
