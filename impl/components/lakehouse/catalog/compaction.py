"""Compacts the small files of a table, expires its snapshots and removes its orphans. It needs pyiceberg."""

from contextlib import suppress
from functools import partial
from typing import Final

from impl.components.lakehouse.catalog.commits import MetadataFile, after_commit, apply
from impl.components.lakehouse.catalog.entries import CatalogEntry, MaintenancePlan, is_within
from impl.components.lakehouse.catalog.errors import CatalogError, CommitFailed, NoSuchFile
from impl.components.lakehouse.catalog.files import Files, JobFiles
from impl.components.lakehouse.catalog.formats import jobs
from impl.components.lakehouse.catalog.formats.tables import Json, TableChange
from impl.components.lakehouse.catalog.references import outside_delta_tables, unshared
from impl.components.lakehouse.catalog.resources import GENERATED, Resource
from impl.components.lakehouse.catalog.store import Transaction

ACTION: Final = "MaintainTable"


async def maintain(table: Resource, plan: MaintenancePlan) -> dict[str, int]:
    """Run the steps of a maintenance plan on a table, and return a count for each step that the plan includes.

    The keys of the result are "compacted-files", "expired-snapshots" and "removed-orphans".
    """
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
    """Return the files to delete when a table or view is purged, as pairs of directory and file location.

    Files to which another table refers are left out. A location that a client has chosen may hold other data, so only
    the files to which the table itself refers are deleted there.

    Call this function before the drop, because another table may take the location afterwards. `action` is the catalog
    action that authorizes the purge.

    Raises:
        CatalogError: Other tables may use the files, or the caller may not delete them.
    """
    directories, metadata = await _directories_of(resource, action), resource.entry.metadata_location
    with suppress(NoSuchFile):
        _check_collectable(resource, await summary_of(resource, directories[0].at(metadata)))
    purged = []
    for files in directories:
        listed = list(await files.times_ms())
        own = outside_delta_tables(listed, listed)
        if files is directories[0] and not GENERATED.match(f"{files.directory}/"):
            own = await _referenced(resource, files, own)
        purged += [(files, location) for location in await unshared(resource, files.directory, own)]
    return purged


async def _referenced(resource: Resource, files: Files, locations: list[str]) -> list[str]:
    """Return the locations to which a table or view refers. Raises CatalogError if the table cannot be read."""
    metadata = resource.entry.metadata_location
    if resource.kind == "view":
        return [location for location in locations if location == metadata]
    job, readable = partial(jobs.find_orphans, metadata, locations), JobFiles(files.at(metadata), files)
    try:
        others = set(await resource.warehouse.catalog.run(job, readable, is_long=True))
    except CatalogError as error:
        raise CatalogError(f"the files of {resource.label} are unknown, so drop it without a purge: {error}") from None
    return [location for location in locations if location not in others]


async def _directories_of(resource: Resource, action: str) -> tuple[Files, ...]:
    """Return the directories in which a table's files may be deleted: its own, then that of its filtered copies.

    The second is omitted if the caller lacks the rights for it. Raises CatalogError if another table has files in the
    table's directory.
    """
    warehouse, files = resource.warehouse, await resource.files(action)
    for s3_action in ("s3:GetObject", "s3:DeleteObject"):
        files.require(s3_action, f"{files.directory}/")
    async for path, other in warehouse.catalog.store.summaries(f"{warehouse.start}t/"):
        is_below = any(is_within(other[field], files.directory) for field in ("location", "metadata"))
        is_above = any(is_within(files.directory, f"{other['location']}/{name}") for name in ("data", "metadata"))
        if path != resource.path and (is_below or is_above):
            raise CatalogError(f"another table has files below {files.directory}, too, so none is deleted there")
    copies = files.at(resource.copies)
    return (files, copies) if copies.may_all("s3:GetObject") and copies.may_all("s3:DeleteObject") else (files,)


async def summary_of(table: Resource, file: Files) -> jobs.TableSummary:
    """Summarize a table's metadata file in a worker process. `file` must be narrowed to that file with `Files.at`."""
    return await table.warehouse.catalog.run(partial(jobs.summarize, file.directory), JobFiles(file))


