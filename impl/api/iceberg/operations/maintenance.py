"""Compacts small files, expires snapshots and removes orphans: on request, or on a schedule."""

import re
from contextlib import suppress
from typing import Annotated, Final
from urllib.parse import unquote

import msgspec
from msgspec.structs import replace

from impl.api.http.exchange import Answer, json_answer
from impl.api.iceberg.catalog.entries import Entry, Plan, Schedule, is_within
from impl.api.iceberg.catalog.files import SCHEME, Files
from impl.api.iceberg.catalog.resources import Resource
from impl.api.iceberg.catalog.store import Transaction
from impl.api.iceberg.errors import CatalogError, CommitFailed, NoSuchFile
from impl.api.iceberg.formats import scans, tables
from impl.api.iceberg.formats.file_io import BucketIO
from impl.api.iceberg.formats.tables import Change, Json
from impl.api.iceberg.operations.call import NO_CONTENT, TABLE, Call, operation
from impl.api.iceberg.operations.commits import Version, apply, current, observe
from impl.api.iceberg.operations.loading import copies_of

ACTION: Final = "MaintainTable"
LISTED_MAX: Final = 1_000_000
_ANY_SCHEME: Final = re.compile(r"^\w+://")


class _Scheduled(Plan, frozen=True, kw_only=True):
    every_s: Annotated[int, msgspec.Meta(ge=1, le=2**31)]


@operation("POST", TABLE + "/maintenance")
async def run_maintenance(call: Call) -> Answer:
    """Maintain a table now."""
    return json_answer(200, await maintain((await call.resource()).require(ACTION), call.body(Plan)))


@operation("GET", TABLE + "/maintenance")
async def get_maintenance(call: Call) -> Answer:
    """The size of a table, and its schedule."""
    table = await call.resource()
    totals, schedule = tables.totals(tables.decode((await current(table)).content)), table.entry.schedule
    shown = schedule and {"plan": schedule.plan, "every-s": schedule.every_s, "due-ms": schedule.due_ms}
    return json_answer(200, {**totals, "schedule": shown})


@operation("PUT", TABLE + "/maintenance")
async def put_schedule(call: Call) -> Answer:
    """Have a table maintained regularly, with the rights of the key that signed this request."""
    table, asked = (await call.resource()).require(ACTION), call.body(_Scheduled)
    plan = Plan(**{field: getattr(asked, field) for field in Plan.__struct_fields__})
    schedule = Schedule(plan, asked.every_s, await call.catalog.reference_to(call.warehouse.identity))
    await call.edit(table, ACTION, lambda entry: replace(entry, schedule=schedule))
    return NO_CONTENT


@operation("DELETE", TABLE + "/maintenance")
async def delete_schedule(call: Call) -> Answer:
    """End the regular maintenance of a table."""
    await call.edit(await call.resource(), ACTION, lambda entry: replace(entry, schedule=None))
    return NO_CONTENT


async def maintain(table: Resource, plan: Plan) -> dict[str, int]:
    """Carry out a plan, and return how much each step has done."""
    done = {}
    if plan.compact_below_bytes is not None:
        done["compacted_files"] = await _compact(table, plan.compact_below_bytes)
    if plan.expire_after_s is not None:
        done["expired_snapshots"] = await _expire(table, plan.expire_after_s, plan.keep_snapshots)
    if plan.orphans_after_s is not None:
        done["removed_orphans"] = await _remove_orphans(table, plan.orphans_after_s)
    table.warehouse.catalog.metrics.maintenance.update(done)
    return {step.replace("_", "-"): count for step, count in done.items()}


async def to_purge(resource: Resource, action: str) -> list[tuple[Files, str]]:
    """Its files. Call this before the drop, after which another table may take the location. Raises CatalogError."""
    directories, metadata = await _directories_of(resource, action), resource.entry.metadata_location
    with suppress(NoSuchFile):
        _check_collectable(resource, tables.decode(await directories[0].at(metadata).read(metadata)))
    return [(files, location) for files in directories for location in await _times(files)]


async def _directories_of(resource: Resource, action: str) -> tuple[Files, ...]:
    """Its directory and that of its filtered copies, to delete from. Raises CatalogError if they are not its alone."""
    warehouse, files = resource.warehouse, await resource.files(action)
    for s3_action in ("s3:GetObject", "s3:DeleteObject"):
        files.require(s3_action, f"{files.directory}/")
    async for path, other in warehouse.catalog.store.summaries(f"{warehouse.start}t/"):
        is_below = any(is_within(other[field], files.directory) for field in ("location", "metadata"))
        is_above = any(is_within(files.directory, f"{other['location']}/{name}") for name in ("data", "metadata"))
        if path != resource.path and (is_below or is_above):
            raise CatalogError(f"another table has files below {files.directory}, too, so none is deleted there")
    copies = files.at(copies_of(resource))
    return (files, copies) if copies.may_all("s3:GetObject") and copies.may_all("s3:DeleteObject") else (files,)


