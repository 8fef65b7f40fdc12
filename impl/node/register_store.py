"""Stores each path in a replicated register, and its body in parts. Spec: Register.tla."""

from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass

from impl.base.model import SYSTEM_START, Head, Stored, object_of
from impl.node.context import NodeContext
from impl.node.coordinator import locks
from impl.node.coordinator.coordinator import Chosen, Coordinator
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.read_leases import ReadLeases
from impl.node.coordinator.reader import ChosenHead, Reader
from impl.node.interface import BodySource, Listing, ObjectListing
from impl.node.parts.uploads import Uploads, unless_replaced
from impl.node.store import Committed, Confirm, ListQuery
from impl.protocol import events
from impl.protocol.change import Result, resolved
from impl.protocol.messages import LEASED
from impl.protocol.operations import Change, Write
from impl.protocol.retention import NO_LOCK


@dataclass(frozen=True)
class RequestHandlers:
    """The components that execute client requests: changes, reads, lists, large bodies, and read leases."""

    coordinator: Coordinator
    reader: Reader
    lister: Lister
    uploads: Uploads
    leases: ReadLeases


class RegisterStore:
    """The `ObjectStore` that keeps each path in a replicated register, and large bodies in parts.

    A cluster without tiers uses this store directly. The stores that wrap it also use its other public methods.
    """

    def __init__(self, context: NodeContext, requests: RequestHandlers) -> None:
        self.requests = requests
        self._context = context
        self._locate = context.topology.locate
        self._tracer = context.tracer
        self._load = context.load

    async def head(self, path: str) -> Head | None:
        if path.startswith(LEASED):  # the registers of buckets and accounts, which nearly every request reads
            return await self.requests.leases.head(path, self._read_with_lease)
        with self._load:
            return await self.requests.reader.head(path)

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        body = self.requests.uploads.read(*self._locate(path), head, start, end, None)
        return unless_replaced(path, head, body, self.requests.reader.head)

    async def list(self, query: ListQuery) -> Listing:
        prefix, limit, after, include_deleted, with_older, _ = query
        with self._load:
            page = await self.requests.lister.page(prefix, limit, after, include_deleted, with_older)
        self.trace_list(prefix, after, page)
        return page

    async def list_objects(self, prefix: str, limit: int, after: str | None, is_grouped: bool) -> ObjectListing:
        with self._load:
            page = await self.requests.lister.objects(prefix, limit, after)
        self.trace_list(prefix, after, page)
        return page

    async def admit_write(self, path: str) -> None:
        """Admit every write. A replica whose disk is full refuses it later."""

    async def store_body(self, path: str, body: BodySource, inline_bytes_max: int) -> Stored:
        return await self.requests.uploads.store(body, *self._locate(path), inline_bytes_max, path)

    async def apply(self, path: str, change: Write) -> Committed:
        with self._load:
            chosen = await self.requests.coordinator.run(path, change)
        return self.committed(path, change, chosen)

    async def apply_internal(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        return (await self.requests.coordinator.run(path, change, confirm=confirm)).result

    def committed(self, path: str, change: Write, chosen: Chosen) -> Committed:
        """Convert the coordinator's result of a write to a `Committed`, and trace any check of an object lock.

        Raises Locked if a lock forbade the write, or NoQuorum if too few clocks were known to check the retention.
        """
        if chosen.result.lock is not NO_LOCK:
            change = resolved(change, chosen.result.head)
            self._tracer.emit(locks.guard_event(path, change, chosen.result))
            if chosen.result.is_forbidden:
                raise locks.refusal(path, change, chosen.result.lock)
        return Committed(chosen.result, chosen.outcome, chosen.committed_replicas)

    def trace_list(self, prefix: str, after: str | None, page: Listing | ObjectListing) -> None:
        """Record in the trace that a client gets this page."""
        if self._tracer.is_complete and not object_of(prefix).startswith(SYSTEM_START):
            listed = tuple(_items(page))
            self._tracer.emit(
                events.List(cause=page.scans, prefix=prefix, after=after, next_after=page.next_after, items=listed)
            )

    async def _read_with_lease(self, path: str) -> ChosenHead:
        return await self.requests.reader.known(path, with_lease=self._context.settings.limits.read_leases)


def _items(page: Listing | ObjectListing) -> Iterable[events.Item]:
    if isinstance(page, Listing):
        return (events.Item(path, at.generation, at.etag, at.deleted, at.version_ids) for path, at in page.items)
    return (events.Item(at.path, at.generation, at.etag, False, (at.version,)) for at in page.items)
