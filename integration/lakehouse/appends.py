"""Pure functions that build appends to Iceberg tables as a query engine does, but without data files.

An append consists of a manifest, a manifest list and a commit.
"""

import io
import uuid
from typing import Any, Final, NamedTuple

import fastavro

Json = dict[str, Any]

SCHEMA: Final = {"type": "struct", "fields": [{"id": 1, "name": "n", "type": "long", "required": False}]}
REBASING: Final = {"commit.rebase-appends": "true"}


class Append(NamedTuple):
    """An append to an Iceberg table: the `files` to upload first, keyed by URL path, and the `commit` body."""

    files: dict[str, bytes]
    commit: Json


def append(metadata: Json, inherited: list[Json], snapshot_id: int, now_ms: int) -> Append:
    """Build an append of one snapshot to the main branch of the table that `metadata` describes.

    `inherited` holds the records of the current snapshot's manifest list, which the new snapshot keeps.
    """
    start, parent_id = f"{metadata['location']}/metadata/{snapshot_id}", metadata.get("current-snapshot-id")
    number = metadata["last-sequence-number"] + 1
    manifest = {"manifest_path": f"{start}-m0.avro", "content": 0, "added_snapshot_id": snapshot_id}
    manifest |= {
        "sequence_number": number,
        "min_sequence_number": number,
        "added_rows_count": 1,
        "existing_rows_count": 0,
    }
    snapshot = {"snapshot-id": snapshot_id, "parent-snapshot-id": parent_id, "sequence-number": number, "schema-id": 0}
    snapshot |= {"timestamp-ms": now_ms, "manifest-list": f"{start}.avro", "summary": {"operation": "append"}}
    files = {f"{start}-m0.avro": [{"status": 1, "sequence_number": None}], f"{start}.avro": [manifest, *inherited]}
    commit = {
        "requirements": [{"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": parent_id}],
        "updates": [
            {"action": "add-snapshot", "snapshot": snapshot},
            {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": snapshot_id},
        ],
    }
    return Append({path_of(location): _avro(records) for location, records in files.items()}, commit)


def chain(metadata: Json) -> list[Json]:
    """Return the snapshots on the main branch of an Iceberg table, oldest first."""
    known, found = {each["snapshot-id"]: each for each in metadata["snapshots"]}, []
    snapshot_id = metadata.get("current-snapshot-id")
    while snapshot_id in known:
        found.append(known.pop(snapshot_id))
        snapshot_id = found[-1].get("parent-snapshot-id")
    return found[::-1]


def manifests(content: bytes) -> list[Any]:
    """Decode an Iceberg manifest list from Avro, and return its records."""
    return list(fastavro.reader(io.BytesIO(content)))


def path_of(location: str) -> str:
    """Convert `s3://bucket/key` to the request path `/bucket/key`."""
    return location.removeprefix("s3:/")


def idempotency_key(now_ms: int, number: int) -> dict[str, str]:
    """Return an `Idempotency-Key` header whose value is a version 7 UUID built from a time and a number."""
    return {"Idempotency-Key": str(uuid.UUID(int=now_ms << 80 | 7 << 76 | 2 << 62 | number))}


def _avro(records: Any) -> bytes:
    fields = [{"name": name, "type": ["null", "long", "string"]} for name in records[0]]
    output = io.BytesIO()
    fastavro.writer(output, {"type": "record", "name": "entry", "fields": fields}, records, sync_marker=bytes(16))
    return output.getvalue()
