"""The storage and access control of the Iceberg catalog: its entries, transactions, policies and files.

`formats/` reads and writes Iceberg's files with pyiceberg, fastavro and pyarrow, in a worker process. These libraries
are an optional extra, so only `commits.py` and `compaction.py` import `formats/` at load time.
"""
