"""Operations on buckets, and the guard that orders object writes with a bucket's deletion. Spec: Bucket.tla."""
