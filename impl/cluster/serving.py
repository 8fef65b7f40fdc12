"""The server side of peer links, which handles the frames from initialised nodes. listener.py accepts the links."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping, Sequence
from functools import partial
from typing import Annotated, Any, NamedTuple, Protocol

import structlog
from msgspec import Meta

from impl.base.errors import AmberioError, DigestMismatch, as_ours
from impl.base.model import AcceptedPage, Ballot, Rows
from impl.bodies.shard import Piece
from impl.cluster import wire
from impl.cluster.endpoint import Endpoint
from impl.cluster.link import Link
from impl.cluster.listener import PeerListener, Upgraded
from impl.cluster.wire import Frame, FrameKind
from impl.protocol.messages import Archived, Failure, Refused, Reply, Request
from impl.protocol.upgrade import NEWEST

log = structlog.get_logger(__name__)


class RegisterHandlers(Protocol):
    """The operations on this node's registers that other nodes may request."""

    def handle(self, request: Request, respond: Callable[[Reply], None]) -> None: ...
    async def scan(self, scan: wire.Scan) -> Rows: ...
    async def at(self, paths: Sequence[str]) -> Rows: ...
    def digests(self) -> Mapping[int, int]: ...
    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage: ...
    def archived(self, archived: Archived) -> None: ...
    def refused(self, refused: Refused) -> None: ...
    async def chosen(self, deletions: Sequence[tuple[str, Ballot]]) -> None: ...
    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]: ...
    async def known(self, request: wire.AskKnown) -> wire.KnownPage: ...
    def failure(self, error: AmberioError) -> Failure: ...


class PartHandlers(Protocol):
    async def put(self, slot: int, digest: str, chunks: list[bytes]) -> bool: ...
    async def get(self, slot: int, digest: str) -> bytes: ...
    async def get_range(self, slot: int, digest: str, span: range) -> bytes: ...
    def mark_uploaded(self, digest: str) -> None: ...


class ShardHandlers(Protocol):
    async def put(self, header: wire.PartHeader, chunks: Sequence[bytes]) -> str: ...
    async def get(self, slot: int, name: str, span: range) -> Piece: ...
    async def serve(self, payload: bytes) -> bytes: ...


class OutgoingLinks(Protocol):
    """The operations that the peer server needs on this node's outgoing links. `Peers` implements them."""

    @property
    def nodes(self) -> Collection[str]: ...
    def dialled_by(self, node: str) -> None: ...
    async def probe(self, node: str) -> bool: ...
    def leave_earlier(self, node: str, disk_generation: int) -> None: ...


class NodeHandlers(NamedTuple):
    """The handlers of peer requests about disk fences, read repair, leases, membership, shards and the cache."""

    on_fence_disk: Callable[[str, str, tuple[int, ...] | None], str]
    on_behind: Callable[[str, str, Ballot], None]
    on_recall: Callable[[str], None]
    on_call: Callable[[bytes], Awaitable[bytes]]
    shards: ShardHandlers
    on_cache_call: Callable[[bytes], Awaitable[tuple[bytes, bytes]]]


