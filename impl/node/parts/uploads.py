"""Stores bodies too large for a head: cut into parts, each durable on a write quorum before any head refers to it.

Where the configuration says so, a part is stored as a stripe of shards instead (impl/node/erasure).

Memory is bounded, whatever the size and number of objects. An upload holds the part that is being filled and up to
PARTS_IN_FLIGHT_MAX more, a download the part that is being sent and the next one. All together have a limit, which they
share fairly (`impl/base/budget.py`). A download sends pieces that are objects of their own, never views of a part: a
slow client would keep all of that in memory.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Final, Protocol

from impl.base.budget import TIMEOUT_S, Budget
from impl.base.errors import (
    AmberioError,
    BodyCutShort,
    ChecksumMismatch,
    NeverWritten,
    NoQuorum,
    NotAtOrigin,
    OriginCorrupted,
    OriginError,
    ReplacedMeanwhile,
    TooLarge,
)
from impl.base.model import INLINE_BODY_BYTES_MAX, Code, Head, PartRef, ReplicaSet, Stored
from impl.node.context import NodeContext
from impl.node.interface import BodySource, HashedSource, Source, inline
from impl.node.limits import USUAL_MEMORY, MemoryLimits
from impl.node.parts.replication import PartReplicator
from impl.node.parts.splitter import PartSplitter
from impl.storage.parts import sha256

HEDGE_S: Final = 1.0
"""How long to wait for a part from one replica before the next one is asked, too."""

Fetched = bytes | dict[range, bytes]
"""Some bytes of a part: together, or as the pieces in which they will be sent."""
MID_STREAM_WAIT_S: Final = 60.0
"""How long a download that has begun may wait for memory: it is too late for a 503, it can only be cut off."""


class StripeAccess(Protocol):
    """See impl/node/erasure/stripes.py."""

    def code_of(self, path: str, slot: int) -> Code | None: ...
    async def try_to_store(self, slot: int, stripe: PartRef, chunks: Sequence[bytes]) -> bool: ...
    async def store(self, slot: int, stripe: PartRef, chunks: Sequence[bytes], *, whole: bool = False) -> None: ...
    async def read(self, slot: int, stripe: PartRef, span: range, source: Source | None = None) -> bytes: ...


async def unless_replaced(
    path: str,
    head: Head,
    body: AsyncGenerator[bytes | memoryview, None],
    read_head: Callable[[str], Awaitable[Head | None]],
) -> AsyncGenerator[bytes | memoryview, None]:
    """Yield the body. If a part is missing only because the object was replaced meanwhile, raise ReplacedMeanwhile.

    That includes a write that keeps the body as an older version: an evicted part then moves from the origin to the
    disks, and the read may have missed it in both places. It also includes a change of the body's code.
    """
    async with contextlib.aclosing(body):
        try:
            async for piece in body:
                yield piece
        except ChecksumMismatch:
            now = await read_head(path)
            if now is not None and now.generation == head.generation and not _is_recoded(head, now):
                raise
            raise ReplacedMeanwhile(f"{path!r} was replaced while its body was read; try again") from None


class Uploads:
    """Splits bodies into parts, and reads them back."""

    def __init__(
        self, context: NodeContext, stripes: StripeAccess, *, object_bytes_max: int, memory: MemoryLimits = USUAL_MEMORY
    ) -> None:
        self._advanced = context.settings.advanced
        self._node_id = context.topology.node_id
        self._parts = context.parts
        self._peers = context.peers
        self._timing = context.timing
        self._object_bytes_max = object_bytes_max
        self._prefer = context.liveness.by_preference
        self._groups = context.topology.groups  # they change in place: a slot may move while a body is in transit
        self._stripes = stripes
        self._replicator = PartReplicator(self._put_at, context.timing.part_s, context.settings.advanced)
        self._write_budget = Budget(memory.uploads_bytes_max, "bytes for uploads")
        self.read_budget = Budget(memory.downloads_bytes_max, "bytes for downloads")

    def in_use(self) -> dict[str, int]:
        """The resources that uploads and downloads share."""
        return {
            "upload_bytes": self._write_budget.held_bytes,
            "download_bytes": self.read_budget.held_bytes,
            "bytes_to_replicas": self._replicator.in_flight_bytes,
        }

    async def store(
        self,
        source: BodySource,
        slot: int,
        group: ReplicaSet,
        inline_bytes_max: int = INLINE_BODY_BYTES_MAX,
        path: str = "",
    ) -> Stored:
        """Read the body to its end and make it durable; with a `path`, in the code that is configured for that.

        A body above `inline_bytes_max` (at most INLINE_BODY_BYTES_MAX) is stored in parts, a smaller one in the head.
        Raises NoQuorum, DiskFull, TooLarge, BodyCutShort, Overloaded.
        """

        async def put(digest: str, chunks: Sequence[bytes], size_bytes: int) -> Code | None:
            code = self._stripes.code_of(path, slot) if path else None
            if code is not None and await self._stripes.try_to_store(slot, PartRef(digest, size_bytes, code), chunks):
                return code
            stored_on = None
            while stored_on != (now := self._groups[slot]):
                await self._replicator.put(slot, now, digest, chunks, size_bytes)
                stored_on = now
            return None

        splitter = PartSplitter(self._write_budget, self._timing.request_s, put, inline_bytes_max, self._advanced)
        try:
            while chunk := await source.read():
                if splitter.size_bytes + len(chunk) > self._object_bytes_max:
                    raise TooLarge(f"the body is over {self._object_bytes_max} bytes; raise limits.object_bytes_max")
                await splitter.add(chunk, is_last=splitter.size_bytes + len(chunk) == source.size_bytes)
            size_bytes = splitter.size_bytes
            if source.size_bytes is not None and source.size_bytes != size_bytes:
                raise BodyCutShort(
                    f"the body ended after {size_bytes} of {source.size_bytes} bytes; nothing was written"
                )
            whole = splitter.whole
            digest = source.sha256 if isinstance(source, HashedSource) and source.size_bytes is not None else ""
            return await splitter.finish(digest) if whole is None else inline(whole)
        finally:
            splitter.close()

    async def _put_at(self, node: str, slot: int, digest: str, chunks: Sequence[bytes]) -> None:
        if node == self._node_id:
            await self._parts.put(slot, digest, chunks, verified=True)
        else:
            await self._peers.put_part(node, slot, digest, chunks, self._timing.part_s)

    async def _put_for_upload(self, node: str, slot: int, digest: str, chunks: Sequence[bytes]) -> None:
        if node != self._node_id:
            await self._peers.put_part(node, slot, digest, chunks, self._timing.part_s, is_of_upload=True)
            return
        self._parts.mark_uploaded(digest)
        await self._put_at(node, slot, digest, chunks)

    async def read(
        self, slot: int, group: ReplicaSet, head: Head, start: int, end: int, source: Source | None = None
    ) -> AsyncGenerator[bytes | memoryview, None]:
        """The bytes [start, end) of a body in parts; each part is verified, and the next one read ahead.

        Hot pieces come from memory, and take none of `read_budget`. From the first other piece, the rest of its part is
        read. A part that no replica has any more comes from `source`, and is stored here again. Raises Overloaded if
        there is no memory for a part: soon for the first piece, later only after MID_STREAM_WAIT_S, when the client
        would have given up.
        """
        wanted = overlapping(head.parts, start, end)
        wait_s, piece_bytes = self._timing.request_s, self._advanced.piece_bytes
        current: LentPart | None = None
        ahead: LentPart | None = None

        def is_verified_here(ref: PartRef) -> bool:
            return ref.code is None and self._node_id in group.nodes and (slot, ref.digest) in self._parts.verified

        def lend(ref: PartRef, spans: list[range]) -> LentPart:
            first, last = spans[0].start, spans[-1].stop
            if ref.code is not None:  # to decode any of it takes as many bytes as the whole has
                some = partial(self._stripes.read, slot, ref, range(first, last), source)
                return LentPart(self.read_budget, range(first, last), some, ref.size_bytes)
            whole = partial(self._part, slot, group, ref, source)
            if not is_verified_here(ref):
                return LentPart(self.read_budget, range(ref.size_bytes), whole)

            async def pieces() -> Fetched:
                return await self._parts.get_pieces(slot, ref.digest, spans) or (await whole())[first:last]

            return LentPart(self.read_budget, range(first, last), pieces)

        try:
            for index, (ref, within) in enumerate(wanted):
                current, ahead = ahead, None
                spans = split(within, piece_bytes)
                for span in spans:
                    may_be_hot = current is None and is_verified_here(ref)
                    piece = self._parts.hot_piece(slot, ref.digest, span) if may_be_hot else None
                    if piece is None:
                        current = current or lend(ref, spans[spans.index(span) :])
                        piece = await current.piece(span.start, span.stop, wait_s)
                        if ahead is None and index + 1 < len(wanted):
                            ahead = lend(wanted[index + 1][0], split(wanted[index + 1][1], piece_bytes))
                            ahead.read_ahead()
                    wait_s = MID_STREAM_WAIT_S
                    yield piece
                if current is not None:
                    current.close()
        finally:
            for part in (current, ahead):
                if part is not None:
                    part.close()

    async def have(self, slot: int, group: ReplicaSet, refs: Sequence[PartRef], source: Source | None = None) -> None:
        """Ensure that these parts are here and valid; fetch missing ones.

        Raises ChecksumMismatch, NoQuorum, DiskFull.
        """
        loan = self.read_budget.loan(lambda: True)
        for ref in refs:
            try:
                await loan.take(ref.size_bytes, self._timing.part_s)
                await self._part(slot, group, ref, source, must_keep=True)
            finally:
                loan.give_back()

    async def spread_again(
        self, slot: int, group: ReplicaSet, ref: PartRef, source: Source | None, is_of_upload: bool = False
    ) -> None:
        """Store a part again in the form that `ref` names, from any verified copy; `source` is the last resort.

        On return it is as durable as after a write. Raises ChecksumMismatch, NoQuorum, DiskFull, Overloaded.
        """
        loan = self.read_budget.loan(lambda: True)
        try:
            await loan.take(ref.size_bytes, self._timing.part_s)
            if ref.code is None:
                part = await self._part(slot, group, ref, source)
                send = self._put_for_upload if is_of_upload else None
                await self._replicator.put(slot, self._groups[slot], ref.digest, [part], len(part), send)
            else:
                await self._stripes.store(
                    slot, ref, [await self._stripes.read(slot, ref, range(ref.size_bytes), source)]
                )
        finally:
            loan.give_back()

    async def recode(self, slot: int, group: ReplicaSet, ref: PartRef, code: Code | None) -> PartRef:
        """Store a part again: as a whole stripe with this code, or replicated.

        Raises ChecksumMismatch, NoQuorum, DiskFull.
        """
        if ref.code is None:
            part = await self._part(slot, group, ref, None)
        else:
            part = await self._stripes.read(slot, ref, range(ref.size_bytes))
            if await asyncio.to_thread(sha256, [part]) != ref.digest:
                raise ChecksumMismatch(f"the shards of part {ref.digest} do not match its digest")
        recoded = PartRef(ref.digest, ref.size_bytes, code)
        if code is None:
            await self._replicator.put(slot, group, ref.digest, [part], len(part))
        else:
            await self._stripes.store(slot, recoded, [part], whole=True)
        return recoded

    async def _part(
        self, slot: int, group: ReplicaSet, ref: PartRef, source: Source | None, must_keep: bool = False
    ) -> bytes:
        """One part, verified: from our own disk, else from a replica or `source`, and then stored here, too."""
        group = self._groups[slot]
        reasons = []
        is_lost = True
        if self._node_id in group.nodes:
            try:
                part = await self._parts.get(slot, ref.digest)
                if must_keep:  # it may be there, and its name not yet durable
                    await self._parts.put(slot, ref.digest, [part], verified=True)
                return part
            except AmberioError as error:
                # missing, or corrupt (the store has counted it and quarantined it), or the disk fails: ask the others
                is_lost = isinstance(error, NeverWritten | ChecksumMismatch)
                reasons.append(f"{self._node_id}: {error}")
        others = self._prefer([node for node in group.nodes if node != self._node_id])
        async with contextlib.aclosing(_hedged(others, partial(self._fetch, slot, ref.digest))) as responses:
            async for node, response in responses:
                if isinstance(response, AmberioError):
                    is_lost = is_lost and isinstance(response, NeverWritten | ChecksumMismatch)
                    reasons.append(f"{node}: {response}")
                    continue
                if must_keep:
                    await self._parts.put(slot, ref.digest, response, verified=True)
                else:
                    await self._keep(slot, group, ref, response)
                return b"".join(response)
        if source is not None:
            try:
                part = await source(ref)
                if must_keep:
                    await self._parts.put(slot, ref.digest, [part], verified=True)
                else:
                    await self._keep(slot, group, ref, [part])
                return part
            except OriginError as error:
                is_lost = is_lost and isinstance(error, NotAtOrigin | OriginCorrupted)
                reasons.append(f"the origin: {error}")
        message = f"part {ref.digest} could not be fetched: {'; '.join(reasons)}"
        raise ChecksumMismatch(message) if is_lost else NoQuorum(message)

    async def _fetch(self, slot: int, digest: str, node: str) -> list[bytes]:
        """A part from another replica, verified."""
        chunks = await self._peers.get_part(node, slot, digest, self._timing.part_s)
        if await asyncio.to_thread(sha256, chunks) != digest:
            self._peers.distrust(node, f"part {digest} does not match its digest")
            raise ChecksumMismatch(f"{node} sent wrong bytes for part {digest}")
        return chunks

    async def _keep(self, slot: int, group: ReplicaSet, ref: PartRef, chunks: list[bytes]) -> None:
        """Store a part here, too, if this node is a replica of it; a failure to do so does not matter."""
        if self._node_id in group.nodes:
            with contextlib.suppress(AmberioError):
                await self._parts.put(slot, ref.digest, chunks, verified=True)


async def _hedged(
    nodes: Sequence[str], fetch: Callable[[str], Awaitable[list[bytes]]]
) -> AsyncGenerator[tuple[str, list[bytes] | AmberioError], None]:
    """Yield the nodes' responses as they arrive. Each node is asked once those before it failed, or took HEDGE_S."""

    async def ask(node: str) -> tuple[str, list[bytes] | AmberioError]:
        try:
            return node, await fetch(node)
        except AmberioError as error:
            return node, error

    left = list(nodes)
    pending: list[asyncio.Task[tuple[str, list[bytes] | AmberioError]]] = []
    try:
        while left or pending:
            if left:
                pending.append(asyncio.create_task(ask(left.pop(0))))
            await asyncio.wait(pending, timeout=HEDGE_S if left else None, return_when=asyncio.FIRST_COMPLETED)
            responded, pending = (
                [task for task in pending if task.done()],
                [task for task in pending if not task.done()],
            )
            for task in responded:
                yield task.result()
    finally:
        for task in pending:
            task.cancel()


