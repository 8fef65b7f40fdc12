"""Finds the files that other tables use, so that neither a purge nor the removal of orphans deletes them.

A table can refer to files anywhere, for example after `add_files` or a change of its location. No index of these
references exists, because clients write the manifests. The manifests of every table in the cluster are therefore read,
with the server's own rights. Nothing from them reaches the caller.
"""

from collections.abc import AsyncIterator, Iterable, Sequence
from functools import partial
from typing import Final

import structlog

from impl.access.acl import PRIVATE
from impl.access.credentials import ANONYMOUS
from impl.base.model import CATALOGS_START, PART_BYTES
from impl.components.lakehouse.catalog.entries import dotted
from impl.components.lakehouse.catalog.errors import CatalogError, NoSuchFile
from impl.components.lakehouse.catalog.files import SCHEME, Files, JobFiles, Piece
from impl.components.lakehouse.catalog.formats import jobs
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.warehouse import Catalog, member_at, start_of
from impl.services.buckets.service import Buckets
from impl.services.rules.bucket import Bucket

PASSES: Final = 2
"""The number of listings of all tables. The second finds tables that were renamed or changed during the first."""
ATTEMPTS_MAX: Final = 3

log = structlog.get_logger(__name__)


async def unshared(table: Resource, directory: str, candidates: Sequence[str]) -> list[str]:
    """Return the locations in `candidates`, which are all below `directory`, to which no other table refers.

    Raises CatalogError if another table cannot be read. If that table belongs to another account, and the bucket of
    `table` has neither a policy nor an ACL, it is ignored instead, because its account cannot read these files.
    """
    catalog, own, used, seen = table.warehouse.catalog, table.warehouse.bucket, set[str](), set[tuple[str, str]]()
    for _ in range(PASSES if candidates else 0):
        async for bucket, path, metadata in _tables(catalog):
            if path == table.path or (path, metadata) in seen:
                continue
            seen.add((path, metadata))
            try:
                used |= await _references(catalog, path, directory)
            except CatalogError as error:
                if bucket.owner == own.owner or own.policy is not None or own.acl != PRIVATE:
                    raise _unknown(table, bucket, path, error) from None
    return await catalog.run(partial(jobs.without, candidates, used), JobFiles()) if used else list(candidates)


def outside_delta_tables(locations: Sequence[str], listed: Iterable[str]) -> list[str]:
    """Return the locations that are not in the directory of a Delta table, whose log would be among `listed`."""
    tables = tuple({each.partition("/_delta_log/")[0] + "/" for each in listed if "/_delta_log/" in each})
    return [location for location in locations if not location.startswith(tables)]


async def _tables(catalog: Catalog) -> AsyncIterator[tuple[Bucket, str, str]]:
    """Yield the bucket, the register's path and the metadata location of every table of every warehouse."""
    bucket = None
    async for path, summary in catalog.store.summaries(CATALOGS_START):
        if summary.get("kind") == "table":
            name = path.removeprefix(CATALOGS_START).partition("/")[0]
            if bucket is None or bucket.name != name:
                bucket = await catalog.buckets.find(name)
            if bucket is not None and path.startswith(start_of(bucket)):
                yield bucket, path, summary["metadata"]


async def _references(catalog: Catalog, path: str, directory: str, attempts: int = ATTEMPTS_MAX) -> set[str]:
    """Return the files below `directory` that the table at `path` refers to, in the form that `jobs.without` takes."""
    if (entry := await catalog.store.get(path)) is None or entry.kind != "table":
        return set()
    try:
        job = partial(jobs.references_below, entry.metadata_location, directory)
        return await catalog.run(job, _AnyFile(catalog.buckets), is_long=True)
    except NoSuchFile:  # the table may have been purged or maintained meanwhile
        if attempts == 1 or await catalog.store.get(path) == entry:
            raise
        return await _references(catalog, path, directory, attempts - 1)


def _unknown(table: Resource, bucket: Bucket, path: str, error: CatalogError) -> CatalogError:
    """Log that the table at `path` cannot be read, and return the refusal, which names it only to its owner."""
    name, warehouse = dotted((bucket.name, *member_at(bucket, path))), table.warehouse
    log.warning("no file was deleted, because another table cannot be read", table=name, reason=str(error))
    is_own = warehouse.is_owner and bucket.owner == warehouse.bucket.owner
    return CatalogError(
        f"no file of {table.label} is deleted, because {name if is_own else 'another table'} cannot be read and may "
        "use the same files; repair or drop that table (the server's log has its name and the reason)"
    )


class _AnyFile(JobFiles):
    """A job's access for reading any object in the cluster."""

    def __init__(self, buckets: Buckets) -> None:
        super().__init__()
        self._buckets = buckets

    async def read(self, location: str, start: int, length: int = PART_BYTES) -> Piece:
        path = location.partition("://")[2]
        if (bucket := await self._buckets.find(path.partition("/")[0])) is None:
            raise NoSuchFile(f"Location does not exist: {location[:200]}")
        files = Files(self._buckets, bucket, SCHEME + bucket.name, ANONYMOUS, lambda action, key: True)
        return await JobFiles(files).read(SCHEME + path, start, length)
