"""Test support for links between two nodes on real sockets: a client, and a server backed by doubles."""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from unittest.mock import Mock

from impl.base.environment import Clock, Network, RealNetwork, RealRandom
from impl.base.errors import AmberioError, DigestMismatch, NeverWritten
from impl.base.model import NO_BALLOT, AcceptedPage, Ballot, Rows
from impl.cluster import wire
from impl.cluster.disk_generations import DiskGenerations
from impl.cluster.endpoint import Endpoint
from impl.cluster.handshake import NodeIdentity
from impl.cluster.liveness import Liveness
from impl.cluster.peers import Peers
from impl.cluster.secret import Secret
from impl.cluster.serving import PeerServer
from impl.cluster.wire import Scan, Sender
from impl.protocol.messages import Archived, Failure, Read, Refused, Reply, Request, State
from impl.storage.parts import sha256
from impl.tests.waiting import LoopClock, until

CLUSTER = "c0ffee"
SECRET = Secret("0123456789abcdef")


class RegistersDouble:
    """A replica double whose response to a read depends on the path.

    The path "now" is answered at once, "never" is not answered, and any other is answered by `release`.
    """

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.held: list[Callable[[], None]] = []
        self.rows = Rows([], False)
        self.archived_notices: list[Archived] = []
        self.refused_notices: list[Refused] = []
        self.chosen_deletions: list[tuple[str, Ballot]] = []

    def handle(self, request: Request, respond: Callable[[Reply], None]) -> None:
        self.asked.append(request.path)
        assert isinstance(request, Read)
        reply = State(NO_BALLOT, NO_BALLOT, None, request.read)
        if request.path == "now":
            respond(reply)
        elif request.path != "never":
            self.held.append(lambda: respond(reply))

    def release(self) -> None:
        held, self.held = self.held, []
        for respond in held:
            respond()

    async def scan(self, scan: Scan) -> Rows:
        return self.rows

    async def at(self, paths: Sequence[str]) -> Rows:
        return self.rows

    def digests(self) -> Mapping[int, int]:
        return {}

    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        return AcceptedPage([], None)

    def archived(self, archived: Archived) -> None:
        self.archived_notices.append(archived)

    def refused(self, refused: Refused) -> None:
        self.refused_notices.append(refused)

    async def chosen(self, deletions: Sequence[tuple[str, Ballot]]) -> None:
        self.chosen_deletions.extend(deletions)

    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        return []

    async def known(self, asked: wire.AskKnown) -> wire.KnownPage:
        return wire.KnownPage("", [], None, [])

    def failure(self, error: AmberioError) -> Failure:
        return Failure("not_found" if isinstance(error, NeverWritten) else "io_error", str(error))


class KnownDouble:
    """A double of a node's stored disk generations. `learn` blocks while `gate` is unset."""

    def __init__(self, disk_generation: int = 1, **disk_generations: int) -> None:
        self.disk_generation = disk_generation
        self.is_initialised = disk_generation > 0
        self.disk_generations = dict(disk_generations)
        self.gate = asyncio.Event()
        self.gate.set()

    async def learn(self, node: str, disk_generation: int) -> None:
        await self.gate.wait()
        self.disk_generations[node] = max(disk_generation, self.disk_generations.get(node, 0))


class PartsDouble:
    """A part store in a dict. Writes block while `gate` is unset."""

    def __init__(self) -> None:
        self.parts: dict[str, bytes] = {}
        self.gate = asyncio.Event()
        self.gate.set()
        self.waiting = 0

    async def put(self, slot: int, digest: str, chunks: list[bytes]) -> bool:
        self.waiting += 1
        await self.gate.wait()
        self.waiting -= 1
        if len(digest) == 64 and sha256(chunks) != digest:
            raise DigestMismatch(f"not the part {digest}")
        self.parts[digest] = b"".join(chunks)
        return False

    def mark_uploaded(self, digest: str) -> None:
        return None

    async def get(self, slot: int, digest: str) -> bytes:
        if digest not in self.parts:
            raise NeverWritten(f"no part {digest}")
        return self.parts[digest]

    async def get_range(self, slot: int, digest: str, span: range) -> bytes:
        return (await self.get(slot, digest))[span.start : span.stop]