def _is_recoded(read: Head, now: Head) -> bool:
    version = now.at(read.version)
    return version is not None and version.parts != read.parts


def overlapping(parts: tuple[PartRef, ...], start: int, end: int) -> list[tuple[PartRef, range]]:
    """The parts that contain [start, end), each with the range inside it."""
    found = []
    offset = 0
    for ref in parts:
        first, last = max(start - offset, 0), min(end - offset, ref.size_bytes)
        if first < last:
            found.append((ref, range(first, last)))
        offset += ref.size_bytes
    return found


def split(span: range, piece_bytes: int) -> list[range]:
    """Cut at multiples of `piece_bytes`, so that pieces consist of whole blocks, and all reads have the same ones."""
    cuts = range(span.start - span.start % piece_bytes + piece_bytes, span.stop, piece_bytes)
    return [range(start, stop) for start, stop in pairwise((span.start, *cuts, span.stop))]


class LentPart:
    """A part kept in memory for one download, until its client is slow and others need the memory.

    `fetch` reads and verifies its bytes `span`, again if they were dropped meanwhile.

    `size_bytes` is the memory that this takes, if that is more than the span.
    """

    def __init__(
        self, budget: Budget, span: range, fetch: Callable[[], Awaitable[Fetched]], size_bytes: int = 0
    ) -> None:
        self._loan = budget.loan(self._drop)
        self._first = span.start
        self._size_bytes = size_bytes or len(span)
        self._fetch = fetch
        self._part: Fetched | None = None
        self._reading: asyncio.Task[Fetched] | None = None
        self._idle_since_s = 0.0

    async def piece(self, start: int, end: int, wait_s: float) -> bytes:
        """The bytes [start, end), which do not keep the part in memory. Raises Overloaded, or as `fetch`."""
        if self._part is None and self._reading is None:
            await self._loan.take(self._size_bytes, wait_s)
            self._begin()
        part = self._part
        if part is None:
            assert self._reading is not None
            part = await self._reading
        self._idle_since_s = asyncio.get_running_loop().time()
        return part[range(start, end)] if isinstance(part, dict) else part[start - self._first : end - self._first]

    def read_ahead(self) -> None:
        """Start reading the part if there is memory to spare."""
        if self._loan.take_now(self._size_bytes):
            self._begin()

    def close(self) -> None:
        """Drop the part, and release its memory."""
        if self._reading is not None:
            self._reading.cancel()
        self._part = self._reading = None
        self._loan.give_back()

    def _begin(self) -> None:
        self._reading = asyncio.get_running_loop().create_task(self._read())
        self._reading.add_done_callback(lambda reading: reading.cancelled() or reading.exception())

    async def _read(self) -> Fetched:
        try:
            self._part = part = await self._fetch()
        except AmberioError:
            self._loan.give_back()  # nobody could recall it, and the reader may need it for an earlier part
            raise
        self._reading = None
        self._idle_since_s = asyncio.get_running_loop().time()
        return part

    def _drop(self) -> bool:
        """Others need the memory: release it, unless the client has read from the part just now."""
        if self._part is None or asyncio.get_running_loop().time() - self._idle_since_s < TIMEOUT_S:
            return False
        self._part = None
        self._loan.give_back()
        return True
