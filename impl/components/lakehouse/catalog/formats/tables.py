"""Creates table metadata, and applies commits to it. pyiceberg checks the requirements and applies the updates.

Metadata is passed around as decoded JSON. pyiceberg sees only the snapshots that a commit concerns: it would take a
second to parse and copy ten thousand. Messages are those of the reference implementation, as clients match on them.
"""

import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import msgspec
from pyiceberg.catalog.rest import CreateTableRequest
from pyiceberg.exceptions import CommitFailedException, ResolveError, ValidationError
from pyiceberg.partitioning import UNPARTITIONED_PARTITION_SPEC
from pyiceberg.schema import Schema
from pyiceberg.table import CommitTableRequest
from pyiceberg.table.metadata import TableMetadata, TableMetadataUtil, TableMetadataV1, new_table_metadata
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER
from pyiceberg.table.update import update_table_metadata

from impl.components.lakehouse.catalog.errors import CatalogError, CommitFailed

Json = dict[str, Any]

REBASED_FROM: Final = "amberio.rebased-from"
"""The key under which a rebased snapshot's summary records the manifest list that its client wrote."""
_MALFORMED: Final = (
    ValidationError, ResolveError, ValueError, LookupError, TypeError, AttributeError, NotImplementedError,
    StopIteration, EOFError, RecursionError, OverflowError,
)  # fmt: skip
_TOTALS: Final = {"files": "total-data-files", "rows": "total-records", "bytes": "total-files-size"}
_NUMBERED: Final = {
    "add-schema": ("schema", "schemas", "schema-id", "set-current-schema", "schema-id"),
    "add-spec": ("spec", "partition-specs", "spec-id", "set-default-spec", "spec-id"),
    "add-sort-order": ("sort-order", "sort-orders", "order-id", "set-default-sort-order", "sort-order-id"),
}
"""The field names of each update action that adds an item with an id (a schema, partition spec or sort order).

Each tuple holds the item's field in the update, its list in the metadata, its id field, the action that selects such an
item, and that action's id field.
"""
_REWORDED: Final = {
    "current schema id has changed": "current schema changed",
    "default spec id has changed": "default partition spec changed",
    "default sort order id has changed": "default sort order changed",
    "id has changed": "id changed",
    "Table already exists": "Requirement failed: table already exists",
}


class TableChange(msgspec.Struct, frozen=True):
    """An Iceberg commit to one table or view: the requirements that must hold, and the updates to apply."""

    requirements: list[Json] = []
    updates: list[Json] = []

    @property
    def creates(self) -> bool:
        """Whether this commit creates the table, that is, whether it has the requirement `assert-create`."""
        return any(each.get("type") == "assert-create" for each in self.requirements)

    def all(self, action: str) -> list[Json]:
        """Return the commit's updates that have the given action, such as "add-snapshot"."""
        return [update for update in self.updates if update.get("action") == action]


@contextmanager
def refusing(what: str) -> Iterator[None]:
    """Convert the errors that malformed input causes in the block to a CatalogError whose message begins with `what`.

    pyiceberg's CommitFailedException becomes CommitFailed, in the wording of the reference implementation.
    """
    try:
        yield
    except CommitFailedException as error:
        text = str(error)
        for theirs, ours in _REWORDED.items():
            text = text.replace(theirs, ours)
        raise CommitFailed(text) from None
    except _MALFORMED as error:
        raise CatalogError(f"{what}: {str(error)[:500]}") from None


def decode(content: bytes) -> Json:
    """Decode the content of a metadata file as a JSON object.

    Raises CatalogError if the content is anything else. The message reveals nothing of the content.
    """
    try:
        return msgspec.json.decode(content, type=Json)
    except (ValueError, RecursionError):
        raise CatalogError("the metadata file is not a JSON object") from None


def parsed(metadata: Json) -> TableMetadata:
    """Convert decoded table metadata to pyiceberg's model.

    Raises CatalogError if the metadata does not describe a table. The message reveals nothing of the content.
    """
    try:
        return TableMetadataUtil.parse_raw(msgspec.json.encode(metadata).decode())
    except _MALFORMED:
        raise CatalogError("the metadata file does not describe a table") from None


def created(body: Json, location: str, unique: uuid.UUID, now_ms: int) -> Json:
    """Return the first metadata of a table with the UUID `unique`, from the body of a `CreateTableRequest`.

    Raises CatalogError if the request is not valid.
    """
    with refusing("Cannot create the table"):
        given = {name: value for name, value in body.items() if value is not None}
        asked = CreateTableRequest.model_validate(
            {"location": None, "partition-spec": None, "write-order": None} | given
        )
        spec, order = asked.partition_spec or UNPARTITIONED_PARTITION_SPEC, asked.write_order or UNSORTED_SORT_ORDER
        metadata = new_table_metadata(asked.table_schema, spec, order, location, dict(asked.properties), unique)
        return as_json(metadata) | {"last-updated-ms": now_ms}


