"""The shards on this node's disks. Spec: StoreShard, FindShards, VerifyShards, MarkShard and Delete.

A shard is deleted only if it still has a GC mark that was set before the reasons to delete it were gathered. Reporting
the shard to any task removes the mark, and no mark is set while such a response is being prepared. Marks are kept in
memory, and change only on the event loop.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from itertools import count
from typing import Final, NamedTuple

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.errors import ChecksumMismatch, DigestMismatch, DiskFailed, InternalError, InvalidArgument, NeverWritten
from impl.base.model import PartRef
from impl.bodies import codec, shard
from impl.node.context import NodeContext
from impl.node.erasure.calls import FoundShards, ShardListing, StripeQuery
from impl.protocol import stripe_events as events

UNREADABLE_MAX: Final = 100_000
REBUILD_FREE_SHARE: Final = 0.25
"""The fraction of each remaining disk that must be free for a failed disk's shards to be rebuilt there."""


class StripeTotals(Collector):
    """The Prometheus counters of erasure coding on one node.

    `shards` counts this node's shards by event, such as "stored". `stripes` counts stripes by this node's action, such
    as "repaired".
    """

    def __init__(self) -> None:
        self.shards = Counter(dict.fromkeys(("stored", "read", "scrubbed", "corrupt", "collected", "retired"), 0))
        self.stripes = Counter(
            dict.fromkeys(("written", "replicated", "read", "decoded", "hedged", "repaired", "converted"), 0)
        )
        self.stored_bytes = 0
        self.repair_read_bytes = 0
        self.repaired_bytes = 0
        self.damaged = 0

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of shards, stripes and their repair."""
        yield metrics.SHARDS.by({(what,): count for what, count in self.shards.items()})
        yield metrics.SHARDS_STORED_BYTES.of(self.stored_bytes)
        yield metrics.STRIPES.by({(what,): count for what, count in self.stripes.items()})
        yield metrics.STRIPES_DAMAGED.of(self.damaged)
        yield metrics.REPAIR_READ_BYTES.of(self.repair_read_bytes)
        yield metrics.REPAIR_WRITTEN_BYTES.of(self.repaired_bytes)


Key = tuple[int, str]
"""A shard's slot and name."""


class GcMark(NamedTuple):
    """A task's intent to delete a shard file. The mark is removed if another task relies on the shard.

    `event` is the id of the MarkShard event, and `since_s` is the monotonic time at which the mark was set.
    """

    key: Key
    task: events.Task
    event: str
    since_s: float


def causes(*ids: str) -> tuple[str, ...]:
    """Return the distinct, non-empty ids, for the `cause` of a trace event. Ids are empty without tracing."""
    return tuple(dict.fromkeys(each for each in ids if each))


