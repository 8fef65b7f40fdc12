"""Stores and reads bodies that are too large for a head.

A body is cut into parts, and each part is durable on a write quorum before any head refers to it. Where the
configuration says so, a part is stored as a stripe of shards instead (impl/node/erasure).

Memory is bounded, whatever the size and number of objects. An upload holds the part that is being filled, and up to
PARTS_IN_FLIGHT_MAX more. A download holds the part that is being sent, and the next one. Uploads and downloads each
have a total limit, which they share fairly (`impl/base/budget.py`). A download sends copies of its pieces and never
views of a part, because a slow client would otherwise keep the whole part in memory.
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
    NotReady,
    ObjectArchived,
    OriginCorrupted,
    OriginError,
    ReplacedMeanwhile,
    TooLarge,
    WithoutTracebacks,
)
from impl.base.model import INLINE_BODY_BYTES_MAX, Code, Head, PartRef, ReplicaSet, Stored
from impl.node.context import NodeContext
from impl.node.interface import BodySource, HashedSource, Source, inline
from impl.node.limits import USUAL_MEMORY, MemoryLimits
from impl.node.parts.replication import PartReplicator
from impl.node.parts.splitter import PartSplitter
from impl.storage.parts import sha256

HEDGE_S: Final = 1.0
"""The time to wait for a part from one replica before the next replica is asked, too."""

Fetched = bytes | dict[range, bytes]
"""Some bytes of a part, either contiguous, or as the pieces to be sent, keyed by their offsets in the part."""
MID_STREAM_WAIT_S: Final = 60.0
"""The time for which a download that has already sent bytes may wait for memory.

The wait is long because it is too late for a 503, so that the download could only be cut off.
"""


class StripeAccess(Protocol):
    """The operations with which `Uploads` stores and reads erasure-coded parts.

    `Stripes` in impl/node/erasure/stripes.py implements and documents them.
    """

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
    """Yield the pieces of `body`, and tell a lost part from one that is gone because the object was replaced.

    If `body` raises ChecksumMismatch, the head is read again with `read_head`. The error propagates if the head is
    unchanged, and otherwise becomes ReplacedMeanwhile.

    A write that keeps the body as an older version counts as a replacement: an evicted part then moves from the origin
    to the disks, and the read may have missed it in both places. A change of the body's erasure code also counts.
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
    """Stores large bodies in the cluster as parts, reads them back, and restores missing parts."""

    def __init__(
        self, context: NodeContext, stripes: StripeAccess, *, object_bytes_max: int, memory: MemoryLimits = USUAL_MEMORY
    ) -> None:
        self._advanced = context.settings.advanced
        self._topology = context.topology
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
        """Return, by name, the bytes that uploads and downloads hold in memory, and those in flight to replicas."""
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
        """Read a request's body to its end, and prepare it for a write.

        A small body is returned inline, and becomes durable together with its head. A larger body is cut into parts,
        which are durable before this method returns. Readers see nothing until the caller proposes a head that names
        the result. Parts that no head names are collected later.

        Args:
            source: The body. If it declares a size, exactly that many bytes must arrive.
            slot: The slot of the object's path. Parts go to its current replicas, whatever `group` says.
            inline_bytes_max: The size of the largest inline body, at most INLINE_BODY_BYTES_MAX.
            path: The path whose configured erasure code applies, or "" to replicate the parts.

        Raises:
            BodyCutShort: The body does not have its declared size.
            TooLarge: The body exceeds `limits.object_bytes_max`.
            NoQuorum: Too few replicas stored a part in time.
            NotReady: This node has been removed or declared dead.
            DiskFull: Too few replicas stored a part, and one of them lacked space.
            Overloaded: No memory became available in time.
        """

        async def put(digest: str, chunks: Sequence[bytes], size_bytes: int) -> Code | None:
            if not self._topology.is_serving:  # Such a node collects no garbage, so its own copy would stay forever.
                raise NotReady(f"{self._node_id} is not a member of the cluster; use another node")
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
        """Yield the verified bytes [start, end) of a body that is stored in parts.

        Pieces that are cached in memory take none of `read_budget`. From the first other piece on, the rest of its part
        is read, and the next part is read ahead. A part that no replica has is fetched from `source`, if that is given,
        and stored again.

        Raises:
            ChecksumMismatch: No intact copy of a part exists.
            NoQuorum: A part cannot be fetched now, but may still exist.
            Overloaded: There is no memory for a part. The first piece waits for the request timeout, and later pieces
                for MID_STREAM_WAIT_S, by which time the client would have given up.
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
            if self._node_id not in group.nodes:  # the origin would send the whole part
                return LentPart(
                    self.read_budget, range(first, last), partial(whole, span=range(first, last)), ref.size_bytes
                )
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
        """Ensure that this node has an intact, durable copy of each part, fetching it from a replica or `source`.

        Raises:
            ChecksumMismatch: No intact copy of a part exists.
            NoQuorum: A part cannot be fetched now, but may still exist.
            DiskFull: This node has no space for a part.
            Overloaded: No memory became available in time.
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
        """Read a part from any intact copy, and store it again, so that it is as durable as after a write.

        Args:
            ref: The part. Its code says whether it is replicated or stored as a stripe.
            source: A function that fetches the part if no node has it, or None.
            is_of_upload: If true, the replicas are told that the part belongs to a multipart upload.

        Raises:
            ChecksumMismatch: No intact copy exists.
            NoQuorum: Too few nodes responded to fetch or to store the part.
            DiskFull: Replicas lacked space.
            Overloaded: No memory became available in time.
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
        """Store a part again with all shards of `code`, or replicated if that is None, and return its reference.

        The old form of the part stays, and no head is changed.

        Raises:
            ChecksumMismatch: No intact copy exists.
            NoQuorum: Too few nodes responded to fetch or to store the part.
            DiskFull: Replicas lacked space.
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
        self,
        slot: int,
        group: ReplicaSet,
        ref: PartRef,
        source: Source | None,
        must_keep: bool = False,
        span: range | None = None,
    ) -> bytes:
        """Return the verified bytes of a part from the local disk, or else from another replica or `source`.

        A replica also stores a part that it has fetched. A failure to do so is ignored unless `must_keep` is true.
        If `span` is given, only those bytes are returned, and a node that is no replica asks its peers only for them.
        Raises ChecksumMismatch if the part is lost, ObjectArchived if it needs a restore, and otherwise NoQuorum.
        """
        group = self._groups[slot]
        span = span or range(ref.size_bytes)
        is_ranged = len(span) < ref.size_bytes and self._node_id not in group.nodes
        fetch = (
            partial(self._fetch_range, slot, ref.digest, span) if is_ranged else partial(self._fetch, slot, ref.digest)
        )
        reasons = []
        is_lost = True
        if self._node_id in group.nodes:
            try:
                part = await self._parts.get(slot, ref.digest)
                if must_keep:  # it may be there, and its name not yet durable
                    await self._parts.put(slot, ref.digest, [part], verified=True)
                return part[span.start : span.stop]
            except AmberioError as error:
                # missing, or corrupt (the store has counted it and quarantined it), or the disk fails: ask the others
                is_lost = isinstance(error, NeverWritten | ChecksumMismatch)
                reasons.append(f"{self._node_id}: {error}")
        others = self._prefer([node for node in group.nodes if node != self._node_id])
        async with contextlib.aclosing(_hedged(others, fetch)) as responses:
            async for node, response in responses:
                if isinstance(response, AmberioError):
                    is_lost = is_lost and isinstance(response, NeverWritten | ChecksumMismatch)
                    reasons.append(f"{node}: {response}")
                    continue
                if is_ranged:
                    return response[0]
                if must_keep:
                    await self._parts.put(slot, ref.digest, response, verified=True)
                else:
                    await self._keep(slot, group, ref, response)
                return b"".join(response)[span.start : span.stop]
        if source is not None:
            try:
                part = await source(ref)
                if must_keep:
                    await self._parts.put(slot, ref.digest, [part], verified=True)
                else:
                    await self._keep(slot, group, ref, [part])
                return part[span.start : span.stop]
            except ObjectArchived:
                raise
            except OriginError as error:
                is_lost = is_lost and isinstance(error, NotAtOrigin | OriginCorrupted)
                reasons.append(f"the origin: {error}")
        message = f"part {ref.digest} could not be fetched: {'; '.join(reasons)}"
        raise ChecksumMismatch(message) if is_lost else NoQuorum(message)

    async def _fetch(self, slot: int, digest: str, node: str) -> list[bytes]:
        """Fetch a part from another node. Raises ChecksumMismatch if it does not match its digest."""
        chunks = await self._peers.get_part(node, slot, digest, self._timing.part_s)
        if await asyncio.to_thread(sha256, chunks) != digest:
            self._peers.distrust(node, f"part {digest} does not match its digest")
            raise ChecksumMismatch(f"{node} sent wrong bytes for part {digest}")
        return chunks

    async def _fetch_range(self, slot: int, digest: str, span: range, node: str) -> list[bytes]:
        return [await self._peers.get_range(node, slot, digest, span, self._timing.part_s)]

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
            with WithoutTracebacks():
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
    """Return the parts that overlap the bytes [start, end) of a body, each with the offsets inside that part."""
    found = []
    offset = 0
    for ref in parts:
        first, last = max(start - offset, 0), min(end - offset, ref.size_bytes)
        if first < last:
            found.append((ref, range(first, last)))
        offset += ref.size_bytes
    return found