async def _metadata_file(table: Resource, transaction: Transaction[CatalogEntry]) -> Files:
    """Read a table's entry within a transaction, and return access to its current metadata file.

    Raises CommitFailed if the table has been moved or replaced, and CatalogError if it has `gc.enabled=false`.
    """
    now = (await table.within(transaction)).require(ACTION)
    summary = await summary_of(table, file := await now.metadata_file())
    if not table.entry.location == now.entry.location == summary.directory:
        raise CommitFailed(f"{table.label} was moved or replaced meanwhile; try again")
    _check_collectable(table, summary)
    return file


def _check_collectable(table: Resource, summary: jobs.TableSummary) -> None:
    if not summary.collectable:
        raise CatalogError(f"{table.label} has gc.enabled=false: other tables may use its files")


async def _compact(table: Resource, below_bytes: int) -> int:
    """Merge a table's data files that are smaller than `below_bytes`, and return how many files were replaced.

    The rows are rewritten only once. If other clients commit meanwhile, only the manifests are written again.
    """
    catalog, files = table.warehouse.catalog, await table.job_files(ACTION)
    merge = partial(jobs.merge_files, table.entry.metadata_location, below_bytes)
    added, removed = await catalog.run(merge, files, is_long=True)

    async def commit(transaction: Transaction[CatalogEntry]) -> MetadataFile:
        file, now_ms = await _metadata_file(table, transaction), catalog.clock.now_ms()
        change = await catalog.run(partial(jobs.replace_files, file.directory, added, removed, now_ms), files)
        if change is None:
            raise CommitFailed(f"rows of {table.label} were changed while it was compacted; try again")
        return await apply(table, change, transaction)

    if removed and (version := await catalog.store.change(table.path, commit)):
        await after_commit(table, version)
    return len(removed)


async def _expire(table: Resource, after_s: int, keep: int) -> int:
    catalog = table.warehouse.catalog

    async def commit(transaction: Transaction[CatalogEntry]) -> tuple[int, MetadataFile] | None:
        file = await _metadata_file(table, transaction)
        job = partial(jobs.expire, file.directory, catalog.clock.now_ms(), after_s * 1000, keep)
        refs, ids = await catalog.run(job, JobFiles(file))
        updates: list[Json] = [{"action": "remove-snapshot-ref", "ref-name": name} for name in refs]
        updates += [{"action": "remove-snapshots", "snapshot-ids": ids}] if ids else []
        return (len(ids), await apply(table, TableChange([], updates), transaction)) if updates else None

    if (expired := await catalog.store.change(table.path, commit)) is None:
        return 0
    count, version = expired
    await after_commit(table, version)
    return count


async def _remove_orphans(table: Resource, after_s: int) -> int:
    """Delete unreferenced files and filtered copies older than `after_s` seconds, and return the number of files.

    The files are listed before the entry is fenced (`List`, then `Fence` in Catalog.tla). This order protects the files
    that the server writes for a commit. A client's uncommitted files are protected only by their age.
    """
    catalog, (files, *copies) = table.warehouse.catalog, await _directories_of(table, ACTION)
    before_ms = catalog.clock.now_ms() - after_s * 1000
    times = await files.times_ms()
    old = outside_delta_tables([location for location, at_ms in times.items() if at_ms <= before_ms], times)
    fenced = await catalog.store.change(table.path, partial(_metadata_file, table))
    assert fenced is not None, "only a change with a key is replayed"
    orphans = await catalog.run(
        partial(jobs.find_orphans, fenced.directory, old), JobFiles(fenced, files), is_long=True
    )
    orphans = await unshared(table, files.directory, orphans)
    for location in orphans:
        await files.delete(location)
    return len(orphans) + sum([await _remove_copies(table, each, before_ms) for each in copies])


async def _remove_copies(table: Resource, files: Files, before_ms: int) -> int:
    """Delete the filtered copies that have no file newer than `before_ms`, and return the number of deleted files.

    A copy's metadata is deleted first, so that the next reader makes the copy again.
    """
    times, length = await files.times_ms(), len(files.directory) + 1
    young = {location[length:].partition("/")[0] for location, at_ms in times.items() if at_ms > before_ms}
    old = [location for location in times if location[length:].partition("/")[0] not in young]
    old = await unshared(table, files.directory, old)
    for location in sorted(old, key=lambda location: not location.endswith(".json")):
        await files.delete(location)
    return len(old)
