"""What exists in a warehouse, and who may use it: registers, transactions, policies, files.

`formats/` reads and writes Iceberg's files with pyiceberg, fastavro and pyarrow, in a worker process. Those are an
extra, so only `commits.py` and `compaction.py` import it when they are loaded.
"""