def split(span: range, piece_bytes: int) -> list[range]:
    """Cut a range of offsets into pieces at the multiples of `piece_bytes`.

    For example, `split(range(3, 10), 4)` is `[range(3, 4), range(4, 8), range(8, 10)]`. Pieces thus consist of whole
    blocks, and different reads ask for the same pieces.
    """
    cuts = range(span.start - span.start % piece_bytes + piece_bytes, span.stop, piece_bytes)
    return [range(start, stop) for start, stop in pairwise((span.start, *cuts, span.stop))]


class LentPart:
    """A part that one download holds in memory, and gives up if its client is slow and others need the memory.

    Args:
        span: The offsets in the part that are needed.
        fetch: A function that reads and verifies those bytes. It is called again if they were dropped.
        size_bytes: The memory to borrow from `budget`, or 0 for the length of `span`.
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
        """Return the bytes [start, end) of the part, after fetching the part if it is not in memory.

        The result does not keep the rest of the part in memory. Raises Overloaded if no memory is available within
        `wait_s`, and any error of the fetch.
        """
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
            with WithoutTracebacks():
                self._part = part = await self._fetch()
        except AmberioError:
            self._loan.give_back()  # nobody could recall it, and the reader may need it for an earlier part
            raise
        self._reading = None
        self._idle_since_s = asyncio.get_running_loop().time()
        return part

    def _drop(self) -> bool:
        """Release the part's memory for other downloads unless it was just used, and return whether it was released."""
        if self._part is None or asyncio.get_running_loop().time() - self._idle_since_s < TIMEOUT_S:
            return False
        self._part = None
        self._loan.give_back()
        return True
