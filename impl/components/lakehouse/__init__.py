"""The lakehouse: an Iceberg catalog and Delta Sharing, for tables that are stored in buckets.

`catalog` stores the tables, and `iceberg` is its REST API. `sharing` stores shares and recipients, and `delta_sharing`
is the API for recipients. `component` plugs all of them into a server.
"""
