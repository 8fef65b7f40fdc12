"""The Iceberg REST catalog (docs/operate/iceberg.md). From the bottom up:

catalog/      what exists and who may use it: registers, transactions, policies, files. Needs no extra package.
formats/      Iceberg's files: metadata, manifests and data, with pyiceberg, fastavro and pyarrow, in a worker process
operations/   the handlers, each declared with its URL
api.py        finds the handler of a request; `authentication.py` finds its sender
"""
