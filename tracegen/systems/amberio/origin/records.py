"""Reads the versions below an origin's reserved prefix, as docs/internals/origins.md describes them."""

import hashlib
import json
from collections.abc import Mapping
from typing import Final, NamedTuple

RESERVED: Final = ".amberio/"
RECORDS: Final = RESERVED + "versions/"


class OriginVersion(NamedTuple):
    """`body` is None if the origin does not have the bytes that the record describes."""

    path: str
    id: int
    attributes: dict[str, str]
    body: bytes | None


def is_reserved(key: str) -> bool:
    """Is this key, with any prefix, no object of a client?"""
    return RESERVED in key


def is_record_of(key: str, path: str) -> bool:
    """Is this the key of a version of that path?"""
    return RECORDS in key and f"/{hashlib.sha256(path.encode()).hexdigest()[:32]}/" in key


def versions_in(contents: Mapping[str, bytes]) -> list[OriginVersion]:
    """All versions among these objects, which are by key."""
    found = []
    for key in sorted(key for key in contents if RECORDS in key):
        inline, text, _ = contents[key].rsplit(b"\n", 2)
        record, start = json.loads(text), key.replace(RECORDS, RESERVED + "bodies/") + "/"
        bodies = (inline, *(content for other, content in contents.items() if other.startswith(start)))
        body = next((each for each in bodies if _has_digests(each, record["digests"])), None)
        found.append(OriginVersion(record["path"], record["id"], dict(record["attributes"]), body))
    return found


def _has_digests(body: bytes, digests: list[tuple[int, str]]) -> bool:
    for size_bytes, digest in digests:
        if hashlib.sha256(body[:size_bytes]).hexdigest() != digest:
            return False
        body = body[size_bytes:]
    return not body
