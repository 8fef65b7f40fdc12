"""The gRPC API. It has no access to the node: each call becomes a request to the S3 API.

See `mems3.proto`, docs/use/clients.md#grpc.

A connection passes `relay.py` to reach grpcio's server (`server.py`), which gives each call (`call.py`) to a method in
`object_store.py` or `standard.py`. `gateway.py` makes the S3 requests, and `statuses.py` translates their errors.
"""
