"""Authenticates and tracks the links that other nodes open to this one.

An uninitialised node does not know its disk generation yet (impl/node/startup/bootstrap.py). It runs only this part of
the peer server, and admits only other uninitialised nodes. This module also responds to the few requests that an
uninitialised node may send to any node.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final, Protocol

import structlog

from impl.base.errors import AmberioError
from impl.cluster import wire
from impl.cluster.endpoint import Endpoint
from impl.cluster.handshake import Greeting, LinkRefused, Seals, greet, refusal
from impl.cluster.link import Link
from impl.cluster.wire import Frame, FrameKind
from impl.protocol.upgrade import UNDECIDED

CONFIRM_S: Final = 5.0
"""The time in which a dialler must prove that it has the session key. It may first have to sync its disks."""
OPENING_MAX: Final = 256
"""The limit on concurrent handshakes. Beyond it the oldest is dropped, as it is most likely a replayed greeting."""

log = structlog.get_logger(__name__)


class Upgraded(Protocol):
    """An HTTP request that asks to switch its connection to the peer protocol."""

    @property
    def method(self) -> str: ...
    @property
    def path(self) -> str: ...
    @property
    def headers(self) -> Mapping[bytes, bytes]: ...


@dataclass(frozen=True)
class Dialler:
    """The node that opened a link; `disk_generation` is 0 if it is uninitialised."""

    node: str
    channel: str
    disk_generation: int
    versions: tuple[int, int]
    """The cluster versions in the handshake: this node's, and the dialler's."""


class PeerListener:
    """The acceptor of incoming peer links, which completes their handshakes and tracks the open ones.

    Args:
        members: The ids of the other nodes that may connect. After epoch 0, the current membership is used instead.
        on_frame: The handler of frames from initialised nodes, or None if this node is uninitialised.
        on_dialled: Called with the peer's id for each new link, except from an uninitialised peer to an initialised
            node.
        has_served: Whether this node has served before. If not, it reports its cluster version as undecided.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        members: Collection[str],
        on_frame: Callable[[Link, Frame], None] | None,
        on_dialled: Callable[[str], None],
        *,
        has_served: bool = True,
    ) -> None:
        self._has_served = has_served
        self._endpoint = endpoint
        self._disk_generations = endpoint.disk_generations
        self._refusals = endpoint.refusals
        self._members = members
        self._on_frame = on_frame or self.respond_uninitialised
        self._is_uninitialised = on_frame is None
        self._on_dialled = on_dialled
        self._links: dict[Link, Dialler] = {}
        self._opening: dict[asyncio.Task[None], None] = {}

    def upgrade(self, request: Upgraded, transport: asyncio.Transport, leftover: bytes) -> None:
        """Take over an HTTP connection, and perform the peer handshake on it.

        `leftover` has the bytes that arrived after the request. A refused peer is sent the reason, and changes no state
        here.
        """
        try:
            secret, identity, nonce = self._endpoint.secret, self._endpoint.identity, self._endpoint.random.token()
            epoch, epochs = self._endpoint.epoch, self._endpoint.epochs
            # one that was removed must be able to learn of that
            members = epochs.current.nodes() if epochs is not None and epoch else self._members
            own, version = self._disk_generations.own, self._endpoint.version.current
            greeting = greet(secret, identity, own, nonce, members, request.headers, epoch=epoch, version=version)
            dialler = self._dialler(greeting)
        except LinkRefused as refused:
            self._refusals.add("refused a link", _address(transport), refused)
            transport.write(refusal(refused))
            transport.close()
            return
        confirming = _Confirming(greeting.seals, transport)
        transport.set_protocol(confirming)
        transport.write(greeting.response)
        if leftover:
            confirming.data_received(leftover)
        if len(self._opening) >= OPENING_MAX:
            next(iter(self._opening)).cancel()
        task = asyncio.get_running_loop().create_task(self._open_once_confirmed(dialler, confirming, transport))
        self._opening[task] = None
        task.add_done_callback(self._opening.pop)

    def dialler(self, link: Link) -> Dialler | None:
        """Return the identity of the peer that opened a link, or None if the link has closed."""
        return self._links.get(link)

    def hang_up_on_earlier(self, node: str, disk_generation: int) -> None:
        """Close the links that a node opened in earlier disk generations."""
        for link, dialler in tuple(self._links.items()):
            if dialler.node == node and dialler.disk_generation < disk_generation:
                link.close(f"it has disk generation {dialler.disk_generation}, and {node} has {disk_generation}")

    def report_watermarks(self) -> None:
        """Send the watermarks of this node's disks on all incoming control links, ahead of any later votes."""
        report = self._endpoint.liveness.own_watermarks()
        for link, dialler in self._links.items():
            if dialler.channel == "control":
                link.send(FrameKind.WATERMARKS, 0, report)

    def close(self, reason: str = "this node stops") -> None:
        """Close all links."""
        for link in tuple(self._links):
            link.close(reason)
        for task in self._opening:
            task.cancel()

    def respond_uninitialised(self, link: Link, received: Frame) -> None:
        """Respond to PING or ASK_DISK_GENERATION, the only requests that an uninitialised node may send.

        Raises:
            BadFrame: The frame is of any other kind.
        """
        kind, request_id, payload, _ = received
        if kind is FrameKind.PING:  # ignore its view of the cluster: it does not serve
            link.send(FrameKind.PONG, request_id, self._endpoint.liveness.pulse())
        elif kind is FrameKind.ASK_DISK_GENERATION:
            node = wire.decode(payload, type=str)
            disk_generation = wire.DiskGeneration(
                self._disk_generations.of(node),
                {**self._endpoint.liveness.watermarks_of(node), **self._endpoint.identity.restored_watermarks},
                not self._is_uninitialised,
                self._endpoint.version.current if self._has_served else UNDECIDED,
                self._endpoint.identity.restored_epoch,
                self._endpoint.identity.cluster_token,
                self._endpoint.identity.is_withdrawn,
            )
            link.send(FrameKind.RESPONSE, request_id, wire.encode(disk_generation))
        else:
            raise wire.BadFrame(f"a {kind.name} of an uninitialised node")

    def _dialler(self, greeting: Greeting) -> Dialler:
        hello = greeting.hello
        self._disk_generations.admit(hello.sender, hello.disk_generation)
        if hello.disk_generation and (self._is_uninitialised or not self._disk_generations.own):
            raise LinkRefused(
                "starting",
                "this node is asking the others whether its disk is new; until it knows, it serves no requests",
            )
        return Dialler(
            hello.sender, hello.channel, hello.disk_generation, (self._endpoint.version.current, hello.version)
        )

    async def _open_once_confirmed(
        self, dialler: Dialler, confirming: "_Confirming", transport: asyncio.Transport
    ) -> None:
        """Open the link once the dialler has proved that its greeting is not a replay.

        Until then the greeting has no effect.
        """
        try:
            async with asyncio.timeout(CONFIRM_S):
                await confirming.done
            if self._disk_generations.must_record(dialler.node, dialler.disk_generation):
                transport.pause_reading()
                await self._disk_generations.learn(dialler.node, dialler.disk_generation)
                transport.resume_reading()
            if dialler.versions[1] > self._endpoint.version.current:
                transport.pause_reading()
                await self._endpoint.version.admit(dialler.versions[1])
                transport.resume_reading()
            self._disk_generations.admit(dialler.node, dialler.disk_generation)
        except TimeoutError:
            silence = LinkRefused(
                "silence", f"it claimed to be {dialler.node} but did not prove that it has the session's key"
            )
            self._refusals.add("refused a link", _address(transport), silence)
        except LinkRefused as refused:
            self._refusals.add("refused a link", _address(transport), refused)
        except ConnectionResetError as error:  # a node closes its links when its bootstrap ends, or it stops
            log.debug("connection lost", peer=dialler.node, reason=str(error))
        except AmberioError as error:
            log.warning("refused a link", peer=dialler.node, text=str(error))
        else:
            if not transport.is_closing():
                self._open(dialler, confirming, transport)
        finally:
            if confirming.done.done() and not confirming.done.cancelled():
                confirming.done.exception()  # mark the error as retrieved, even if nobody awaits it
            if transport.get_protocol() is confirming:
                transport.abort()

    def _open(self, dialler: Dialler, confirming: "_Confirming", transport: asyncio.Transport) -> None:
        on_frame = self._on_frame if dialler.disk_generation else self.respond_uninitialised
        link = Link(self._endpoint, on_frame, self._lost, confirming.seals, dialler.versions)
        # a node keeps one connection for each channel, so an earlier one is half open, and nothing else would close it
        for earlier, kept in tuple(self._links.items()):
            if (kept.node, kept.channel) == (dialler.node, dialler.channel):
                earlier.close("the node has reconnected")
        self._links[link] = dialler
        transport.set_protocol(link)
        link.opened(transport, confirming.leftover)
        if dialler.disk_generation or not self._disk_generations.own:
            self._on_dialled(dialler.node)

    def _lost(self, link: Link, reason: str) -> None:
        self._links.pop(link, None)


class _Confirming(asyncio.Protocol):
    """A connection after the dialler's greeting. `done` resolves once the dialler has sealed an empty record.

    `leftover` has the bytes that came after that record.
    """

    def __init__(self, seals: Seals, transport: asyncio.Transport) -> None:
        self.seals = seals
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.leftover = b""
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self.leftover += data
        if self.done.done() or len(self.leftover) < wire.RECORD.size:
            return
        length, tag = wire.RECORD.unpack_from(self.leftover)
        self.leftover = self.leftover[wire.RECORD.size :]
        if length == 0 and self.seals.receiving.fits(tag, b""):
            self.done.set_result(None)
        else:
            self.done.set_exception(
                LinkRefused("forged", "it does not have the session's key: its greeting was replayed")
            )

    def connection_lost(self, error: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(ConnectionResetError("it closed the connection right after its greeting"))


def _address(transport: asyncio.Transport) -> str:
    address = transport.get_extra_info("peername")
    return str(address[0]) if isinstance(address, tuple) else "unknown"
