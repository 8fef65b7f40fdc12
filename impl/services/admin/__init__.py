"""What administration needs below HTTP: the audit log, rate limits, backups, and the verification of a running cluster.

`impl/api/admin` serves these, and `impl/cli` is their client.
"""
