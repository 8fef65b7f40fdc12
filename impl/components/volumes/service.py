"""Connects volumes to a node, whose registers store their data and whose membership shows which holders are alive."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from typing import Final, Protocol, TypeVar

import msgspec
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.environment import Clock, Random
from impl.base.errors import AmberioError, DiskFull
from impl.base.model import INLINE_BODY_BYTES_MAX, VOLUME_OBJECTS_START, Head, Stored, WholeBody, inline_limit_bytes
from impl.components.volumes.catalog import AwaitOrigin, VolumeCatalog, VolumeHolder, without_origin
from impl.components.volumes.collector import VolumeCollector
from impl.components.volumes.gateway import MAINTAIN_EVERY_S, Gateway
from impl.components.volumes.log.objects import Backing, TaggedValue
from impl.components.volumes.operations import Operations
from impl.components.volumes.settings import VolumeSettings
from impl.node.interface import ObjectNode
from impl.protocol.operations import NO_CONDITION, Condition
from impl.tracing.tracer import SharedTrace

RETRY_S: Final = 0.1
PAGE: Final = 1000

Result = TypeVar("Result")


class VolumeNode(ObjectNode, Protocol):
    """The interface that volumes need from their node: that of `ObjectNode`, and `prepare` (see `VolumeStore`)."""

    async def prepare(self, path: str) -> None: ...


class VolumeService(Job):
    """The block volume service of one node: its gateway, operations, background tasks and metrics.

    `fetch_missing` restores, by its path, an object that a site recovery has not brought back yet. For
    `await_origin` and `require_current_site`, see `VolumeCatalog`.
    """

    def __init__(
        self,
        node: VolumeNode,
        settings: VolumeSettings,
        clock: Clock,
        random: Random,
        fetch_missing: Callable[[str], Awaitable[None]],
        trace: SharedTrace | None = None,
        await_origin: AwaitOrigin = without_origin,
        require_current_site: AwaitOrigin = without_origin,
    ) -> None:
        self._node = node
        self.store = NodeStore(node, clock, random, settings.timeout_s, fetch_missing)
        self._backing = Backing(self.store, random, settings.cache_bytes, trace)
        catalog = VolumeCatalog(self._backing, clock, await_origin, require_current_site)
        self.gateway = Gateway(catalog, VolumeHolder(node.node_id, node.incarnation), self._is_alive)
        self.operations = Operations(self.gateway)
        self.collector = VolumeCollector(catalog)
        self.tasks = (
            BackgroundTask("volumes", self.gateway.maintain, every(clock, MAINTAIN_EVERY_S), waits_first=True),
            BackgroundTask("volume garbage", self._sweep, every(clock, settings.collect_every_s), waits_first=True),
        )

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metric families of volumes."""
        meters = self.gateway.meters.items()
        yield metrics.VOLUME_REQUEST_SECONDS.by(
            {(name, kind): times for name, meter in meters for kind, times in meter.times.items()}
        )
        yield metrics.VOLUME_BYTES.by(
            {(name, kind): meter.size_bytes[kind] for name, meter in meters for kind in ("read", "write")}
        )
        yield metrics.VOLUME_ERRORS.by({(name,): meter.errors.total() for name, meter in meters})
        yield metrics.VOLUME_THROTTLED_SECONDS.by({(name,): meter.throttled_s for name, meter in meters})
        yield metrics.VOLUMES_ATTACHED.of(self.gateway.attached)
        yield metrics.VOLUME_COLLECTED_BYTES.of(self.collector.collected_bytes)
        extents = self._backing.extents
        yield metrics.VOLUME_CACHE_BYTES.of(extents.size_bytes + self._backing.pages.size_bytes)
        yield metrics.VOLUME_CACHE_READS.by({("hit",): extents.hits, ("miss",): extents.misses})

    def _is_alive(self, holder: VolumeHolder) -> bool:
        return any(
            member.node_id == holder.node
            and member.status != "down"
            and (member.incarnation or 0) <= holder.incarnation
            for member in self._node.members()
        )

    async def _sweep(self) -> None:
        if self._node.by_preference([member.node_id for member in self._node.members()])[0] == self._node.node_id:
            await self.collector.collect()


