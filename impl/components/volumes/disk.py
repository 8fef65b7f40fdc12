"""An open volume or snapshot: what NBD, iSCSI and NVMe serve. Spec: Begin, BeginRead and Respond of Volume.tla.

Reads return only what is in the journal: a read of unflushed sectors flushes them first. So whatever was read survives
a crash. Hosts cache what they have just written, which makes such reads rare.
"""

import asyncio
import contextlib
import hashlib
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final, TypeVar

from impl.base import metrics
from impl.base.concurrency import CONCURRENCY, each
from impl.base.environment import Clock
from impl.base.errors import AmberioError, ChecksumMismatch, InvalidArgument, RangeNotSatisfiable
from impl.components.volumes.catalog import Qos, Snapshot, Volume, VolumeCatalog
from impl.components.volumes.errors import VolumeDenied, VolumeLost
from impl.components.volumes.log.journal import SECTOR_BYTES, Journal, sampled
from impl.components.volumes.log.objects import MIB, Ref
from impl.components.volumes.log.runs import BlockRun, Range, joined
from impl.components.volumes.log.writer import VolumeWriter

RECHECK_S: Final = 0.25
"""The interval at which a throttled request checks whether the volume's limits have changed."""
EPSILON_S: Final = 1e-6


class VolumeMeter:
    """The request statistics and the rate limiter of one volume at one node.

    The limiter has two token buckets, one for requests and one for bytes.
    """

    def __init__(self, clock: Clock, volume_id: str) -> None:
        self.volume_id = volume_id
        self.times = defaultdict[str, metrics.Distribution](metrics.VOLUME_REQUEST_SECONDS.series)
        self.size_bytes = Counter[str]()
        self.errors = Counter[str]()
        self.throttled_s = 0.0
        self._clock = clock
        self._queue = asyncio.Lock()
        self._taken = [0.0, 0.0]
        self._refilled_s = clock.monotonic_s()

    async def throttle(self, size_bytes: int, limits: Callable[[], Awaitable[Qos]]) -> None:
        """Wait until the volume's rate limits allow a request of `size_bytes`. Requests pass in order of arrival.

        `limits` returns the current limits, and is called again during the wait. A request that is larger than a burst
        is not refused, but waits longer.
        """
        async with self._queue:
            self._refill(qos := await limits())
            self._taken = [self._taken[0] + 1, self._taken[1] + size_bytes]
            while (wait_s := min(self._refill(qos), RECHECK_S)) > EPSILON_S:
                await self._clock.sleep(wait_s)
                self.throttled_s += wait_s
                qos = await limits()

    def _refill(self, qos: Qos) -> float:
        """Refill the tokens for the elapsed time. Returns how long it takes until no bucket is overdrawn."""
        now_s = self._clock.monotonic_s()
        passed_s, self._refilled_s = now_s - self._refilled_s, now_s
        wait_s = 0.0
        for index, rate in enumerate((qos.iops, qos.bytes_per_s)):
            self._taken[index] = max(self._taken[index] - rate * passed_s, 0.0) if rate else 0.0
            if rate:
                wait_s = max(wait_s, self._taken[index] / rate - qos.burst_s)
        return wait_s


READ_AHEAD_BYTES: Final = 4 * MIB
STATUS_BYTES_MAX: Final = 128 * MIB
"""The longest range that callers should pass to `VolumeDevice.allocated` or `VolumeDevice.changed`."""

Result = TypeVar("Result")


@dataclass(frozen=True)
class Export:
    """A volume or snapshot that a client has asked for by a name such as `data` or `data@monday`.

    `client` is the client's identity, such as "chap:web1", or None for an administrator.
    """

    volume: Volume
    client: str | None
    is_read_only: bool
    snapshot: Snapshot | None = None

    @property
    def size_bytes(self) -> int:
        return (self.snapshot or self.volume).size_bytes

    @property
    def uid(self) -> bytes:
        """The 16-byte id by which hosts recognise the device at any node.

        A writable export has the volume's id. A read-only export has a different id, derived from volume and snapshot.
        """
        if not self.is_read_only:
            return bytes.fromhex(self.volume.id)
        view = self.snapshot and (self.snapshot.name, self.snapshot.created_ms)
        return hashlib.sha256(f"{self.volume.id} {view}".encode()).digest()[:16]


