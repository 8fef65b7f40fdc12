"""S3 Select, which runs an SQL query on one object (docs/use/buckets.md#s3-select).

The node imports only `component`, `operation`, `query` and `job`. The other modules run in a worker process.
"""
