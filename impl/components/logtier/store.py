"""The object stores of a node that keeps some paths in an ordered log, and all other paths in registers."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, aclosing
from typing import Protocol

from msgspec.structs import replace

from impl.base.errors import NeverWritten
from impl.base.model import BUCKETS_START, LOGS_START, Head, Stored
from impl.components.logtier.errors import HistoryExpired
from impl.components.logtier.objects import LogObjects
from impl.components.logtier.settings import names_a_bucket
from impl.components.logtier.tier import LogTier
from impl.node.coordinator import locks
from impl.node.coordinator.lister import PAGE_BYTES_MAX, listed_bytes, summarised
from impl.node.interface import BodySource, Listing, ObjectListing, ObjectWriter
from impl.node.store import Committed, Confirm, ListQuery, ObjectStore
from impl.protocol.change import Result, resolved
from impl.protocol.operations import Change, Condition, Write
from impl.services.external_log import VIEWPOINT, BeforeWrite, StartCheck, Viewpoint


class _Log(Protocol):
    """The parts of `LogService` that a store uses."""

    tier: LogTier
    objects: LogObjects
    is_follower: bool
    start_check: StartCheck


class LogStore:
    """An `ObjectStore` that keeps every path in the log. `registers` writes the paths outside the log."""

    def __init__(self, log: _Log, registers: ObjectWriter, before_write: BeforeWrite) -> None:
        self._log = log
        self._registers = registers
        self._before_write = before_write

    async def head(self, path: str) -> Head | None:
        with self._request() as request:
            return await self._log.objects.head(path, await self._point(), request)

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        return self._log.objects.body(head, start, end)

    async def list(self, query: ListQuery, is_shown: Callable[[str], bool] = lambda path: True) -> Listing:
        prefix, limit, after, include_deleted, with_older, _ = query
        items: list[tuple[str, Head]] = []
        size_bytes = 0
        with self._request() as request:
            at = await self._point()
            self._log.tier.around.trace.emit("Respond", request=request, seq=at)
        async with aclosing(self._log.objects.heads(prefix, after, at, limit + 1)) as heads:
            async for path, head in heads:
                if is_shown(path) and (include_deleted or not head.deleted or (with_older and head.version_ids)):
                    if len(items) == limit or size_bytes > PAGE_BYTES_MAX:
                        return Listing(items, items[-1][0])
                    items.append((path, replace(head, body=None)))
                    size_bytes += listed_bytes(items[-1][1])
        return Listing(items, None)

    async def list_objects(self, prefix: str, limit: int, after: str | None, is_grouped: bool) -> ObjectListing:
        return summarised(await self.list(ListQuery(prefix, limit, after)))

    async def admit_write(self, path: str) -> None:
        """Do nothing, because the log itself refuses a write when it has no space left."""

    async def store_body(self, path: str, body: BodySource, inline_bytes_max: int) -> Stored:
        return await self._log.objects.store(body, inline_bytes_max)

    async def apply(self, path: str, change: Write) -> Committed:
        await self._before_write(path, change)
        if path.startswith(BUCKETS_START):
            await self._record_log()
        seq, result = await self._log.objects.change(path, change)
        if result.is_forbidden:
            raise locks.refusal(path, resolved(change, result.head), result.lock)
        if (view := VIEWPOINT.get()) is not None:
            view.seen = max(seq, view.seen or 0)
        return Committed(result, result.outcome, replicas=1)

    async def apply_internal(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        return (await self._log.objects.change(path, change, confirm))[1]

    async def restore(self, path: str) -> int:
        """Read and verify each part of a path's body, and return the body's size in bytes.

        Raises:
            NeverWritten: The path does not exist or is deleted.
            ChecksumMismatch: A part is missing or corrupt.
        """
        head = await self.head(path)
        if head is None or head.deleted:
            raise NeverWritten(f"{path!r} was never written, or is deleted")
        for part in head.parts:
            await self._log.objects.part(part)
        return head.size_bytes

    def beside(self, registers: ObjectStore) -> ObjectStore:
        """Return a store that uses this one for the buckets in `log.buckets`, and `registers` for all other paths."""
        return RoutingStore(registers, self, self._log.tier.settings.decides, self._log.start_check)

    def _request(self) -> AbstractContextManager[str]:
        """Trace what the current request asks for, against which the replay checks the choice of `_point`."""
        tier, view = self._log.tier, VIEWPOINT.get() or Viewpoint()
        if view.at is not None:
            return tier.request("past", view.at)
        return tier.request("recent" if view.only_reads and self._log.is_follower else "present", view.at_least)

    async def _point(self) -> int:
        """Return the sequence number at which the current request reads, after applying the log up to that number."""
        tier, view = self._log.tier, VIEWPOINT.get() or Viewpoint()
        if view.at is not None:
            await tier.at_least(view.at)
            if view.at < (floor := tier.cold.manifest.floor):  # though the hot tier may still have it
                raise HistoryExpired(f"the history before {floor} has expired, so {view.at} cannot be read")
            seq = view.at
        elif view.only_reads and self._log.is_follower:
            seq = await tier.at_least(view.at_least, tier.settings.follower_lag_s)
        else:
            await tier.now()
            seq = await tier.at_least(view.at_least)
        view.seen = seq
        return seq

    async def _record_log(self) -> None:
        """Leave a register from which a node without this log learns that there is data which it cannot see."""
        path = LOGS_START + self._log.tier.settings.name
        if (head := await self._registers.head(path)) is None or head.deleted:
            await self._registers.put(path, b"", condition=Condition("absent"), write_id=None, content_type="")


class RoutingStore:
    """An `ObjectStore` that sends the paths for which `is_logged` is true to `log`, and all others to `registers`.

    Until `check` has passed, a bucket may be in the wrong store. So none is reported as missing, listed or changed.
    """

    def __init__(
        self, registers: ObjectStore, log: LogStore, is_logged: Callable[[str], bool], check: StartCheck
    ) -> None:
        self._check = check
        self._registers = registers
        self._log = log
        self._is_logged = is_logged

    async def head(self, path: str) -> Head | None:
        head = await self._of(path).head(path)
        if (head is None or head.deleted) and path.startswith(BUCKETS_START):
            await self._check.require()
        return head

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        return self._of(path).body(path, head, start, end)

    async def list(self, query: ListQuery) -> Listing:
        if query.prefix.startswith(BUCKETS_START):
            await self._check.require()
        if names_a_bucket(query.prefix):
            if self._is_logged(query.prefix):
                return await self._log.list(query, self._is_logged)
            return await self._registers.list(query)
        registers = await self._registers.list(query._replace(is_abridged=False))
        logged, limit = await self._log.list(query, self._is_logged), query.limit
        end = min((page.next_after for page in (registers, logged) if page.next_after is not None), default=None)
        items = [item for item in registers.items if not self._is_logged(item[0])] + logged.items
        items = sorted((item for item in items if end is None or item[0] <= end), key=lambda item: item[0])
        return Listing(items[:limit], items[limit - 1][0] if len(items) > limit else end)

    async def list_objects(self, prefix: str, limit: int, after: str | None, is_grouped: bool) -> ObjectListing:
        if names_a_bucket(prefix) and not self._is_logged(prefix):
            return await self._registers.list_objects(prefix, limit, after, is_grouped)
        return summarised(await self.list(ListQuery(prefix, limit, after)))

    async def admit_write(self, path: str) -> None:
        await self._of(path).admit_write(path)

    async def store_body(self, path: str, body: BodySource, inline_bytes_max: int) -> Stored:
        return await self._of(path).store_body(path, body, inline_bytes_max)

    async def apply(self, path: str, change: Write) -> Committed:
        if path.startswith(BUCKETS_START):
            await self._check.require()
        return await self._of(path).apply(path, change)

    async def apply_internal(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        return await self._of(path).apply_internal(path, change, confirm)

    def _of(self, path: str) -> ObjectStore:
        return self._log if self._is_logged(path) else self._registers
