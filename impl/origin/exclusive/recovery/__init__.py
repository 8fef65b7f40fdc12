"""Imports the buckets and versions that an origin holds, for a new or recovered site."""
