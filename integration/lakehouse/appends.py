"""Appends to Iceberg tables as engines make them, without rows: a manifest, a manifest list, and a commit. Pure."""

import io
import uuid
from typing import Any, Final, NamedTuple

import fastavro

Json = dict[str, Any]

SCHEMA: Final = {"type": "struct", "fields": [{"id": 1, "name": "n", "type": "long", "required": False}]}
REBASING: Final = {"commit.rebase-appends": "true"}


class Append(NamedTuple):
    """The files to put, by their URL's path, and then the body of the commit."""

    files: dict[str, bytes]
    commit: Json


def append(metadata: Json, inherited: list[Json], snapshot_id: int, now_ms: int) -> Append:
    """An append to the main branch, whose tip has the manifests `inherited`."""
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
    """The snapshots of the main branch, oldest first."""
    known, found = {each["snapshot-id"]: each for each in metadata["snapshots"]}, []
    snapshot_id = metadata.get("current-snapshot-id")
    while snapshot_id in known:
        found.append(known.pop(snapshot_id))
        snapshot_id = found[-1].get("parent-snapshot-id")
    return found[::-1]


def manifests(content: bytes) -> list[Any]:
    """The records of a manifest list."""
    return list(fastavro.reader(io.BytesIO(content)))


def path_of(location: str) -> str:
    """The path at which S3 serves an s3:// URL."""
    return location.removeprefix("s3:/")


def idempotency_key(now_ms: int, number: int) -> dict[str, str]:
    """The header, with a UUID of version 7."""
    return {"Idempotency-Key": str(uuid.UUID(int=now_ms << 80 | 7 << 76 | 2 << 62 | number))}


def _avro(records: Any) -> bytes:
    fields = [{"name": name, "type": ["null", "long", "string"]} for name in records[0]]
    output = io.BytesIO()
    fastavro.writer(output, {"type": "record", "name": "entry", "fields": fields}, records, sync_marker=bytes(16))
    return output.getvalue()
