"""The store for paths that may have an exclusive origin. It wraps the node's plain registers. Spec: Tiering.tla.

A read of a path without a register looks the path up at the origin. A write is first chosen by the cluster, like any
other. With write-through it then waits for its shipment, and with write-back it is shipped in the background. A path
without an origin passes through this store unchanged.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress

from msgspec.structs import replace

from impl.base.errors import ChecksumMismatch, NotReady
from impl.base.model import Applied, Head, Stored, is_version, object_of, present, replicated
from impl.node.context import NodeContext
from impl.node.coordinator.lister import summarised
from impl.node.interface import Listing, ObjectListing
from impl.node.parts.uploads import unless_replaced
from impl.node.register_store import RegisterStore
from impl.node.store import Committed, ListQuery
from impl.origin.exclusive.tiering import Tiering
from impl.origin.remote.bucket.interface import PAGE_MAX
from impl.protocol.change import resolved
from impl.protocol.messages import LEASED
from impl.protocol.operations import Amend, Condition, Write
from impl.storage.early import UNASSIGNED

BeforeResponse = Callable[[str, Head], Awaitable[None]]
"""A function that waits until a write may be acknowledged, given its path and new head. Raises OutcomeUnknown."""


class OriginStore:
    """The `ObjectStore` that adds exclusive origins to a node's registers: it looks up reads and ships writes.

    It also implements `ExternalCopies`, and the operations that `TieredNode` has for origins.
    """

    def __init__(
        self, context: NodeContext, registers: RegisterStore, tiering: Tiering, before_response: BeforeResponse
    ) -> None:
        self._context = context
        self._load = context.load
        self._registers = registers
        self._reader = registers.requests.reader
        self._before_response = before_response
        self.tiering = tiering
        self._has_unassigned = any(disk.state.number(UNASSIGNED) for disk in context.store.disks.serving)

        self.admit_write = tiering.check_free_space
        self.store_body = registers.store_body
        self.apply_internal = tiering.versions.flush
        self.source = tiering.source
        self.verify = tiering.verify
        self.has_amended_body = tiering.has_amended_body
        self.may_forget = tiering.lookup.may_forget
        self.may_have_copy = tiering.may_have_origin
        self.queue_versions = tiering.queue_versions

    async def apply(self, path: str, change: Write) -> Committed:
        await self.tiering.writer.protect_reserved(path, change)
        if isinstance(change, Amend):  # it has no new body, and yet is shipped again
            await self.tiering.check_backlog(path)
            await self.tiering.restorer.tag_foreign(path, change)
        change = await self.tiering.restorer.bring_back(path, change)
        began_s = self._context.clock.monotonic_s()
        with self._load:
            chosen = await self.tiering.writer.run(path, change)
        committed = self._registers.committed(path, change, chosen)
        await self.tiering.through(path, resolved(change, chosen.result.head), chosen, began_s)
        if chosen.outcome != "refused" and (left := present(chosen.result.head)):
            await self._before_response(path, left)
        return committed

    async def head(self, path: str) -> Head | None:
        if path.startswith(LEASED):
            return await self._registers.head(path)
        with self._load:
            return await self.tiering.lookup.head(path)

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        if self._has_unassigned and not head.origin and (default := self.tiering.resolver.default):
            head = replace(head, origin=default.id)  # The job in on_demand.py may not have reached this head yet.
        if not (head.origin or head.is_imported):
            return self._registers.body(path, head, start, end)
        return unless_replaced(path, head, self.tiering.bodies.read(path, head, start, end), self._reader.head)

    async def list(self, query: ListQuery) -> Listing:
        with self._load:
            merged = await self.tiering.overlay.page(*query)
        if merged is None:
            return await self._registers.list(query)
        self._registers.trace_list(query.prefix, query.after, merged)
        return merged

    async def list_objects(self, prefix: str, limit: int, after: str | None, is_grouped: bool) -> ObjectListing:
        overlay, query = self.tiering.overlay, ListQuery(prefix, limit, after, is_abridged=True)
        with self._load:
            if is_grouped and (merged := await overlay.grouped_page(prefix, limit, after)):
                return summarised(merged)  # The event List cannot express a folder.
            merged = await overlay.page(*query, uses_index=True)
        if merged is None:
            return await self._registers.list_objects(prefix, limit, after, is_grouped)
        self._registers.trace_list(prefix, after, page := summarised(merged))
        return page

    async def import_all(self) -> None:
        if not self.tiering.resolver.attached and self.tiering.discovery.state == "off":
            return
        after = None
        while page := await self.tiering.overlay.page(*ListQuery("", PAGE_MAX, after)):  # a list imports what it finds
            if (after := page.next_after) is None:
                return

    async def replace_copy(self, path: str) -> int:
        """Ship a path again to replace the origin's copy, and return the shipped generation.

        If the head is imported, or the copy already has its label, the head first gets a new generation. Nothing would
        be sent otherwise.
        """
        if is_version(path):
            return await self._replace_record(path)
        head = await self.head(path)
        if head is not None and head.is_only_at_origin:
            await self.tiering.restorer.restore(path)
        elif head is not None and not head.deleted and await self.tiering.is_held(path, head):
            context, same = self._context, Condition("generation_is", generation=head.generation)
            unchanged = Amend(
                context.random.token(), same, context.clock.now_ms(), version=head.version, attributes=head.attributes
            )
            await self.apply(path, unchanged)
        return (await self.tiering.ship_now(path))[0]

    async def await_origin(self, path: str, head: Head, applied: Applied) -> None:
        """Wait until a retried write, which `head` remembers as `applied`, may be acknowledged.

        In write-through mode, the origin must have the write. See `TieredNode.await_origin`.
        """
        await self.tiering.through_again(path, head, applied)
        await self._before_response(path, head)

    async def confirm_upload_part(self, path: str, stored: Stored) -> None:
        """Store a part of a client's multipart upload again once its record exists, to protect it from eviction.

        Until the record exists, an evictor may take the part for that of a shipped object with the same bytes. Later
        passes see the record, and storing the part again withdraws it from the passes in progress
        (impl/storage/uses.py).

        Raises NotReady if the part has already been evicted, so that the client must upload it again.
        """
        if not (self.tiering.evicts or self.tiering.resolver.attached):
            return
        head = await self._reader.head(path)
        source = None if head is None else self.source(path, head)
        uploads, locate = self._registers.requests.uploads, self._context.topology.locate
        try:
            for ref in replicated(stored.parts):
                await uploads.spread_again(*locate(path), ref, source, is_of_upload=True)
        except ChecksumMismatch as error:
            raise NotReady("the part was evicted while it was being stored; upload it again") from error

    async def _replace_record(self, path: str) -> int:
        tiering = self.tiering
        if (of_object := await self.head(object_of(path))) is not None:
            await tiering.queue_versions(object_of(path), of_object)
        generation, _ = await tiering.ship_now(path)
        with suppress(ChecksumMismatch):
            await tiering.verify(path, generation)
            return generation
        if (head := await self.head(path)) is not None and not head.deleted:
            await tiering.replace_body(path, head)
            await tiering.restorer.write_again(path, head)
        return (await tiering.ship_now(path))[0]
