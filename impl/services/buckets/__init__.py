"""Buckets: their registers, and the guard that orders writes with their deletion. Spec: Bucket.tla."""
