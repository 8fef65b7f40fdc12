"""Moves an append that has lost a race to the new tip of its branch, as its client would.

New manifests inherit their sequence number from the manifest list (Iceberg Table Spec, "Sequence Number Inheritance"),
so only that list is written again. A snapshot's claim to be an append is not trusted: the lists are compared.
"""

import io
from contextlib import suppress
from typing import Any, Final

import fastavro
from fastavro.schema import SchemaParseException

from impl.components.lakehouse.catalog.errors import CatalogError
from impl.components.lakehouse.catalog.files import JobFiles
from impl.components.lakehouse.catalog.formats.decoding import plain_avro
from impl.components.lakehouse.catalog.formats.file_io import read_file
from impl.components.lakehouse.catalog.formats.tables import (
    REBASED_FROM,
    Json,
    TableChange,
    ancestry,
    decode,
    refusing,
    snapshots_of,
)

PROPERTY: Final = "commit.rebase-appends"
_KEEP_ROWS: Final = ("append", "replace")
_CHECKPOINTS: Final = ("flink.", "kafka.connect.", "spark.sql.streaming.")
"""The prefixes of snapshot summary keys that identify streaming writers, whose appends are never rebased.

Such writers rely on the commit conflict to notice a second instance of themselves.
"""
_COUNTED: Final = ("data-files", "records", "files-size", "delete-files", "position-deletes", "equality-deletes")


async def rebased(change: TableChange, base: Json, files: JobFiles, location: str) -> TableChange | None:
    """Rewrite an append that conflicts with newer commits, so that it applies to the current metadata `base`.

    The new manifest list is written to `location`.

    Returns:
        The rewritten commit, or None if the commit needs no rebase or cannot be rebased safely.
    """
    if [update.get("action") for update in change.updates] != ["add-snapshot", "set-snapshot-ref"]:
        return None
    with suppress(CatalogError, SchemaParseException), refusing("Cannot rebase"):
        snapshot, ref = change.updates[0]["snapshot"], change.updates[1]
        parent_id, branch = snapshot.get("parent-snapshot-id"), base["refs"][ref["ref-name"]]
        on_branch = [each for each in change.requirements if each.get("ref") == ref["ref-name"]]
        if [each.get("snapshot-id") for each in on_branch] != [parent_id] or not _may_move(snapshot, ref, base):
            return None
        known = snapshots_of(base)
        tip, parents = known[branch["snapshot-id"]], [] if parent_id is None else [known[parent_id]]
        moved = _moved(snapshot, tip, base["last-sequence-number"] + 1) | {"manifest-list": location}
        lists = [await read_file(files, each["manifest-list"]) for each in (snapshot, tip, *parents)]
        content, added = _merged(moved, *lists)
        for manifest in added:
            _check_inherits(await read_file(files, manifest["manifest_path"]))
        await files.write(location, content)
        updates = [change.updates[0] | {"snapshot": moved}, ref | branch | {"snapshot-id": moved["snapshot-id"]}]
        return TableChange([each for each in change.requirements if each not in on_branch], updates)
    return None


def _may_move(snapshot: Json, ref: Json, base: Json) -> bool:
    """Return whether a snapshot is an outdated append, on a branch that has since kept all rows and its schema."""
    branch, summary = base["refs"][ref["ref-name"]], snapshot["summary"]
    return (
        base["format-version"] == 2
        and summary["operation"] == "append"
        and not any(key.startswith(_CHECKPOINTS) for key in summary)
        and (ref["type"], branch["type"], ref["snapshot-id"]) == ("branch", "branch", snapshot["snapshot-id"])
        and snapshot["sequence-number"] <= base["last-sequence-number"]
        and snapshot.get("schema-id") == base["current-schema-id"]
        and _has_only_grown(base, branch["snapshot-id"], snapshot.get("parent-snapshot-id"))
    )


def _has_only_grown(base: Json, tip_id: int, since_id: int | None) -> bool:
    for snapshot in ancestry(base, tip_id):
        if snapshot["snapshot-id"] == since_id:
            return True
        if snapshot["summary"]["operation"] not in _KEEP_ROWS:
            return False
        if since_id is None and snapshot["sequence-number"] == 1:
            return True
    return False


def _moved(snapshot: Json, tip: Json, number: int) -> Json:
    summary = {key: value for key, value in snapshot["summary"].items() if key.removeprefix("total-") not in _COUNTED}
    for what in _COUNTED:
        if (total := tip["summary"].get(f"total-{what}")) is not None:
            summary[f"total-{what}"] = str(int(total) + int(summary.get(f"added-{what}", 0)))
    return snapshot | {
        "parent-snapshot-id": tip["snapshot-id"],
        "sequence-number": number,
        "timestamp-ms": max(snapshot["timestamp-ms"], tip["timestamp-ms"]),
        "summary": summary | {REBASED_FROM: snapshot["manifest-list"]},
    }


def _merged(moved: Json, own: bytes, of_tip: bytes, of_parent: bytes | None = None) -> tuple[bytes, list[Json]]:
    """Return the manifest list of the rebased snapshot `moved`, and the manifests that its append adds.

    The other arguments are the manifest lists of the append, of the branch's tip, and of the append's original parent.
    Raises ValueError if the snapshot does anything other than append.
    """
    (schema, manifests), (_, inherited) = _read(own), _read(of_tip)
    added = [each for each in manifests if each["added_snapshot_id"] == moved["snapshot-id"]]
    before = [] if of_parent is None else _read(of_parent)[1]
    if _live(manifests) - _live(added) != _live(before) or any(each["content"] for each in added):
        raise ValueError("it is not a plain append")
    if inherited and not inherited[0].keys() <= {field["name"] for field in schema["fields"]}:
        raise ValueError("the tip's list has fields that would be lost")
    numbers = dict.fromkeys(("sequence_number", "min_sequence_number"), moved["sequence-number"])
    header = {name: str(moved[name]) for name in ("snapshot-id", "parent-snapshot-id", "sequence-number")}
    output, records = io.BytesIO(), [*(each | numbers for each in added), *inherited]
    fastavro.writer(
        output, schema, records, "deflate", metadata=header | {"format-version": "2"}, sync_marker=own[-16:]
    )
    return output.getvalue(), added


def _live(manifests: list[Json]) -> set[str]:
    """Return the paths of the manifests that have live rows. Writers may omit manifests with only deleted entries."""
    return {each["manifest_path"] for each in manifests if each["added_rows_count"] or each["existing_rows_count"]}


def _check_inherits(manifest: bytes) -> None:
    if any(entry["status"] != 1 or entry["sequence_number"] is not None for entry in _read(manifest)[1]):
        raise ValueError("a manifest has entries that are not new, or that have a sequence number of their own")


def _read(content: bytes) -> tuple[Json, list[Any]]:
    reader = fastavro.reader(io.BytesIO(plain_avro(content)))
    return decode(reader.metadata["avro.schema"].encode()), list(reader)
