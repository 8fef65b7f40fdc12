"""A node on which an ordered log decides some paths (impl/logtier). All other paths are registers, as on any node."""

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from functools import partial
from typing import TYPE_CHECKING, Literal

from msgspec.structs import replace

from impl.config.tiers import names_a_bucket
from impl.errors import HistoryExpired, InvalidArgument, NeverWritten
from impl.logtier.interface import VIEWPOINT, Viewpoint
from impl.model import BUCKETS_START, INLINE_BODY_BYTES_MAX, LOGS_START, Applied, Head, Stored
from impl.node.cache.tiering import Tiering
from impl.node.context import NodeContext
from impl.node.coordinator import locks
from impl.node.coordinator.lister import PAGE_BYTES_MAX, listed_bytes, summarised
from impl.node.interface import BodySource, Listing, ObjectListing, Written
from impl.node.node import LIST_LIMIT_MAX, Node, RequestHandlers
from impl.node.versions.flusher import Confirm
from impl.protocol.change import Result, resolved
from impl.protocol.operations import Change, Condition, Write

if TYPE_CHECKING:
    from impl.logtier.service import LogService


class LoggedNode(Node):
    """`only` is for the views that `stores` makes: the store that has all paths."""

    def __init__(
        self,
        context: NodeContext,
        requests: RequestHandlers,
        tiering: Tiering | None,
        log: "LogService",
        only: Literal["registers", "log"] | None = None,
    ) -> None:
        super().__init__(context, requests, tiering)
        self.log = log
        self._only = only
        self._view = partial(LoggedNode, context, requests, tiering, log)

    def is_logged(self, path: str) -> bool:
        return self.log.tier.settings.decides(path) if self._only is None else self._only == "log"

    def stores(self) -> Sequence[Node]:
        return self._view("registers"), self._view("log")

    @property
    def log_name(self) -> str:
        return self.log.tier.settings.name

    async def archived_envelope(self, path: str) -> str:
        return "" if self.is_logged(path) else await super().archived_envelope(path)

    async def await_log_shipped(self) -> None:
        await self.log.await_shipped()

    async def check_free_space(self, path: str) -> None:
        if not self.is_logged(path):  # the log itself says when it is full
            await super().check_free_space(path)

    async def store(self, path: str, body: BodySource, inline_bytes_max: int = INLINE_BODY_BYTES_MAX) -> Stored:
        if not self.is_logged(path):
            return await super().store(path, body, inline_bytes_max)
        return await self.log.objects.store(body, inline_bytes_max)

    async def await_origin(self, path: str, head: Head, applied: Applied) -> None:
        if not self.is_logged(path):
            await super().await_origin(path, head, applied)

    async def restore(self, path: str) -> int:
        if not self.is_logged(path):
            return await super().restore(path)
        head = await self.head(path)
        if head is None or head.deleted:
            raise NeverWritten(f"{path!r} was never written, or is deleted")
        for part in head.parts:
            await self.log.objects.part(part)
        return head.size_bytes

    async def head(self, path: str) -> Head | None:
        if not self.is_logged(path):
            return await super().head(path)
        return await self.log.objects.head(path, await self._point())

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        if head.is_indexed or not self.is_logged(path):
            return super().body(path, head, start, end)
        return self.log.objects.body(head, start, end)

    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing:
        if not 1 <= limit <= LIST_LIMIT_MAX:
            raise InvalidArgument(f"limit is {limit}; use 1 to {LIST_LIMIT_MAX}")
        if self._only is not None or names_a_bucket(prefix):
            lister = self._list_log if self.is_logged(prefix) else partial(super().list, is_abridged=is_abridged)
            return await lister(prefix, limit, after, include_deleted, with_older)
        registers = await super().list(prefix, limit, after, include_deleted, with_older)
        logged = await self._list_log(prefix, limit, after, include_deleted, with_older)
        end = min((page.next_after for page in (registers, logged) if page.next_after is not None), default=None)
        items = [item for item in registers.items if not self.is_logged(item[0])] + logged.items
        items = sorted((item for item in items if end is None or item[0] <= end), key=lambda item: item[0])
        return Listing(items[:limit], items[limit - 1][0] if len(items) > limit else end)

    async def list_objects(self, prefix: str, limit: int, after: str | None) -> ObjectListing:
        if names_a_bucket(prefix) and not self.is_logged(prefix):
            return await super().list_objects(prefix, limit, after)
        return summarised(await self.list(prefix, limit, after, include_deleted=False))

    async def _list_log(
        self, prefix: str, limit: int, after: str | None, include_deleted: bool, with_older: bool
    ) -> Listing:
        items: list[tuple[str, Head]] = []
        size_bytes = 0
        async with aclosing(self.log.objects.heads(prefix, after, await self._point(), limit + 1)) as heads:
            async for path, head in heads:
                if self.is_logged(path) and (include_deleted or not head.deleted or (with_older and head.version_ids)):
                    if len(items) == limit or size_bytes > PAGE_BYTES_MAX:
                        return Listing(items, items[-1][0])
                    items.append((path, replace(head, body=None)))
                    size_bytes += listed_bytes(items[-1][1])
        return Listing(items, None)

    async def _point(self) -> int:
        """The sequence number at which the current request reads."""
        tier, view = self.log.tier, VIEWPOINT.get() or Viewpoint()
        if view.at is not None:
            await tier.at_least(view.at)
            if view.at < (floor := tier.cold.manifest.floor):  # though the hot tier may still have it
                raise HistoryExpired(f"the history before {floor} has expired, so {view.at} cannot be read")
            seq = view.at
        elif view.only_reads and self.log.is_follower:
            seq = await tier.at_least(view.at_least, tier.settings.follower_lag_s)
        else:
            await tier.now()
            seq = await tier.at_least(view.at_least)
        view.seen = seq
        return seq

    async def _bring_back(self, path: str, change: Write) -> Write:
        return change if self.is_logged(path) else await super()._bring_back(path, change)

    async def _apply(self, path: str, change: Write) -> Written:
        if not self.is_logged(path):
            return await super()._apply(path, change)
        if self._tiering is not None and self._tiering.resolver.default is not None:
            await self._tiering.resolver.default.refuse_if_fenced()
        if path.startswith(BUCKETS_START):
            await self._record_log()
        if self.before_logged_removal is not None and change.operation in ("delete", "mark"):
            await self.before_logged_removal(path)
        seq, result = await self.log.objects.change(path, change)
        change = resolved(change, result.head)
        if result.is_forbidden:
            raise locks.refusal(path, change, result.lock)
        await self.flusher.after_write(path, result.head)
        if (view := VIEWPOINT.get()) is not None:
            view.seen = max(seq, view.seen or 0)
        return self._written(path, change, result, result.outcome, committed_replicas=1)

    async def _propose_flush(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        if not self.is_logged(path):
            return await super()._propose_flush(path, change, confirm)
        return (await self.log.objects.change(path, change, confirm))[1]

    async def _record_log(self) -> None:
        """Leave a register from which a node without this log learns that there is data which it cannot see."""
        registers, path = self.stores()[0], LOGS_START + self.log_name
        if (head := await registers.head(path)) is None or head.deleted:
            await registers.put(path, b"", condition=Condition("absent"), write_id=None, content_type="")