def admits(volume: Volume, client: str | None) -> bool:
    """Return whether a client may use a volume. An empty host list admits all, and None is an administrator."""
    return client is None or not volume.hosts or client in volume.hosts


def check_range(span: Range, name: str, size_bytes: int) -> None:
    """Check that the byte range `span` consists of whole sectors within the volume `name` of size `size_bytes`.

    Raises InvalidArgument if the range is not aligned, and RangeNotSatisfiable if it is outside the volume.
    """
    if span[0] % SECTOR_BYTES or span[1] % SECTOR_BYTES:
        raise InvalidArgument(f"the range is {span}; use multiples of {SECTOR_BYTES} bytes")
    if not 0 <= span[0] <= span[1] <= size_bytes:
        raise RangeNotSatisfiable(f"the range is {span}, but {name} has {size_bytes} bytes")


class VolumeDevice:
    """A volume or snapshot that one client has opened, with the operations that the block protocols need.

    The device is read-only unless `source` is a `VolumeWriter`. Ranges are [start, end) in bytes, and must consist of
    whole 512-byte sectors. A *durable* write is in the journal, and also at the origin if that is write-through.
    Besides the errors of the cluster, any request may raise the following.

    Raises:
        InvalidArgument: The range is not aligned to sectors.
        RangeNotSatisfiable: The range is outside the volume.
        VolumeDenied: The client is no longer allowed, or writes to a read-only device.
        VolumeLost: The volume must be opened again, for example because it was detached.
    """

    def __init__(
        self, catalog: VolumeCatalog, export: Export, source: VolumeWriter | Journal, meter: VolumeMeter
    ) -> None:
        self.volume = export.volume
        self.is_read_only = export.is_read_only
        self.uid = export.uid
        self.client = export.client
        self.catalog = catalog
        self._export = export
        self._writer = source if isinstance(source, VolumeWriter) else None
        self._journal = source.journal if isinstance(source, VolumeWriter) else source
        self._tree = self._journal.tree
        self._meter = meter
        self._following = asyncio.Lock()
        self._read_until = self._ahead_until = -1
        self._reading_ahead: asyncio.Task[None] | None = None

    @property
    def size_bytes(self) -> int:
        """The size of the volume or snapshot, as of the device's last request or `refresh`."""
        return (self._export.snapshot or self.volume).size_bytes

    @property
    def writer(self) -> VolumeWriter:
        """The volume's writer. Raises VolumeDenied if this disk is read-only."""
        if self._writer is None:
            raise VolumeDenied(f"this export of {self.volume.name} is read-only; write to a clone")
        return self._writer

    async def refresh(self) -> Volume:
        """Read and return the volume's current catalog entry, and check that this device may still be used.

        Raises:
            VolumeLost: The volume was deleted, rolled back or detached from this node, or its writer has failed.
            VolumeDenied: The client is no longer among the volume's hosts.
        """
        volume = (await self.catalog.read_for(self.client)).get(self.volume.name)
        if volume is None or volume.id != self.volume.id:
            raise VolumeLost(f"{self.volume.name} was deleted")
        if self._export.snapshot is None and volume.home != self.volume.home:
            raise VolumeLost(f"{volume.name} was rolled back; connect again")
        if self._writer is not None:
            if volume.epoch != self._writer.epoch:
                self._writer.fail(f"{volume.name} was detached from this node")
            self._writer.require_alive()
        if not admits(volume, self._export.client):
            raise VolumeDenied(f"{self._export.client} is no longer among the hosts of {volume.name}")
        self.volume = volume
        return volume

    async def read(self, start: int, end: int) -> bytes:
        """Return the bytes [start, end) as of one instant. Unwritten ranges read as zeros.

        A writable device first flushes pending writes to the range, so whatever was read survives a crash.
        """
        request = self._trace_begin("Begin", values=sampled(self._journal.trace, start, end))
        async with self._request("read", (start, end), end - start):
            self._read_ahead(start, end)
            seq, content = await self._query(self._tree.read, start, end)
        self._trace_response(request, seq, start, content)
        return content

    async def write(self, start: int, content: bytes, is_durable: bool = False) -> None:
        """Write `content` atomically at the byte offset `start`.

        If `is_durable` is true (FUA), or the volume is write-through, return only once the write is durable. Otherwise
        a crash may lose the write until `flush` is called.
        """
        await self._change("write", BlockRun(start, start + len(content), content), is_durable)

    async def discard(self, start: int, end: int, is_durable: bool = False) -> None:
        """Free the bytes [start, end), which then read as zeros.

        The method waits for durability as `write` does.
        """
        await self._change("discard", BlockRun(start, end), is_durable)

    async def write_all(self, runs: Iterable[BlockRun]) -> None:
        """Write runs in order, discarding those without content, and return once all of them are durable.

        The runs share one flush, even if the volume is write-through.
        """
        for run in runs:
            async with self._request("write" if run.content else "discard", (run.start, run.end), len(run.content)):
                await self._buffer(run)
        await self.flush()

    async def modify(self, start: int, end: int, edit: Callable[[bytes], bytes]) -> None:
        """Replace the bytes [start, end) by `edit(old bytes)`, atomically and durably.

        No other write can come between the read and the write. If `edit` raises an exception, nothing is written.
        """
        async with self._request("write", (start, end), end - start):
            async with self.writer.turn:
                _, content = await self._query(self._tree.read, start, end)
                await self.writer.write(BlockRun(start, end, edit(content)))
            with self._trace_durability(start, end, is_promised=True):
                await self.writer.flush(start, end)
            await self.catalog.await_origin()

    async def flush(self) -> None:
        """Wait until every write that was acknowledged before this call, on any connection, is durable.

        On a read-only device, this method does nothing.
        """
        if self._writer is not None:
            request = self._trace_begin("BeginFlush")
            async with self._request("flush", (0, 0)):
                await self._writer.flush()
                await self.catalog.await_origin()
            self._trace_response(request, self._journal.seq)

    async def allocated(self, start: int, end: int) -> list[Range]:
        """Return the byte ranges within [start, end) that take space, in ascending order. The rest reads as zeros."""
        async with self._request("status", (start, end)):
            _, runs = await self._query(self._tree.runs, start, end)
        return joined((run.start, run.end) for run in runs)

    async def changed(self, other: Snapshot, start: int, end: int) -> list[Range]:
        """Return the byte ranges within [start, end) that were written or discarded between two snapshots.

        The device must be a snapshot, which is compared with `other`.
        """
        assert self._export.snapshot is not None
        async with self._request("status", (start, end)):
            return joined([found async for found in self._tree.differences(other.root, self._journal.root, start, end)])

    async def prefetch(self, start: int, end: int) -> None:
        """Bring the beginning of a range into the read cache."""
        async with self._request("prefetch", (start, end)):
            await self._prefetch(start, min(end, start + READ_AHEAD_BYTES))

    @contextlib.asynccontextmanager
    async def _request(self, operation: str, span: Range, size_bytes: int = 0) -> AsyncIterator[None]:
        """Check a request's access and range, apply the rate limits, and record the request in the statistics."""
        meter, began_s = self._meter, self.catalog.clock.monotonic_s()
        try:
            qos = await self._limits()
            check_range(span, self.volume.name, self.size_bytes)
            if (qos.iops or qos.bytes_per_s) and operation != "flush":
                await meter.throttle(size_bytes, self._limits)
            yield
        except AmberioError:
            meter.errors[operation] += 1
            raise
        meter.size_bytes[operation] += size_bytes
        meter.times[operation].add(self.catalog.clock.monotonic_s() - began_s)

    async def _limits(self) -> Qos:
        return (await self.refresh()).qos

    async def _change(self, operation: str, run: BlockRun, is_durable: bool) -> None:
        async with self._request(operation, (run.start, run.end), len(run.content)):
            await self._buffer(run)
            with self._trace_durability(run.start, run.end, is_durable or self.volume.write_through):
                if is_durable or self.volume.write_through:
                    await self.writer.flush(run.start, run.end)
                    await self.catalog.await_origin()

    async def _buffer(self, run: BlockRun) -> None:
        async with self.writer.turn:
            if run.size_bytes:
                await self.writer.write(run)

    async def _query(
        self, at: Callable[[Ref, int, int, list[BlockRun]], Awaitable[Result]], start: int, end: int
    ) -> tuple[int, Result]:
        """Call the `ExtentMap` method `at` on the current image. Return the image's record number and the result."""
        journal = self._journal
        await self._sync_range(start, end)
        while True:
            seq, base = journal.seq, journal.base
            try:
                return seq, await at(journal.root, start, end, journal.tail.within(start, end))
            except ChecksumMismatch:
                await self.refresh()
                await self._sync_range(start, end)
                if journal.base == base:  # otherwise, a newer checkpoint may have made the object garbage
                    raise

    async def _sync_range(self, start: int, end: int) -> None:
        if self._writer is not None:
            await self._writer.flush(start, end)
        elif self._export.snapshot is None:
            async with self._following:
                await self._journal.catch_up()

    def _read_ahead(self, start: int, end: int) -> None:
        is_sequential, self._read_until = start == self._read_until, end
        is_ahead = READ_AHEAD_BYTES // 2 < self._ahead_until - end <= READ_AHEAD_BYTES
        if is_sequential and not is_ahead and (self._reading_ahead is None or self._reading_ahead.done()):
            self._ahead_until = end + READ_AHEAD_BYTES
            self._reading_ahead = asyncio.create_task(self._prefetch(end, min(self._ahead_until, self.size_bytes)))

    async def _prefetch(self, start: int, end: int) -> None:
        with contextlib.suppress(AmberioError):  # a read that needs these bytes will report it
            runs = await self._tree.runs(self._journal.root, start, end, self._journal.tail.within(start, end))
            extents = list(dict.fromkeys(run.extent for run in runs if run.extent))
            await each(self._tree.objects.extent, extents[:CONCURRENCY])

    def _trace_begin(self, event: str, **fields: object) -> str:
        trace = self._journal.trace
        if not trace.is_on or self._export.snapshot is not None:
            return ""
        request = self.catalog.backing.new_id()
        if self._writer is None:
            trace.emit("BeginRead", request=request)
        else:
            trace.emit(event, request=request, epoch=self._writer.epoch, **fields)
        return request

    @contextlib.contextmanager
    def _trace_durability(self, start: int, end: int, is_promised: bool) -> Iterator[None]:
        """If `is_promised` is true, trace that the bytes just written must be durable when the context ends."""
        trace, writer = self._journal.trace, self.writer
        if not (trace.is_on and is_promised and start < end):
            yield
            return
        request = f"{writer.epoch}.{writer.changed_bytes}"
        trace.emit("Begin", request=request, epoch=writer.epoch, values=sampled(trace, start, end))
        yield
        trace.emit("RespondDurable", request=request, number=self._journal.seq)

    def _trace_response(self, request: str, seq: int, start: int = 0, content: bytes = b"") -> None:
        if request:
            values = sampled(self._journal.trace, start, start + len(content), content)
            self._journal.trace.emit("Respond", request=request, number=seq, values=values)
