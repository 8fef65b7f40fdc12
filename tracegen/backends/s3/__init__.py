"""The S3 proxy that injects the faults of `tracegen.faults.s3`, for applications and for the nodes of a cache."""
