"""The server side of peer links: handles each frame of an initialised node. How links open: listener.py."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

import structlog

from impl.cluster import wire
from impl.cluster.endpoint import Endpoint
from impl.cluster.link import Link
from impl.cluster.listener import PeerListener, Upgraded
from impl.cluster.wire import Frame, Kind
from impl.errors import AmberioError, DigestMismatch, as_ours
from impl.model import AcceptedPage, Ballot, Rows
from impl.protocol.messages import Archived, Failure, Refused, Reply, Request

PART_CONCURRENCY: Final = 4
"""Parts of one link that may be in progress; beyond that, its socket is not read."""


log = structlog.get_logger(__name__)


class Registers(Protocol):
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
    async def known(self, request: wire.Known) -> wire.KnownPage: ...
    def failure(self, error: AmberioError) -> Failure: ...


class Parts(Protocol):
    async def put(self, slot: int, digest: str, chunks: list[bytes]) -> bool: ...
    async def get(self, slot: int, digest: str) -> bytes: ...


class Shards(Protocol):
    async def put(self, header: wire.PartHeader, chunks: Sequence[bytes]) -> str: ...
    async def get(self, slot: int, name: str) -> tuple[str, bytes]: ...
    async def serve(self, payload: bytes) -> bytes: ...


class Dialling(Protocol):
    """The links that this node opens to the same nodes (peers.py)."""

    @property
    def nodes(self) -> Collection[str]: ...
    def dialled_by(self, node: str) -> None: ...
    async def probe(self, node: str) -> bool: ...
    def leave_earlier(self, node: str, disk_generation: int) -> None: ...


class NodeHandlers(NamedTuple):
    """What handles the frames that are about neither registers nor parts."""

    on_fence_disk: Callable[[str, str, tuple[int, ...] | None], str]
    on_behind: Callable[[str, str, Ballot], None]
    on_recall: Callable[[str], None]
    on_call: Callable[[bytes], Awaitable[bytes]]
    shards: Shards


class PeerServer:
    """Answers other nodes."""

    def __init__(
        self, endpoint: Endpoint, peers: Dialling, registers: Registers, parts: Parts, node: NodeHandlers
    ) -> None:
        self._node = node
        self._disk_generations = endpoint.disk_generations
        self._liveness = endpoint.liveness
        self._peers = peers
        self._registers = registers
        self._parts = parts
        self._door = PeerListener(endpoint, peers.nodes, self._received, peers.dialled_by)
        self._parts_under_way: dict[Link, int] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}

    def upgrade(self, request: Upgraded, transport: asyncio.Transport, leftover: bytes) -> None:
        """Take the connection over; if the dialler is not a node of the cluster, refuse it and hang up."""
        self._door.upgrade(request, transport, leftover)

    @property
    def parts_in_progress(self) -> int:
        """Parts that other nodes are reading or storing here."""
        return sum(self._parts_under_way.values())

    def report_marks(self) -> None:
        """Report to the other nodes how far this node's disks have come (marks.py)."""
        self._door.report_marks()

    def close(self) -> None:
        """Close all links."""
        self._door.close()
        for task in self._tasks:
            task.cancel()

    def _received(self, link: Link, received: Frame) -> None:
        kind, request_id, payload, chunks = received
        if kind is Kind.ASK and link.is_stale:
            self._answer(link, request_id, Failure("behind", "the request is from an earlier epoch"))
        elif kind is Kind.ASK:
            self._ask(wire.decode_ask(payload), partial(self._answer, link, request_id))
        elif kind is Kind.PING:
            self._liveness.receive(payload)
            link.send(Kind.PONG, request_id, self._liveness.pulse())
        elif kind is Kind.PROBE:
            self._begin(link, request_id, self._probe(link, request_id, wire.decode_probed(payload).node))
        elif kind is Kind.SCAN:
            self._begin(link, request_id, self._scan(link, request_id, wire.decode_scan(payload)))
        elif kind is Kind.AT:
            self._begin(link, request_id, self._at(link, request_id, wire.decode_at(payload)))
        elif kind is Kind.DIGESTS:
            self._begin(link, request_id, self._digests(link, request_id))
        elif kind is Kind.ACCEPTED:
            self._begin(link, request_id, self._accepted(link, request_id, wire.decode_accepted(payload)))
        elif kind is Kind.ARCHIVED:
            self._registers.archived(wire.decode_archived(payload))
        elif kind is Kind.REFUSED:
            self._registers.refused(wire.decode_refused(payload))
        elif kind is Kind.CHOSEN:
            self._begin(link, request_id, self._registers.chosen(wire.decode_deletions(payload).deletions))
        elif kind is Kind.HAVE:
            self._begin(link, request_id, self._lacking(link, request_id, wire.decode_deletions(payload)))
        elif kind is Kind.BEHIND:
            behind = wire.decode_behind(payload)
            self._node.on_behind(behind.path, behind.source, behind.accepted)
            link.send(Kind.NOTED, request_id, b"")
        elif kind is Kind.RECALL:
            self._node.on_recall(wire.decode_path(payload))
            link.send(Kind.NOTED, request_id, b"")
        elif kind is Kind.PUT_PART:
            self._busy(link, 1)
            self._begin(link, request_id, self._put(link, request_id, wire.decode_part(payload), chunks))
        elif kind is Kind.GET_PART:
            self._busy(link, 1)
            self._begin(link, request_id, self._get(link, request_id, wire.decode_part(payload)))
        elif kind is Kind.KNOWN:
            self._begin(link, request_id, self._known(link, request_id, wire.decode_known(payload)))
        elif kind is Kind.FENCE_DISK:
            meet, dialler = wire.decode_fence_disk(payload), self._door.dialler(link)
            if dialler is None or (meet.node, meet.disk_generation) != (dialler.node, dialler.disk_generation):
                raise wire.BadFrame(
                    f"a FENCE_DISK of {meet.node} in life {meet.disk_generation}, which only that node may send"
                )
            self._begin(link, request_id, self._meet(link, request_id, meet))
        elif kind is Kind.CALL:
            self._begin(link, request_id, self._call(link, request_id, self._node.on_call, payload))
        elif kind is Kind.SHARDS:
            self._begin(link, request_id, self._call(link, request_id, self._node.shards.serve, payload))
        elif kind is Kind.ASK_DISK_GENERATION:
            self._door.respond_uninitialised(link, received)
        else:
            raise wire.BadFrame(f"a {kind.name} that answers nothing")

    def _ask(self, request: Request, answer: Callable[[Reply], None]) -> None:
        """Pass a request to the register; an unexpected error is answered as a failure."""
        try:
            self._registers.handle(request, answer)
        except Exception as error:
            log.exception("a request of another node went wrong", path=request.path)
            answer(self._registers.failure(as_ours(error)))

    def _answer(self, link: Link, request_id: int, reply: Reply) -> None:
        link.send(Kind.RESPONSE, request_id, wire.encode(reply))

    async def _call(
        self, link: Link, request_id: int, serve: Callable[[bytes], Awaitable[bytes]], payload: bytes
    ) -> None:
        link.send(Kind.CALLED, request_id, await serve(payload))

    async def _probe(self, link: Link, request_id: int, node: str) -> None:
        link.send(Kind.PROBED, request_id, wire.encode(wire.Probed(node, await self._peers.probe(node))))

    async def _scan(self, link: Link, request_id: int, scan: wire.Scan) -> None:
        link.send(Kind.ROWS, request_id, wire.encode(await self._registers.scan(scan)))

    async def _at(self, link: Link, request_id: int, request: wire.At) -> None:
        link.send(Kind.ROWS, request_id, wire.encode(await self._registers.at(request.paths)))

    async def _lacking(self, link: Link, request_id: int, request: wire.Deletions) -> None:
        link.send(Kind.LACKING, request_id, wire.encode(wire.Lacking(await self._registers.lacking(request.deletions))))

    async def _digests(self, link: Link, request_id: int) -> None:
        link.send(Kind.DIGESTED, request_id, wire.encode(wire.Digests(dict(self._registers.digests()))))

    async def _accepted(self, link: Link, request_id: int, request: wire.Accepted) -> None:
        page = await self._registers.accepted_page(request.slots, request.after, request.limit)
        link.send(Kind.BALLOTS, request_id, wire.encode(page))

    async def _known(self, link: Link, request_id: int, request: wire.Known) -> None:
        link.send(Kind.KNOWN_PAGE, request_id, wire.encode(await self._registers.known(request)))

    async def _meet(self, link: Link, request_id: int, meet: wire.FenceDisk) -> None:
        """A node has begun a new life: record it durably, drop the links of earlier lives, then confirm."""
        await self._disk_generations.learn(meet.node, meet.disk_generation)
        self._door.hang_up_on_earlier(meet.node, meet.disk_generation)
        self._peers.leave_earlier(meet.node, meet.disk_generation)
        link.send(
            Kind.DISK_FENCED,
            request_id,
            wire.encode(wire.DiskFenced(self._node.on_fence_disk(meet.node, meet.cause, meet.slots))),
        )

    async def _put(self, link: Link, request_id: int, header: wire.PartHeader, chunks: list[bytes]) -> None:
        try:
            if header.shard:
                stored = wire.Stored(False, await self._node.shards.put(header, chunks))
            else:
                stored = wire.Stored(await self._parts.put(header.slot, header.digest, chunks))
        except DigestMismatch as error:  # the header was authentic, and nodes hash what they send
            link.distrust(str(error))
            return
        finally:
            self._busy(link, -1)
        link.send(Kind.STORED, request_id, wire.encode(stored))

    async def _get(self, link: Link, request_id: int, request: wire.PartHeader) -> None:
        try:
            if request.shard:
                digest, part = await self._node.shards.get(request.slot, request.shard)
            else:
                digest, part = request.digest, await self._parts.get(request.slot, request.digest)
            header = wire.PartHeader(request.slot, digest, len(part), request.shard)
            await link.send_part(Kind.PART_FOLLOWS, request_id, wire.encode(header), wire.pieces(part))
        finally:
            self._busy(link, -1)

    def _busy(self, link: Link, more: int) -> None:
        """Count the link's parts in progress, and stop reading while there are too many."""
        before = self._parts_under_way.pop(link, 0)
        now = before + more
        if now:
            self._parts_under_way[link] = now
        if (before >= PART_CONCURRENCY) != (now >= PART_CONCURRENCY):
            link.pause_receiving(now >= PART_CONCURRENCY)

    def _begin(self, link: Link, request_id: int, work: Coroutine[Any, Any, None]) -> None:
        async def guarded() -> None:
            try:
                await work
            except Exception as error:
                if not isinstance(error, AmberioError):
                    log.exception("a request of another node went wrong")
                link.send(Kind.FAILED, request_id, wire.encode(self._registers.failure(as_ours(error))))

        task = asyncio.get_running_loop().create_task(guarded())
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