class Upgrade:
    """The parsed HTTP upgrade request with which a node opens a link."""

    def __init__(self, head: bytes) -> None:
        request_line, *lines = head.split(b"\r\n")
        self.method, self.path = request_line.decode().split(" ")[:2]
        self.headers = {name.lower(): value for name, _, value in (line.partition(b": ") for line in lines)}


class Front(asyncio.Protocol):
    """A minimal HTTP server that only passes upgrade requests to a `PeerServer`, in place of impl/api/http."""

    def __init__(self, server: PeerServer) -> None:
        self._server = server
        self._received = b""
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._received += data
        head, end, leftover = self._received.partition(b"\r\n\r\n")
        if end:
            self._server.upgrade(Upgrade(head), self._transport, leftover)


class Responder:
    """The node n2, which serves requests on its own port and can be restarted. It opens no links itself."""

    nodes = ("n1", "n3")

    def __init__(self) -> None:
        self.registers = RegistersDouble()
        self.parts = PartsDouble()
        self.dialled: list[str] = []
        self.known = KnownDouble()
        self.left: list[tuple[str, int]] = []
        self.handlers = Mock(on_fence_disk=lambda node, cause, slots: "")
        self.port = 0
        self.incarnation = 1
        self._listening: asyncio.Server
        self.server: PeerServer

    async def start(self) -> None:
        endpoint = endpoint_of(NodeIdentity("n2", self.incarnation, CLUSTER), ("n1",), self.known)
        self.counters = endpoint.counters
        self.server = PeerServer(endpoint, self, self.registers, self.parts, self.handlers)
        loop = asyncio.get_running_loop()
        self._listening = await loop.create_server(lambda: Front(self.server), "127.0.0.1", self.port)
        self.port = self._listening.sockets[0].getsockname()[1]

    def dialled_by(self, node: str) -> None:
        self.dialled.append(node)

    async def probe(self, node: str) -> bool:
        """Return False, because this node reaches no other node."""
        return False

    def leave_earlier(self, node: str, disk_generation: int) -> None:
        self.left.append((node, disk_generation))

    async def stop(self) -> None:
        self._listening.close()
        self.server.close()
        await self._listening.wait_closed()
        self.incarnation += 1


def endpoint_of(
    identity: NodeIdentity,
    others: Collection[str],
    known: KnownDouble,
    secret: Secret = SECRET,
    *,
    clock: Clock | None = None,
    network: Network | None = None,
    before_bytes: Callable[[], None] = lambda: None,
) -> Endpoint:
    """Return a node's link endpoint, with the disk generations in `known`."""
    return Endpoint(
        identity,
        secret,
        DiskGenerations(known),
        Liveness(Sender(identity.node_id, identity.incarnation), others, LoopClock()),
        clock=clock or LoopClock(),
        random=RealRandom(),
        network=network or RealNetwork(),
        before_bytes=before_bytes,
    )


def peers_of(
    port: int,
    secret: Secret = SECRET,
    cluster: str = CLUSTER,
    before_bytes: Callable[[], None] = lambda: None,
    network: Network | None = None,
    known: KnownDouble | None = None,
    name: str = "n1",
    clock: Clock | None = None,
) -> Peers:
    """Return the `Peers` of a requesting node whose only peer, n2, listens on `port`."""
    addresses = {"n2": ("127.0.0.1", port)}
    return Peers(
        endpoint_of(
            NodeIdentity(name, 1, cluster),
            addresses,
            known or KnownDouble(),
            secret,
            clock=clock,
            network=network,
            before_bytes=before_bytes,
        ),
        addresses,
    )


@asynccontextmanager
async def connected() -> AsyncIterator[tuple[Peers, Responder]]:
    """Start a `Responder`, connect a `Peers` to it, and yield both."""
    responder = Responder()
    await responder.start()
    peers = peers_of(responder.port)
    peers.open()
    try:
        await until(lambda: is_up(peers) and len(responder.dialled) == 2)
        yield peers, responder
    finally:
        await peers.close()
        await responder.stop()


def is_up(peers: Peers) -> bool:
    """Return whether both the control link and the bulk link to n2 are connected."""
    return all(channel["n2"]._link is not None for channel in (peers._control, peers._bulk))


def read(path: str, name: str) -> Read:
    return Read(path, name)
