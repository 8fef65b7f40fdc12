"""The Iceberg REST catalog (docs/use/tables.md), over `impl/components/lakehouse/catalog`.

operations/   the handlers, each declared with its URL
api.py        finds the handler of a request; `authentication.py` finds its sender
"""
