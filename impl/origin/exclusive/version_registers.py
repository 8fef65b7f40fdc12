"""Reads and writes the registers of versions, so that each is found at, and queued for, the origin of its object."""

from impl.base.model import Head, is_version
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.node.interface import Listing
from impl.node.register_store import RegisterStore
from impl.node.store import Confirm, ListQuery
from impl.origin.exclusive.eviction.restorer import Restorer
from impl.origin.exclusive.reading.lookup import Lookup
from impl.origin.exclusive.reading.missing_bodies import report_lost_version, watching
from impl.origin.exclusive.reading.overlay import Overlay
from impl.origin.exclusive.reading.paged import PagedBodies, Pieces
from impl.origin.exclusive.shipping.assigner import Assigner
from impl.protocol.change import Result
from impl.protocol.operations import Amend, Change, Write


class VersionBodies:
    """The `BodyReader` for the registers of versions. No other writer can be in conflict with their records."""

    def __init__(self, paged: PagedBodies, reader: Reader) -> None:
        self._paged = paged
        self._reader = reader

    def read(self, path: str, head: Head, start: int, end: int) -> Pieces:
        return watching(path, head, self._paged.read(path, head, start, end), self.report_missing)

    async def report_missing(self, path: str, head: Head) -> None:
        await report_lost_version(self._reader, path, head)


class VersionRegisters:
    """The store through which a `Flusher` and a `VersionLoader` use the registers of versions that have origins."""

    def __init__(
        self,
        context: NodeContext,
        registers: RegisterStore,
        lookup: Lookup,
        overlay: Overlay,
        assigner: Assigner,
        restorer: Restorer,
    ) -> None:
        self.advanced = context.settings.advanced
        self.head = lookup.head
        self._registers = registers
        self._overlay = overlay
        self._assigner = assigner
        self._restorer = restorer

    async def list(self, prefix: str, limit: int, after: str | None, include_deleted: bool) -> Listing:
        """Return a page of registers, including those that a recovered site must first import from the origin."""
        query = ListQuery(prefix, limit, after, include_deleted)
        return await self._overlay.page(*query) or await self._registers.list(query)

    async def flush(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        """Apply an internal change, as `ObjectStore.apply_internal` does, and queue a version for its origin.

        An imported version is restored to the disks before its attributes are changed.
        """
        if not is_version(path) or not isinstance(change, Write):
            return await self._registers.apply_internal(path, change, confirm)
        if isinstance(change, Amend) and (register := await self._registers.head(path)) and register.is_imported:
            await self._restorer.restore(path)  # an import is never shipped; the flush then finds a new generation
        return await self._assigner.flush(path, change, confirm)
