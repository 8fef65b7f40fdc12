"""Follows the references of tables for a check of durability: from the catalog or a share to each file that is needed.

The files are read with the server's own rights, and only within the table's bucket. Nothing of their content is
reported except locations.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial

from impl.access.credentials import ANONYMOUS
from impl.access.policy_conditions import BACKGROUND, RequestProperties
from impl.base.concurrency import each
from impl.base.model import CATALOGS_START
from impl.base.request_scope import DocumentBudget, request_scope
from impl.components.lakehouse.catalog.entries import dotted, is_within
from impl.components.lakehouse.catalog.errors import CatalogError, Forbidden, NoSuchFile, NoSuchTable
from impl.components.lakehouse.catalog.files import SCHEME, Files, JobFiles
from impl.components.lakehouse.catalog.warehouse import Catalog, Warehouse, members_of
from impl.components.lakehouse.sharing.registry import Registry
from impl.services.references import Gaps, Referrer
from impl.services.rules.bucket import Bucket
from impl.services.stores import require_not_hidden

Needed = Callable[[JobFiles], Awaitable[set[str]]]
"""A function that returns the locations of the files that one table needs."""


class TableReferences:
    """The Iceberg tables and views of all warehouses, and the shared Delta tables, with the files that they need."""

    def __init__(self, catalog: Catalog, registry: Registry, documents: DocumentBudget) -> None:
        self._catalog = catalog
        self._registry = registry
        self._documents = documents

    async def referrers(self) -> AsyncIterator[Referrer]:
        """Yield each table and view. Raises Conflict if the configuration of the log may hide the bucket of one."""
        catalog, after = self._catalog, None
        properties = RequestProperties(catalog.clock.now_ms(), catalog.region, BACKGROUND)
        while items := (await catalog.node.list(CATALOGS_START, 1, after, False)).items:
            name = items[0][0].removeprefix(CATALOGS_START).partition("/")[0]
            after = f"{CATALOGS_START}{name}/\U0010ffff"
            if bucket := await self._bucket(name):
                with request_scope(self._documents):
                    members = [(member, of["kind"]) async for member, of in members_of(catalog.store, bucket)]
                warehouse = Warehouse(catalog, bucket, ANONYMOUS, properties)
                for member, kind in members:
                    needed = partial(self._of_entry, warehouse.member_path(member))
                    yield Referrer(f"the {kind} {dotted(member)} in {name}", partial(self._gaps, bucket, needed))
        with request_scope(self._documents):
            shared = [table for share in await self._registry.shares.all() for table in share.tables.values()]
        deltas = {(table.bucket, table.creation_id, table.location) for table in shared if not table.iceberg}
        for name, creation_id, location in sorted(deltas):
            if (bucket := await self._bucket(name)) and bucket.creation_id == creation_id:
                needed = partial(self._of_delta, location)
                yield Referrer(f"the shared table {location}", partial(self._gaps, bucket, needed))

    async def _bucket(self, name: str) -> Bucket | None:
        if (bucket := await self._catalog.buckets.find(name)) is None:
            await require_not_hidden(self._catalog.node, name)
        return bucket

    async def _of_entry(self, path: str, files: JobFiles) -> set[str]:
        if (entry := await self._catalog.store.get(path)) is None:
            return set()
        if entry.kind != "table":
            return {entry.metadata_location}
        from impl.components.lakehouse.needed_files import of_iceberg  # lazy import: it needs pyiceberg

        return await self._catalog.run(partial(of_iceberg, entry.metadata_location), files, is_long=True)

    async def _of_delta(self, directory: str, files: JobFiles) -> set[str]:
        from impl.components.lakehouse.needed_files import of_delta  # lazy import, as above

        return await self._catalog.run(partial(of_delta, directory), files, is_long=True)

    async def _gaps(self, bucket: Bucket, needed: Needed) -> Gaps:
        whole = Files(self._catalog.buckets, bucket, SCHEME + bucket.name, ANONYMOUS, _only_reads)

        async def missing(location: str) -> str:
            head = await self._catalog.node.head(whole.require("s3:GetObject", location))
            return f"{location} is missing" if head is None or head.deleted else ""

        try:
            with request_scope(self._documents):
                locations = await needed(JobFiles(whole))
            inside = {location for location in locations if is_within(location, whole.directory)}
            elsewhere = {f"{location[:200]} is outside the bucket" for location in locations - inside}
            return Gaps(set(await each(missing, sorted(inside))) - {""}, elsewhere)
        except (NoSuchFile, NoSuchTable) as error:
            return Gaps(missing={str(error)})
        except Forbidden as error:
            return Gaps(unfollowed={str(error)})
        except CatalogError:  # its message could quote a file, which an administrator need not be allowed to read
            return Gaps(unfollowed={"its metadata is malformed, too large, or in a form that the server cannot read"})
        except ImportError:
            return Gaps(unfollowed={"this node cannot read tables; pip install 'amberio[iceberg]'"})


def _only_reads(action: str, key: str) -> bool:
    return action == "s3:GetObject"
