"""The services behind the admin API: the audit log, rate limits, backups, and verification of a running cluster.

`impl/api/admin` serves them over HTTP, and `impl/cli` is the client.
"""
