"""The background jobs that carry out the rules of buckets: lifecycle, notifications, replication, access logs."""