def expired(metadata: Json, now_ms: int, age_ms: int, keep: int) -> list[int]:
    """The snapshots to remove (Iceberg Table Spec, "Snapshot Retention Policy"). Branches and tags themselves stay."""
    known = tables.snapshots_of(metadata)
    kept = {metadata.get("current-snapshot-id")}
    kept |= {id_ for id_, each in known.items() if each["timestamp-ms"] > now_ms - age_ms}
    for ref in metadata.get("refs", {}).values():
        kept.add(ref["snapshot-id"])
        for depth, each in enumerate(tables.ancestry(metadata, ref["snapshot-id"]) if ref["type"] == "branch" else ()):
            is_young = each["timestamp-ms"] > now_ms - ref.get("max-snapshot-age-ms", age_ms)
            if is_young or depth < ref.get("min-snapshots-to-keep", keep):
                kept.add(each["snapshot-id"])
    return [id_ for id_ in known if id_ not in kept]


async def _metadata(table: Resource, transaction: Transaction[Entry]) -> Json:
    """The table's metadata now, if it still is where it was."""
    now = (await table.within(transaction)).require(ACTION)
    metadata = tables.decode((await current(now)).content)
    if not table.entry.location == now.entry.location == str(metadata.get("location")).rstrip("/"):
        raise CommitFailed(f"{table.label} was moved or replaced meanwhile; try again")
    _check_collectable(table, metadata)
    return metadata


def _check_collectable(table: Resource, metadata: Json) -> None:
    if str(metadata.get("properties", {}).get("gc.enabled")).lower() == "false":
        raise CatalogError(f"{table.label} has gc.enabled=false: other tables may use its files")


async def _compact(table: Resource, below_bytes: int) -> int:
    """Rows are rewritten once. Only the manifests are written again if others commit meanwhile."""
    from impl.api.iceberg.formats import rewriting  # late: it imports most of pyarrow

    catalog, io = table.warehouse.catalog, BucketIO(await table.files(ACTION))
    first = tables.decode((await current(table)).content)
    added, removed = await catalog.in_thread(lambda: rewriting.merged(scans.Table(first, io), below_bytes))

    async def commit(transaction: Transaction[Entry]) -> Version:
        base, now_ms = await _metadata(table, transaction), catalog.clock.now_ms()
        change = await catalog.in_thread(lambda: rewriting.replacing(scans.Table(base, io), added, removed, now_ms))
        if change is None:
            raise CommitFailed(f"rows of {table.label} were changed while it was compacted; try again")
        return await apply(table, change, transaction)

    if removed and (version := await catalog.store.change(table.path, commit)):
        observe(table, version)
    return len(removed)


async def _expire(table: Resource, after_s: int, keep: int) -> int:
    catalog = table.warehouse.catalog

    async def commit(transaction: Transaction[Entry]) -> int:
        if ids := expired(await _metadata(table, transaction), catalog.clock.now_ms(), after_s * 1000, keep):
            change = Change([], [{"action": "remove-snapshots", "snapshot-ids": ids}])
            observe(table, await apply(table, change, transaction))
        return len(ids)

    return await catalog.store.change(table.path, commit) or 0


async def _remove_orphans(table: Resource, after_s: int) -> int:
    """Spec: List, then Fence. That protects what the server writes for a commit; only age protects a client's files."""
    catalog, (files, *copies) = table.warehouse.catalog, await _directories_of(table, ACTION)
    before_ms = catalog.clock.now_ms() - after_s * 1000
    old = [location for location, at_ms in (await _times(files)).items() if at_ms <= before_ms]

    async def fence(transaction: Transaction[Entry]) -> tuple[Json, str]:
        return await _metadata(table, transaction), (await table.within(transaction)).entry.metadata_location

    fenced, io = await catalog.store.change(table.path, fence), BucketIO(files)
    assert fenced is not None, "only a change with a key is replayed"
    named = await catalog.in_thread(lambda: scans.referenced(scans.Table(fenced[0], io)))
    kept = {_canonical(location) for location in (fenced[1], *named)}
    orphans = [location for location in old if _canonical(location) not in kept]
    for location in orphans:
        await files.delete(location)
    return len(orphans) + sum([await _remove_copies(each, before_ms) for each in copies])


async def _remove_copies(files: Files, before_ms: int) -> int:
    """A filtered copy goes as a whole, its metadata first: the next reader then makes it again."""
    times, length = await _times(files), len(files.directory) + 1
    young = {location[length:].partition("/")[0] for location, at_ms in times.items() if at_ms > before_ms}
    old = [location for location in times if location[length:].partition("/")[0] not in young]
    for location in sorted(old, key=lambda location: not location.endswith(".json")):
        await files.delete(location)
    return len(old)


async def _times(files: Files) -> dict[str, int]:
    times = {}
    async for location, head in files.listed():
        times[location] = head.updated_at_ms
        if len(times) > LISTED_MAX:
            raise CatalogError(f"{files.directory} has more than {LISTED_MAX} files; use an engine to delete from it")
    return times


def _canonical(location: str) -> str:
    """Engines spell one object in several ways: with s3a://, doubled slashes, or percent signs."""
    return re.sub("/+", "/", unquote(_ANY_SCHEME.sub(SCHEME, location)))
