"""Bodies that identify their writer: the bytes depend on seed, client and operation, so a digest identifies a write."""

import hashlib


def body(seed: int, client: str, operation: int, size_bytes: int) -> bytes:
    """`size_bytes` bytes that no other operation of the run writes, unless the body is very short."""
    return hashlib.shake_128(f"{seed}/{client}/{operation}".encode()).digest(size_bytes)
