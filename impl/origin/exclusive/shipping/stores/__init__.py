"""Finds out how an exclusive origin differs from S3, and keeps those differences from harming objects."""
