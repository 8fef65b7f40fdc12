"""Origins: the buckets elsewhere that this cluster's buckets are attached to, and the requests to them."""
