"""The background jobs that execute the rules of buckets: lifecycle, notifications, replication, access logs."""