class PeerServer:
    """The server that accepts links from other nodes, and dispatches their requests to this node's handlers."""

    def __init__(
        self,
        endpoint: Endpoint,
        peers: OutgoingLinks,
        registers: RegisterHandlers,
        parts: PartHandlers,
        node: NodeHandlers,
    ) -> None:
        self._advanced = endpoint.advanced
        self._node = node
        self._disk_generations = endpoint.disk_generations
        self._liveness = endpoint.liveness
        self._pulse = endpoint.liveness.pulse
        self._version = endpoint.version
        self._node_id = endpoint.identity.node_id
        self._peers = peers
        self._registers = registers
        self._parts = parts
        self._listener = PeerListener(endpoint, peers.nodes, self._received, peers.dialled_by)
        self._calls: dict[FrameKind, tuple[Any, Callable[[Any], Awaitable[object]]]] = {
            FrameKind.PROBE: (str, peers.probe),
            FrameKind.PREPARE_VERSION: (Annotated[int, Meta(le=NEWEST)], self._prepare_version),
            FrameKind.CALL: (bytes, node.on_call),
            FrameKind.SHARDS: (bytes, node.shards.serve),
            FrameKind.SCAN: (wire.Scan, registers.scan),
            FrameKind.AT: (list[str], registers.at),
            FrameKind.HAVE: (wire.Deletions, registers.lacking),
            FrameKind.DIGESTS: (None, self._digests),
            FrameKind.ACCEPTED: (
                wire.AskAccepted,
                lambda ask: registers.accepted_page(ask.slots, ask.after, ask.limit),
            ),
            FrameKind.KNOWN: (wire.AskKnown, registers.known),
        }
        """The payload type and the handler of each kind of request that needs no special treatment."""
        self._parts_under_way: dict[Link, int] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}

    def upgrade(self, request: Upgraded, transport: asyncio.Transport, leftover: bytes) -> None:
        """Take over an HTTP connection as a peer link, or refuse it if the dialler is not a node of the cluster."""
        self._listener.upgrade(request, transport, leftover)

    @property
    def parts_in_progress(self) -> int:
        """The number of parts that peers are currently reading from or storing on this node."""
        return sum(self._parts_under_way.values())

    def report_watermarks(self) -> None:
        """Report to the other nodes the watermarks of this node's disks (watermarks.py)."""
        self._listener.report_watermarks()

    def close(self) -> None:
        """Close all links."""
        self._listener.close()
        for task in self._tasks:
            task.cancel()

    def _received(self, link: Link, received: Frame) -> None:
        kind, request_id, payload, chunks = received
        if kind is FrameKind.ASK and link.is_stale:
            self._respond(link, request_id, Failure("behind", "the request is from an earlier epoch"))
        elif kind is FrameKind.ASK:
            self._ask(wire.decode_ask(payload), partial(self._respond, link, request_id))
        elif kind is FrameKind.PING:
            self._liveness.receive(payload)
            link.send(FrameKind.PONG, request_id, self._pulse())
        elif kind is FrameKind.ARCHIVED:
            self._registers.archived(wire.decode(payload, type=Archived))
        elif kind is FrameKind.REFUSED:
            self._registers.refused(wire.decode(payload, type=Refused))
        elif kind is FrameKind.CHOSEN:
            self._begin(link, request_id, self._registers.chosen(wire.decode(payload, type=wire.Deletions)))
        elif kind is FrameKind.BEHIND:
            behind = wire.decode(payload, type=wire.Behind)
            self._node.on_behind(behind.path, behind.source, behind.accepted)
            self._respond(link, request_id, None)
        elif kind is FrameKind.RECALL:
            self._node.on_recall(wire.decode(payload, type=str))
            self._respond(link, request_id, None)
        elif kind is FrameKind.PUT_PART:
            self._busy(link, 1)
            self._begin(
                link, request_id, self._put(link, request_id, wire.decode(payload, type=wire.PartHeader), chunks)
            )
        elif kind is FrameKind.GET_PART:
            self._busy(link, 1)
            self._begin(link, request_id, self._get(link, request_id, wire.decode(payload, type=wire.PartHeader)))
        elif kind is FrameKind.CACHE:
            self._begin(link, request_id, self._serve_cache(link, request_id, payload))
        elif kind is FrameKind.ASK_DISK_GENERATION:
            self._listener.respond_uninitialised(link, received)
        else:
            self._begin(link, request_id, self._serve(link, request_id, self._handler(link, kind, payload)))

    def _handler(self, link: Link, kind: FrameKind, payload: bytes) -> Callable[[], Awaitable[object]]:
        """Decode a request; returns the call that computes its response."""
        if kind is FrameKind.FENCE_DISK:
            fence, dialler = wire.decode(payload, type=wire.FenceDisk), self._listener.dialler(link)
            if dialler is None or (fence.node, fence.disk_generation) != (dialler.node, dialler.disk_generation):
                raise wire.BadFrame(
                    f"a FENCE_DISK of {fence.node}, which only that node may send, for its current disks"
                )
            return partial(self._fence_disk, fence)
        if kind not in self._calls:
            raise wire.BadFrame(f"an unexpected {kind.name}")
        request_type, serve = self._calls[kind]
        return partial(serve, wire.decode(payload, type=request_type))

    def _ask(self, request: Request, respond: Callable[[Reply], None]) -> None:
        """Pass a request to the register; an unexpected error is answered as a failure."""
        try:
            self._registers.handle(request, respond)
        except Exception as error:
            log.exception("a request from another node failed", path=request.path)
            respond(self._registers.failure(as_ours(error)))

    def _respond(self, link: Link, request_id: int, reply: object) -> None:
        link.send(FrameKind.RESPONSE, request_id, wire.encode(reply))

    async def _serve(self, link: Link, request_id: int, handler: Callable[[], Awaitable[object]]) -> None:
        self._respond(link, request_id, await handler())

    async def _serve_cache(self, link: Link, request_id: int, payload: bytes) -> None:
        response, pages = await self._node.on_cache_call(payload)
        if not pages:
            await link.send_large(FrameKind.RESPONSE, request_id, response)
            return
        header = wire.PartHeader(0, await link.digest_of_pages(pages), len(pages), cache_response=response)
        await link.send_part(
            FrameKind.PART_FOLLOWS, request_id, wire.encode(header), wire.pieces(pages, self._advanced.piece_bytes)
        )

    async def _prepare_version(self, version: int) -> str | None:
        await self._version.prepare(version)
        await self._version.enter(self._version.heard)
        return self._version.confirm(self._node_id, version) or None

    async def _digests(self, _: None) -> dict[int, int]:
        return dict(self._registers.digests())

    async def _fence_disk(self, fence: wire.FenceDisk) -> str:
        """Record a node's new disk generation durably, and drop the links of earlier ones."""
        await self._disk_generations.learn(fence.node, fence.disk_generation)
        self._listener.hang_up_on_earlier(fence.node, fence.disk_generation)
        self._peers.leave_earlier(fence.node, fence.disk_generation)
        return self._node.on_fence_disk(fence.node, fence.cause, fence.slots)

    async def _put(self, link: Link, request_id: int, header: wire.PartHeader, chunks: list[bytes]) -> None:
        event = ""
        if header.is_of_upload:
            self._parts.mark_uploaded(header.digest)
        try:
            if header.shard:
                event = await self._node.shards.put(header, chunks)
            else:
                await self._parts.put(header.slot, header.digest, chunks)
        except DigestMismatch as error:  # the header was authentic, and nodes hash what they send
            link.distrust(str(error))
            return
        finally:
            self._busy(link, -1)
        self._respond(link, request_id, event)

    async def _get(self, link: Link, request_id: int, request: wire.PartHeader) -> None:
        span, digests = range(request.offset, request.offset + request.size_bytes), b""
        try:
            if request.shard:
                digests, part = await self._node.shards.get(request.slot, request.shard, span)
            elif span:
                part = await self._parts.get_range(request.slot, request.digest, span)
            else:
                part = await self._parts.get(request.slot, request.digest)
            digest = await link.digest_of_pages(part) if request.shard or span else request.digest
            header = wire.PartHeader(request.slot, digest, len(part), request.shard, shard_digests=digests)
            await link.send_part(
                FrameKind.PART_FOLLOWS, request_id, wire.encode(header), wire.pieces(part, self._advanced.piece_bytes)
            )
        finally:
            self._busy(link, -1)

    def _busy(self, link: Link, more: int) -> None:
        """Count the link's parts in progress, and stop reading while there are too many."""
        before = self._parts_under_way.pop(link, 0)
        now = before + more
        if now:
            self._parts_under_way[link] = now
        if (before >= self._advanced.part_concurrency) != (now >= self._advanced.part_concurrency):
            link.pause_receiving(now >= self._advanced.part_concurrency)

    def _begin(self, link: Link, request_id: int, work: Coroutine[Any, Any, None]) -> None:
        async def guarded() -> None:
            try:
                await work
            except Exception as error:
                if not isinstance(error, AmberioError):
                    log.exception("a request from another node failed")
                link.send(FrameKind.FAILED, request_id, wire.encode(self._registers.failure(as_ours(error))))

        task = asyncio.get_running_loop().create_task(guarded())
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