def committed(change: TableChange, base: Json, base_location: str, now_ms: int) -> Json:
    """Return the table metadata that results from applying a commit to `base`.

    Args:
        base: The current metadata, or an empty dict for a new table.
        base_location: The location of the current metadata file, for the metadata log.

    Raises:
        CommitFailed: A requirement does not hold, or another snapshot has taken a new snapshot's id or number.
        CatalogError: The commit is malformed.
    """
    with refusing("Cannot apply the commit"):
        with_statistics = _removed(change) & {each["snapshot-id"] for each in base.get("statistics", ())}
        concerned = with_snapshots(base, {update.get("snapshot-id") for update in change.updates} | with_statistics)
        before = parsed(concerned) if base else None
        asked = {"requirements": change.requirements, "updates": _normalised(change, concerned)}
        request = CommitTableRequest.model_validate({"identifier": {"namespace": [], "name": ""}, **asked})
        for given, requirement in zip(change.requirements, request.requirements, strict=True):
            if "ref" not in given or given.get("snapshot-id") is not None or base.get("snapshots"):
                requirement.validate(before)  # pyiceberg would let an empty table have no branch but main
        _check_snapshots(change, base)
        start = before or TableMetadataV1.model_construct(last_column_id=-1, schema=Schema())
        after = as_json(update_table_metadata(start, request.updates, before is None, base_location))
        if base.get("table-uuid", after["table-uuid"]) != after["table-uuid"]:
            raise CatalogError("Cannot reassign the UUID of a table")
        return after | _history(change, base, after, now_ms)


def is_applied(change: TableChange, base: Json) -> bool:
    """Return whether a commit adds snapshots and the metadata `base` already contains all of them.

    Snapshot ids are random, so this check recognizes the retry of a client that sends no idempotency key.
    """
    with refusing("Cannot apply the commit"):
        added, known = [update["snapshot"] for update in change.all("add-snapshot")], snapshots_of(base)
        return bool(added) and all(
            _first_list(known.get(each["snapshot-id"], {})) == each["manifest-list"] for each in added
        )


def as_json(metadata: TableMetadata) -> Json:
    """Convert pyiceberg's model of table metadata to decoded JSON, which is the inverse of `parsed`."""
    return decode(metadata.model_dump_json().encode())


def snapshots_of(metadata: Json) -> dict[int, Json]:
    """Return the snapshots in table metadata, keyed by snapshot id."""
    return {snapshot["snapshot-id"]: snapshot for snapshot in metadata.get("snapshots") or ()}


def ancestry(metadata: Json, snapshot_id: int | None) -> Iterator[Json]:
    """Yield a snapshot and then its ancestors, newest first, stopping at an expired snapshot or a cycle."""
    known = snapshots_of(metadata)
    while snapshot_id in known:
        yield (snapshot := known.pop(snapshot_id))
        snapshot_id = snapshot.get("parent-snapshot-id")


def with_snapshots(metadata: Json, ids: set[Any]) -> Json:
    """Return a copy of table metadata with only the snapshots in `ids` and those to which branches and tags point.

    The copy's snapshot log is empty.
    """
    kept = {
        metadata.get("current-snapshot-id"),
        *(ref["snapshot-id"] for ref in metadata.get("refs", {}).values()),
        *ids,
    }
    return metadata | {
        "snapshots": [each for id_, each in snapshots_of(metadata).items() if id_ in kept],
        "snapshot-log": [],
    }


def totals(metadata: Json) -> dict[str, int]:
    """Return a table's size, with the keys "snapshots", "files", "rows" and "bytes".

    Each of the last three is present only if the summary of the current snapshot reports it.
    """
    known = snapshots_of(metadata)
    summary = known.get(metadata.get("current-snapshot-id", -1), {}).get("summary", {})
    texts = {unit: str(summary.get(field))[:19] for unit, field in _TOTALS.items()}
    return {"snapshots": len(known)} | {unit: int(text) for unit, text in texts.items() if text.isdecimal()}


def _first_list(snapshot: Json) -> object:
    return snapshot.get("summary", {}).get(REBASED_FROM, snapshot.get("manifest-list"))


def _removed(change: TableChange) -> set[int]:
    return {id_ for update in change.all("remove-snapshots") for id_ in update["snapshot-ids"]}


