"""The protocol-independent logic of the APIs: buckets, objects, encryption, bucket rules and their jobs, recovery."""