class ShardHolder:
    """Stores, reads, reports and deletes the erasure-coded shards on this node's disks.

    The methods raise DiskFailed if the disk that may have a shard is out of service.
    """

    def __init__(self, context: NodeContext, totals: StripeTotals) -> None:
        self._advanced = context.settings.advanced
        self._topology = context.topology
        self._files = context.shards
        self._health = context.store.disks
        self._directories = context.directories
        self._spread = context.shard_files
        self._epochs = context.epochs
        self._totals = totals
        self._tracer = context.tracer
        self._clock = context.clock
        self._numbers = count(1)
        self._relied_on: Counter[Key] = Counter()
        self._deleting: dict[Key, asyncio.Task[bool]] = {}
        self._unreadable: set[Key] = set()
        self.marks: dict[Key, GcMark] = {}
        self.damaged: dict[tuple[int, PartRef], None] = {}
        """The stripes, with their slots, that the repairer should check soon."""

    def on_damage(self, slot: int, stripe: PartRef) -> None:
        """Queue a stripe for repair, because one of its shards may be missing.

        If `advanced.hints_max` stripes are already queued, the stripe is left to the repairer's regular passes.
        """
        if len(self.damaged) < self._advanced.hints_max:
            self.damaged[slot, stripe] = None

    @property
    def in_use(self) -> int:
        """The number of shards that are being stored, looked up or deleted."""
        return len(self._relied_on) + len(self._deleting)

    def new_task(self) -> events.Task:
        """Return a new task id, (node, incarnation, number), which identifies one attempt in the whole cluster."""
        return self._topology.node_id, self._topology.identity.incarnation, next(self._numbers)

    def trace_view(self, slot: int, stripe: PartRef, task: events.Task) -> None:
        """Record in the trace what this node's membership epoch says about a stripe's slot (spec: LocateStripe)."""
        if self._tracer.is_complete:
            now = self._epochs.current
            replicas, active = now.groups[slot].nodes, len(now.nodes("active"))
            self._tracer.emit(
                events.LocateStripe(
                    stripe=traced(slot, stripe), task=task, epoch=now.epoch, replicas=replicas, active=active
                )
            )

    async def put(self, slot: int, name: str, chunks: Sequence[bytes], task: events.Task, *, verified: bool) -> str:
        """Store and fsync the file of a shard, and return the id of the StoreShard event, or "" without tracing.

        If `verified` is true, the caller vouches for the content, which is not checked again.

        Raises:
            DigestMismatch: `name` is not the name of a shard, or the content does not match it.
            DiskFull: There is no space for the shard.
        """
        if (found := shard.named(name)) is None:
            raise DigestMismatch(f"{name[:200]!r} is not the name of a shard")
        async with self._relying(slot, [name]):
            if not await self._files.put(slot, name, chunks, verified=verified):
                self._totals.shards["stored"] += 1
                self._totals.stored_bytes += sum(map(len, chunks))
            self._unreadable.discard((slot, name))
            return self._tracer.emit(events.StoreShard(stripe=traced(slot, found[0]), task=task, index=found[1]))

    async def get(self, slot: int, name: str, span: range) -> shard.Piece:
        """Read and verify the bytes of a shard's content at the offsets in `span`.

        Raises NeverWritten if the shard is missing, corrupt or unreadable. In the last two cases, its stripe is also
        queued for repair.
        """
        with self._reading(slot, name) as stripe:
            if not 0 <= span.start <= span.stop <= codec.shard_bytes(shard.code_of(stripe), stripe.size_bytes):
                raise InvalidArgument(f"the shard {name} does not have the bytes from {span.start} to {span.stop}")
            return await self._files.get_piece(slot, name, span)

    def is_corrupt(self, slot: int, name: str) -> None:
        """Record that a shard is corrupt or unreadable, and queue its stripe for repair.

        The shard is no longer reported as present. An unreadable file stays on the disk until it is replaced, because
        the error may be transient.
        """
        self._totals.shards["corrupt"] += 1
        if len(self._unreadable) < UNREADABLE_MAX:
            self._unreadable.add((slot, name))
        if found := shard.named(name):
            self.on_damage(slot, found[0])

    async def find(self, asks: Sequence[StripeQuery], *, verifies: bool) -> list[FoundShards]:
        """Return, for each query, the shards of its stripe that are here and would survive a power cut.

        There must be at least one query, and all must have the same slot. If the queries have a task, the shards lose
        their GC marks. If `verifies` is true, only shards that match their digests are reported.
        """
        slot = asks[0].slot
        self._check_disk(slot)
        if len(asks) > self._advanced.shard_lookups_max:
            asked = await asyncio.to_thread(_among, asks, await self._files.names([slot]))
        else:
            asked = [_all_names(ask) for ask in asks]
        names = [name for each in asked for name in each]
        async with self._relying(slot, names if asks[0].task else ()):
            here = set(names).difference(await self._files.missing(slot, names))
            if verifies:
                here = {name for name in sorted(here) if await self._is_good(slot, name)}
            here = {name for name in here if (slot, name) not in self._unreadable}
            found = [tuple(at for name, at in each.items() if name in here) for each in asked]
            return [FoundShards(at, self._trace_found(ask, at, verifies)) for ask, at in zip(asks, found, strict=True)]

    async def listed(self, slots: Sequence[int]) -> ShardListing:
        """List all shard files of these slots, including unreadable ones and leftovers of interrupted writes."""
        if self._spread.is_spread:
            return ShardListing(await self._files.names(slots), list(slots) if self._awaits_disk() else [])
        failed = [slot for slot in slots if not self._health.is_serving(slot)]
        return ShardListing(await self._files.names([slot for slot in slots if slot not in failed]), failed)

    async def readable(self, slots: Sequence[int]) -> ShardListing:
        """List the shard files of these slots, except those known to be unreadable, which repair must rebuild."""
        listed = await self.listed(slots)
        return ShardListing([key for key in listed.names if key not in self._unreadable], listed.failed)

    async def disks_of(self, slot: int, stripe: PartRef) -> dict[int, int]:
        """Return a mapping from the index of each local shard of a stripe to the number of its disk."""
        self._check_disk(slot)
        try:
            return await asyncio.to_thread(self._spread.disks_of, slot, stripe)
        except OSError as error:
            raise InternalError(f"the disk failed on the shards of slot {slot}: {error.strerror}") from error

    def mark(self, key: Key) -> GcMark | None:
        """Mark a shard file for deletion by a new task, and return the mark (spec: MarkShard).

        Return None if the shard is being stored, reported to a task, or deleted.
        """
        if key in self._relied_on or key in self._deleting:
            return None
        task, event = self.new_task(), ""
        if found := shard.named(key[1]):
            self.trace_view(key[0], found[0], task)
            event = self._tracer.emit(events.MarkShard(stripe=traced(key[0], found[0]), task=task, index=found[1]))
        self.marks[key] = GcMark(key, task, event, self._clock.monotonic_s())
        return self.marks[key]

    def unmark(self, mark: GcMark) -> None:
        """Cancel the planned deletion of a shard, unless the mark has already been removed or replaced."""
        if self.marks.get(mark.key) is mark:
            del self.marks[mark.key]

    async def delete(self, mark: GcMark, event: events.StripeEvent | None) -> bool:
        """Delete a shard file if it still has this mark, and return whether the file was deleted.

        `event`, if given, is flushed to the trace before the deletion.
        """
        self._check_disk(mark.key[0])
        if self.marks.get(mark.key) is not mark:
            return False
        self.unmark(mark)
        if event is not None:
            self._tracer.emit(event)
            self._tracer.flush()
        deleting = self._deleting[mark.key] = asyncio.get_running_loop().create_task(self._files.delete(*mark.key))
        deleting.add_done_callback(lambda _: self._deleting.pop(mark.key))
        return await asyncio.shield(deleting)

    @asynccontextmanager
    async def _relying(self, slot: int, names: Collection[str]) -> AsyncIterator[None]:
        """Return a context in which these shards have no GC marks, and none of them is being deleted."""
        self._check_disk(slot)
        keys = Counter((slot, name) for name in names)
        self._relied_on += keys
        try:
            for key in keys:
                self.marks.pop(key, None)
            if deleting := [self._deleting[key] for key in keys if key in self._deleting]:
                await asyncio.wait(deleting)
            yield
        finally:
            self._relied_on -= keys

    @contextmanager
    def _reading(self, slot: int, name: str) -> Iterator[PartRef]:
        """Return a context for one read of a shard, which yields its stripe, and raises as `get` does."""
        self._check_disk(slot)
        if (found := shard.named(name)) is None:
            raise NeverWritten(f"{name[:200]!r} is not the name of a shard")
        try:
            yield found[0]
        except (ChecksumMismatch, InternalError) as error:
            self.is_corrupt(slot, name)
            raise NeverWritten(f"the shard {found[1]} cannot be read here: {error}") from error
        except NeverWritten:
            if self._spread.is_spread and not self._directories.is_whole:
                raise DiskFailed(
                    f"the shard {found[1]} is on no disk that {self._topology.node_id} has in service"
                ) from None
            raise
        self._unreadable.discard((slot, name))
        self._totals.shards["read"] += 1

    async def _is_good(self, slot: int, name: str) -> bool:
        try:
            with self._reading(slot, name):
                await self._files.get(slot, name)
        except NeverWritten:
            return False
        return True

    def _trace_found(self, ask: StripeQuery, indexes: tuple[int, ...], is_verified: bool) -> str:
        if ask.task is None or not indexes or not self._tracer.is_complete:
            return ""
        if is_verified:
            self.trace_view(ask.slot, ask.stripe, ask.task)
        kind = events.VerifyShards if is_verified else events.FindShards
        stripe = traced(ask.slot, ask.stripe)
        return self._tracer.emit(kind(stripe=stripe, task=ask.task, cause=causes(ask.cause), indexes=indexes))

    def _awaits_disk(self) -> bool:
        """Return whether a failed disk's shards should await its replacement, and not be rebuilt on other disks."""
        reserves = [directory.reserve for directory in self._directories.serving.values()]
        is_crowded = any(each.free_bytes < REBUILD_FREE_SHARE * each.total_bytes for each in reserves)
        is_leaving = self._topology.node_id not in self._epochs.current.nodes("active")
        return not self._directories.is_whole and (is_crowded or is_leaving)

    def _check_disk(self, slot: int) -> None:
        if not 0 <= slot < len(self._topology.groups) or not (self._spread.is_spread or self._health.is_serving(slot)):
            raise DiskFailed(f"{self._topology.node_id} has no disk in service for slot {slot}")


def _all_names(ask: StripeQuery) -> dict[str, int]:
    """Return the index of each queried shard by file name, omitting malformed names that a peer may have sent."""
    indexes = ask.indexes or range(shard.code_of(ask.stripe).width)
    return {name: at for at in indexes if shard.NAME.fullmatch(name := shard.name_of(ask.stripe, at))}


def _among(asks: Sequence[StripeQuery], files: Sequence[Key]) -> list[dict[str, int]]:
    """Return, for each query, the indexes by file name of the queried shards that are among `files`."""
    here: dict[PartRef, dict[str, int]] = defaultdict(dict)
    for _, name in files:
        if found := shard.named(name):
            here[found[0]][name] = found[1]
    return [{name: at for name, at in here[ask.stripe].items() if at in (ask.indexes or (at,))} for ask in asks]


def traced(slot: int, stripe: PartRef) -> str:
    """Return the name by which trace events identify a stripe: `<slot>/<stripe name>`."""
    return f"{slot}/{shard.stripe_name(stripe)}"


def shape(stripe: PartRef) -> events.Shape:
    """Return the numbers of data shards, local parities and global parities of a stripe, for trace events."""
    code = shard.code_of(stripe)
    return events.Shape(code.k, code.local, code.m)
