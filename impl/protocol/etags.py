"""Pure functions that compute the ETag of a body that is in memory.

S3 clients such as rclone take any ETag of 32 hexadecimal digits for an MD5, and verify their downloads with it. So does
the code that compares a head with an origin's object. Cluster version 1 broke that rule, and its objects remain.
"""

import hashlib


def md5_etag(body: bytes) -> str:
    """Return the hexadecimal MD5 of a body, which is the ETag that S3 gives to a plain PUT."""
    return hashlib.md5(body, usedforsecurity=False).hexdigest()


def legacy_etag(body: bytes) -> str:
    """Return the ETag of a small body in cluster version 1: the first 32 hexadecimal digits of its SHA-256."""
    return hashlib.sha256(body).hexdigest()[:32]
