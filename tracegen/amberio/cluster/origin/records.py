"""Reads the versions below an origin's reserved prefix, as docs/internals/origins.md describes them."""

import hashlib
import json
from collections.abc import Mapping
from typing import Final, NamedTuple

RESERVED: Final = ".amberio/"
RECORDS: Final = RESERVED + "versions/"


class OriginVersion(NamedTuple):
    """A version of an object, as read from the record that the cluster has stored at the origin.

    `body` is None if the origin does not have the bytes that the record describes.
    """

    path: str
    id: int
    attributes: dict[str, str]
    body: bytes | None


def is_reserved(key: str) -> bool:
    """Return whether an origin's key contains ".amberio/", which marks the cluster's own data instead of a client's."""
    return RESERVED in key


def is_record_of(key: str, path: str) -> bool:
    """Return whether an origin's key names the record of one of the versions of the object at `path`."""
    return RECORDS in key and f"/{hashlib.sha256(path.encode()).hexdigest()[:32]}/" in key


def versions_in(contents: Mapping[str, bytes]) -> list[OriginVersion]:
    """Return the object versions that are recorded at an origin, given the bytes of all its objects by key."""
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