class NodeStore:
    """A `VolumeStore` on the node's replicated registers, which stores each tag as an ETag.

    Transient errors are retried for up to `timeout_s` seconds, because hosts do not retry the errors of a disk.
    """

    def __init__(
        self,
        node: VolumeNode,
        clock: Clock,
        random: Random,
        timeout_s: float,
        fetch_missing: Callable[[str], Awaitable[None]],
    ) -> None:
        self._node = node
        self._clock = clock
        self._random = random
        self._timeout_s = timeout_s
        self._fetch_missing = fetch_missing
        """A function that restores, by its path, an object that a site recovery has not brought back yet."""

    async def get(self, path: str, known: TaggedValue | None = None) -> TaggedValue | None:
        return await self._patiently(partial(self._get, path, known))

    async def read(self, path: str, span: range) -> bytes | None:
        return await self._patiently(partial(self._read, path, span))

    async def put(self, path: str, value: TaggedValue, expected: int | None = None) -> bool:
        condition = NO_CONDITION
        if expected is not None:
            condition = Condition("etag_is", str(expected)) if expected else Condition("absent")
        return await self._patiently(partial(self._put, path, value, condition, self._random.token()))

    async def prepare(self, path: str) -> None:
        await self._node.prepare(path)

    async def delete(self, path: str) -> None:
        await self._patiently(partial(self._node.delete, path, condition=NO_CONDITION, write_id=None))

    async def tags(self, prefix: str) -> AsyncIterator[tuple[str, int]]:
        after: str | None = prefix
        while after is not None:
            page = await self._patiently(partial(self._node.list, prefix, PAGE, after, False))
            for path, head in page.items:
                yield path, int(head.etag or 0)
            after = page.next_after

    async def _get(self, path: str, known: TaggedValue | None) -> TaggedValue | None:
        if (head := await self._head(path)) is None or head.etag is None:
            return None
        tag = int(head.etag)
        if known is not None and known.tag == tag:
            return known
        return TaggedValue(tag, await self._body(path, head, range(head.size_bytes)))

    async def _read(self, path: str, span: range) -> bytes | None:
        head = await self._head(path)
        return None if head is None or head.etag is None else await self._body(path, head, span)

    async def _head(self, path: str) -> Head | None:
        head = await self._node.head(path)
        if head is None and path.startswith(VOLUME_OBJECTS_START):
            await self._fetch_missing(path)
            head = await self._node.head(path)
        return head

    async def _body(self, path: str, head: Head, span: range) -> bytes:
        if head.body is not None:
            return head.body[span.start : span.stop]
        stop = min(span.stop, head.size_bytes)
        return b"".join([piece async for piece in self._node.body(path, head, span.start, stop)])

    async def _put(self, path: str, value: TaggedValue, condition: Condition, write_id: str) -> bool:
        stored = Stored(value.body, (), len(value.body), str(value.tag))
        if len(value.body) > inline_limit_bytes(path):
            in_parts = await self._node.store(path, WholeBody(value.body), INLINE_BODY_BYTES_MAX)
            stored = msgspec.structs.replace(in_parts, etag=stored.etag)
        written = await self._node.write(path, stored, condition=condition, write_id=write_id, content_type="")
        return written.outcome != "refused"

    async def _patiently(self, attempt: Callable[[], Awaitable[Result]]) -> Result:
        end_s = self._clock.monotonic_s() + self._timeout_s
        while True:
            try:
                return await attempt()
            except AmberioError as error:
                may_pass = error.status == 503 or isinstance(error, DiskFull)
                if not may_pass or self._clock.monotonic_s() >= end_s:
                    raise
            await self._clock.sleep(RETRY_S)
