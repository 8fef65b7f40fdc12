"""Converts the values of the early formats (SQLite 4 and 11, key-value 1) into today's. This module does no I/O.

`sqlite/convert.py` and `keyvalue/convert.py` apply these functions to a whole database, once, as a node starts.

Replicas that have accepted one ballot must hold one value. A head is therefore converted only from itself, its path and
the section `archive`, which all nodes share. A replica's own record of shipments must not decide anything in it.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final
from zlib import crc32

import msgspec
from msgspec.structs import replace

from impl.base.model import BUCKETS_START, ORIGIN_ETAG, SYSTEM_START, Head, Lineage, Register, attribute
from impl.config.tiers import DEFAULT_START, ArchiveSettings, mode_by_rules
from impl.protocol.lineage import ANY_BYTES
from impl.storage.engine import DISK_GENERATION, WATERMARK

NO_ARCHIVE: Final = ArchiveSettings()
UNASSIGNED: Final = "unassigned"
"""The key of a flag that is 1 while heads which were shipped on demand may lack their origin.

See impl/origin/exclusive/transfer/on_demand.py.
"""

_COUNTERS: Final = {"life": DISK_GENERATION, "is_settled": "is_finalized", "mark": WATERMARK}
_IMPORT_START: Final = "import-"
"""The prefix of the write id of an import. The origin's ETag follows the prefix."""
_MEMBERSHIP: Final = SYSTEM_START + "membership"
_OUTBOXES_START: Final = SYSTEM_START + "o/"
_CREATION_ID_AT: Final = 7
"""The position of the bucket's creation id among the fields of an outbox's entry."""
_DOCUMENT_FIELDS: Final = {
    "key": "Key",
    "value": "Value",
    "allowed_origins": "AllowedOrigin",
    "allowed_methods": "AllowedMethod",
    "allowed_headers": "AllowedHeader",
    "expose_headers": "ExposeHeader",
    "max_age_s": "MaxAgeSeconds",
    "id": "ID",
}
"""Today's names for the fields of a bucket's tags and CORS rules."""
_UNREADABLE: Final = (msgspec.DecodeError, AttributeError, TypeError, ValueError)


def counters(numbers: Mapping[str, int]) -> dict[str, int]:
    """Return a disk's counters under today's keys. For example, `mark/n2/1` becomes `watermark/n2/1`."""
    split = ((*key.partition("/"), value) for key, value in numbers.items())
    return {_COUNTERS.get(name, name) + slash + rest: value for name, slash, rest, value in split}


def register(path: str, early: Register, archive: ArchiveSettings) -> Register:
    """Return an early register, with its inline body, as today's. Ballots and generations do not change."""
    head = early.head
    if head is None or head.is_vacant:
        return early
    head = _with_body(head, _body(path, head.body)) if path.startswith(SYSTEM_START) else _object(path, head, archive)
    return replace(early, head=head)


def lacks_origin(converted: Register) -> bool:
    """Return whether this replica has recorded a shipment of a path whose head names no origin."""
    return converted.archived > 0 and not converted.is_floor and converted.head is not None and not converted.origin


def origin_id(archive: ArchiveSettings) -> str:
    """Return the id of the default origin that the section `archive` defines (impl/origin/definition/configured.py).

    Without that section, the result is an id for which any later default origin stands in.
    """
    place = os.path.normpath(archive.directory.absolute()) if archive.directory else archive.s3 and archive.s3.bucket
    return f"{DEFAULT_START}{crc32(f'{place} {archive.key_prefix}'.encode()):08x}"


def bucket_head(head: Head) -> Head:
    """Return the head of a bucket's register with today's documents. A head that has those already is unchanged.

    Backups of the configuration and the entries of a log cannot be rewritten, so their readers call this function.
    """
    return _with_body(head, _body(BUCKETS_START, head.body))


def membership(encoded: bytes) -> bytes:
    """Return an encoded membership in today's form. One that has that form already is unchanged."""
    fields = msgspec.msgpack.decode(encoded, type=dict[str, msgspec.Raw])
    if "is_settled" not in fields:
        return encoded
    return msgspec.msgpack.encode({"is_stable" if name == "is_settled" else name: it for name, it in fields.items()})


def _object(path: str, head: Head, archive: ArchiveSettings) -> Head:
    """Add to an object's head what it must record about the default origin, which early heads left to the settings."""
    if head.is_imported:
        etag = attribute(head.attributes, ORIGIN_ETAG) or head.etag or ""
        return replace(head, origin=origin_id(archive), origin_etag=etag)
    if archive.kind == "none":
        return head
    if mode_by_rules(archive.rules, path, archive.mode) != "none":
        head = replace(head, origin=origin_id(archive))
    if head.generation == 1:
        return head
    # Nothing is known about the earlier heads, so their requests count as able to undo any shipment.
    lineage = Lineage(head.generation - 1, True, True, (ANY_BYTES,), has_returned=not head.deleted)
    imports = (each.write_id for each in head.recent[:1] if each.write_id.startswith(_IMPORT_START))
    return replace(head, lineage=lineage, origin_etag=next(imports, "").removeprefix(_IMPORT_START))


def _with_body(head: Head, body: bytes | None) -> Head:
    return head if body is None or body == head.body else replace(head, body=body, size_bytes=len(body))


def _body(path: str, body: bytes | None) -> bytes | None:
    """Return the converted body of a system register, or the same body if it needs no change or cannot be read."""
    with suppress(*_UNREADABLE):
        if body and path.startswith(BUCKETS_START):
            return _documents(body)
        if body and path.startswith(_OUTBOXES_START):
            entries = msgspec.msgpack.decode(body, type=list[list[Any]])
            return msgspec.msgpack.encode([[*it[:_CREATION_ID_AT], "", *it[_CREATION_ID_AT:]] for it in entries])
        if body and path == _MEMBERSHIP:
            return membership(body)
    return body


def _documents(body: bytes) -> bytes:
    found = msgspec.json.decode(body, type=dict[str, Any])
    documents = dict(found)
    for name in documents.keys() & {"cors", "tags"}:
        documents[name] = [
            {_DOCUMENT_FIELDS.get(field, field): value for field, value in each.items() if value is not None}
            for each in found[name]
        ]
    if isinstance(rules := found.get("website", {}).get("RoutingRules"), dict):
        documents["website"] = found["website"] | {"RoutingRules": rules.get("RoutingRule") or None}
    return body if documents == found else msgspec.json.encode(documents)