def _check_snapshots(change: TableChange, base: Json) -> None:
    """Raise CommitFailed, which clients retry, if the id or sequence number of a new snapshot is already taken."""
    for snapshot in (update["snapshot"] for update in change.all("add-snapshot")):
        if snapshot["snapshot-id"] in snapshots_of(base):
            raise CommitFailed(f"Snapshot already exists for id: {snapshot['snapshot-id']}")
        number, last = snapshot.get("sequence-number", 0), base.get("last-sequence-number", 0)
        if base.get("format-version", 1) > 1 and snapshot.get("parent-snapshot-id") is not None and number <= last:
            raise CommitFailed(
                f"Cannot add snapshot with sequence number {number} older than last sequence number {last}"
            )


def _normalised(change: TableChange, base: Json) -> list[Json]:
    """Return a commit's updates, adjusted so that pyiceberg accepts them after concurrent commits.

    pyiceberg is stricter than the specification: for example, it refuses to remove a property that is already gone.
    """
    properties, updates = set(base.get("properties", ())), []
    for update in change.updates:
        if update["action"] == "set-properties":
            properties |= update["updates"].keys()
        elif update["action"] == "remove-properties":
            update = update | {"removals": sorted(properties.intersection(update["removals"]))}
            properties -= set(update["removals"])
        elif update["action"] == "remove-snapshots":
            known = {*snapshots_of(base), *(each["snapshot"]["snapshot-id"] for each in change.all("add-snapshot"))}
            update = update | {"snapshot-ids": sorted(known.intersection(update["snapshot-ids"]))}
        updates.append(update)
    for action in _NUMBERED:
        updates = list(_renumbered(updates, base, action))
    return updates


def _renumbered(updates: list[Json], base: Json, action: str) -> Iterator[Json]:
    """Yield the updates, giving each item that `action` adds the id of an equal item, or else a free id.

    The items are schemas, partition specs or sort orders. Updates that select an added item, by its requested id or by
    -1, are changed to match.
    """
    field, listed, id_field, selects, selected = _NUMBERED[action]
    known, ids = list(base.get(listed, ())), {}
    for update in updates:
        if update["action"] == action:
            count = len(known)
            ids[-1] = ids[update[field].get(id_field)] = numbered(known, update[field], id_field)
            if len(known) > count:
                yield update | {field: known[-1]}
        elif update["action"] == selects:
            yield update | {selected: ids.get(update[selected], update[selected])}
        else:
            yield update


def numbered(known: list[Json], new: Json, id_field: str) -> int:
    """Return the id of the item in `known` that equals `new`, first appending `new` with a free id if there is none.

    `id_field` names the field that holds the id. The comparison ignores ids, timestamps and empty fields.
    """

    def content(item: Json) -> Json:
        return {name: value for name, value in item.items() if value and name not in (id_field, "timestamp-ms")}

    for item in known:
        if content(item) == content(new):
            return int(item[id_field])
    taken, wanted = [item[id_field] for item in known], max(new.get(id_field, 0), 0)
    known.append(new | {id_field: max(taken) + 1 if wanted in taken else wanted})
    return int(known[-1][id_field])


def _history(change: TableChange, base: Json, after: Json, now_ms: int) -> Json:
    """Return the metadata fields that hold the snapshots, their log, and the last time and sequence number.

    `after` is the result of the commit, which has only some snapshots. Times and sequence numbers never decrease.
    """
    old, removed, current = snapshots_of(base), _removed(change), after.get("current-snapshot-id")
    added = {id_: each for id_, each in snapshots_of(after).items() if id_ not in old}
    log = list(base.get("snapshot-log", ()))
    if current is not None and current != base.get("current-snapshot-id"):
        at_ms = max(
            added[current]["timestamp-ms"] if current in added else now_ms, log[-1]["timestamp-ms"] if log else 0
        )
        log.append({"snapshot-id": current, "timestamp-ms": at_ms})
    gap = max((at for at, each in enumerate(log, 1) if each["snapshot-id"] in removed), default=0)
    history: Json = {
        "snapshots": [each for id_, each in (old | added).items() if id_ not in removed],
        "snapshot-log": log[gap:],  # time travel into a gap would find the wrong snapshot
        "last-updated-ms": max(now_ms, base.get("last-updated-ms", 0), *(each["timestamp-ms"] for each in log[-1:])),
    }
    if after["format-version"] > 1:
        numbers = [each.get("sequence-number", 0) for each in added.values()]
        history["last-sequence-number"] = max([base.get("last-sequence-number", 0), *numbers])
    return history
