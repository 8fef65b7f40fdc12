"""The requesting side of the links between nodes: two persistent connections to every other node.

One connection carries the register protocol and pings, the other parts and pages of lists, so that a small request
never waits behind 8 MiB. Every request has a deadline and gets exactly one answer: a reply or an error. Nothing is
retried here; the protocol above knows what a retry means.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, cast

import msgspec
import structlog

from impl.base.errors import AmberioError, PeerError
from impl.base.model import AcceptedPage, Ballot, Rows
from impl.bodies.shard import Piece
from impl.cluster import wire
from impl.cluster.channel import PING_S, Channel
from impl.cluster.endpoint import Endpoint
from impl.cluster.link import Link
from impl.cluster.liveness import PeerStatus
from impl.cluster.wire import Frame, FrameKind
from impl.protocol.liveness import VOUCH_S, IndirectProbe
from impl.protocol.messages import Archived, Refused, Reply, Request

SWEEP_S: Final = 0.05

OnReply = Callable[[str, Reply | AmberioError], None]

log = structlog.get_logger(__name__)


class _Channels(dict[str, Channel]):
    """The channels to all peers, by node id.

    An unknown id gives an unconnected channel, on which requests fail, because that node may just have left the
    cluster.
    """

    def __init__(self, name: str, endpoint: Endpoint) -> None:
        self._name = name
        self._endpoint = endpoint

    def add(self, node: str, address: tuple[str, int]) -> None:
        self[node] = Channel(node, address, self._name, self._endpoint)

    def __missing__(self, node: str) -> Channel:
        return Channel(node, ("no address", 0), self._name, self._endpoint)


class Peers:
    """The client through which a node sends requests to its peers. `addresses` maps node ids to (host, port).

    No request is retried. Methods that wait for a response raise the errors of `Channel.converse`, usually PeerError,
    unless they say otherwise.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        addresses: Mapping[str, tuple[str, int]],
    ) -> None:
        self.nodes = tuple(addresses)
        self._identity = endpoint.identity
        self._clock = endpoint.clock
        self._disk_generations = endpoint.disk_generations
        self._liveness = endpoint.liveness
        self._liveness.subscribe(self._ping_all)
        self._pulse = endpoint.liveness.pulse
        endpoint.version.follow(lambda _: self._ping_all())
        self._control, self._bulk = _Channels("control", endpoint), _Channels("bulk", endpoint)
        self._addresses: Mapping[str, tuple[str, int]] = {}
        self._dialling: dict[Channel, asyncio.Task[None]] = {}
        self._watching: asyncio.Task[None] | None = None
        self.follow(addresses)

    def open(self) -> None:
        """Start the background tasks that connect to the peers, ping them, and time out requests."""
        self._dial()
        self._watching = asyncio.get_running_loop().create_task(self._watch())

    def follow(self, addresses: Mapping[str, tuple[str, int]]) -> None:
        """Replace the set of peers, connecting to new ones and disconnecting those that were removed or have moved."""
        before, self._addresses = self._addresses, addresses
        self._ping_all()  # this spreads the epoch, also to those that are out now
        for channels in (self._control, self._bulk):
            for gone in [channels.pop(node) for node in before if before[node] != addresses.get(node)]:
                if gone in self._dialling:
                    self._dialling.pop(gone).cancel()
                asyncio.get_running_loop().call_soon(gone.hang_up, "the membership has changed")
            for node, address in addresses.items():
                if node not in channels:
                    channels.add(node, address)
        if self._watching is not None:
            self._dial()

    def _dial(self) -> None:
        for channel in (*self._control.values(), *self._bulk.values()):
            if channel not in self._dialling:
                self._dialling[channel] = asyncio.get_running_loop().create_task(channel.keep())

    async def close(self, reason: str = "this node stops") -> None:
        """Close all connections; pending requests fail."""
        tasks = [task for task in (*self._dialling.values(), self._watching) if task is not None]
        self._watching = None
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for channel in (*self._control.values(), *self._bulk.values()):
            channel.hang_up(reason)

    def start(self, nodes: Sequence[str], request: Request, timeout_s: float, on_reply: OnReply) -> None:
        """Send a register request (Prepare, Accept or Read) to several peers without waiting.

        `on_reply` is called exactly once for each peer, with its id and either its reply or an error. The call may be
        immediate, and comes at the latest when `timeout_s` expires.
        """
        payload = wire.encode(request)
        deadline_s = self._clock.monotonic_s() + timeout_s
        for node in nodes:
            self._control[node].ask(FrameKind.ASK, payload, deadline_s, partial(_replied, on_reply, node))

    async def ask(self, node: str, request: Request, timeout_s: float) -> Reply | AmberioError:
        """Send a register request to one peer, and return its reply. An error is returned instead of being raised."""
        reply: asyncio.Future[Reply | AmberioError] = asyncio.get_running_loop().create_future()

        def on_response(_: str, response: Reply | AmberioError) -> None:
            if not reply.done():  # the caller may have been cancelled meanwhile
                reply.set_result(response)

        self.start((node,), request, timeout_s, on_response)
        return await reply

    async def put_part(
        self, node: str, slot: int, digest: str, chunks: Sequence[bytes], timeout_s: float, is_of_upload: bool = False
    ) -> None:
        """Store a part on a node; returns when it is on disk there. Raises DiskFull, PeerError."""
        header = wire.PartHeader(slot, digest, sum(map(len, chunks)), is_of_upload=is_of_upload)
        await self._bulk[node].converse(FrameKind.PUT_PART, wire.encode(header), timeout_s, chunks)

    async def get_part(self, node: str, slot: int, digest: str, timeout_s: float) -> list[bytes]:
        """Fetch a part from a peer, and return its chunks. The caller must verify them against the digest.

        Raises:
            NeverWritten: The peer does not have the part.
            PeerError: The request failed.
        """
        header = wire.PartHeader(slot, digest, 0)
        return (await self._bulk[node].converse(FrameKind.GET_PART, wire.encode(header), timeout_s))[3]

    async def get_range(self, node: str, slot: int, digest: str, span: range, timeout_s: float) -> bytes:
        """Fetch a non-empty byte range of a part from a peer, which has verified it. Raises as `get_part` does."""
        return (await self._get_range(node, wire.PartHeader(slot, digest, len(span), offset=span.start), timeout_s))[1]

    async def put_shard(self, node: str, header: wire.PartHeader, chunks: Sequence[bytes], timeout_s: float) -> str:
        """Store an erasure-coded shard on a peer, and return the peer's trace event id. Raises DiskFull, PeerError."""
        response = await self._bulk[node].converse(FrameKind.PUT_PART, wire.encode(header), timeout_s, chunks)
        return wire.decode(response[2], type=str)

    async def get_shard(self, node: str, slot: int, name: str, span: range, timeout_s: float) -> Piece:
        """Fetch a byte range of a shard's content from a peer, which has verified it.

        Raises:
            NeverWritten: The peer does not have the shard.
            PeerError: The request failed, or the bytes were corrupted in transit.
        """
        header, content = await self._get_range(
            node, wire.PartHeader(slot, "", len(span), name, offset=span.start), timeout_s
        )
        return Piece(header.shard_digests, content)

    async def _get_range(self, node: str, request: wire.PartHeader, timeout_s: float) -> tuple[wire.PartHeader, bytes]:
        channel = self._bulk[node]
        link = channel.link  # The response arrives on this link, which may be replaced before it is verified.
        _, _, response, chunks = await channel.converse(FrameKind.GET_PART, wire.encode(request), timeout_s)
        header = wire.decode(response, type=wire.PartHeader)
        return header, await _authentic(node, link, header, chunks)

    async def call_about_shards(self, node: str, payload: bytes, timeout_s: float, *, is_brief: bool) -> bytes:
        """Send an encoded call of impl/node/erasure/calls.py to a peer, and return its encoded response.

        If `is_brief` is true, the call uses the control link, so that it does not wait behind parts. Raises PeerError.
        """
        return await (self._control if is_brief else self._bulk)[node].call(FrameKind.SHARDS, payload, bytes, timeout_s)

    async def call_cache(self, node: str, payload: bytes, timeout_s: float, *, is_brief: bool) -> tuple[bytes, bytes]:
        """Send an encoded call to a peer's cache, and return its encoded response and the bytes of any pages.

        If `is_brief` is true, the call uses the control link, so that it does not wait behind parts.

        Raises:
            PeerError: The request failed, or the pages do not match their digest.
        """
        channel = (self._control if is_brief else self._bulk)[node]
        link = channel.link  # The response arrives on this link, which may be replaced before it is verified.
        kind, _, response, chunks = await channel.converse(FrameKind.CACHE, payload, timeout_s)
        if kind is not FrameKind.PART_FOLLOWS:
            return response, b""
        header = wire.decode(response, type=wire.PartHeader)
        return header.cache_response, await _authentic(node, link, header, chunks)

    def distrust(self, node: str, reason: str) -> None:
        """Close the bulk link to a peer after a digest mismatch.

        Peers verify data before they send it, so the data was corrupted in transit.
        """
        self._bulk[node].distrust(reason)

    async def scan(self, node: str, scan: wire.Scan, timeout_s: float) -> Rows:
        """Return a page of a peer's local registers in a range of paths, without bodies. Raises PeerError."""
        return await self._bulk[node].call(FrameKind.SCAN, scan, Rows, timeout_s)

    async def at(self, node: str, paths: list[str], timeout_s: float) -> Rows:
        """Return a peer's local registers for the given paths, without bodies.

        For tombstones, only the ballots are returned. Raises PeerError.
        """
        return await self._bulk[node].call(FrameKind.AT, paths, Rows, timeout_s)

    async def lacking(self, node: str, deletions: Sequence[tuple[str, Ballot]], timeout_s: float) -> list[str]:
        """Return the paths of the deletions that a peer has not accepted at the given ballots. Raises PeerError."""
        return await self._bulk[node].call(FrameKind.HAVE, list(deletions), list[str], timeout_s)

    async def digests(self, node: str, timeout_s: float) -> dict[int, int]:
        """Return a peer's digest of each slot in which it has accepted anything, by slot. Raises PeerError."""
        return await self._bulk[node].call(FrameKind.DIGESTS, None, dict[int, int], timeout_s)

    async def accepted(
        self, node: str, slots: list[int], after: str | None, limit: int, timeout_s: float
    ) -> AcceptedPage:
        """Return a page of the paths and ballots that a peer has accepted in the given slots.

        The peer examines its next `limit` registers after the path `after`, or from the start if that is None. Raises
        PeerError.
        """
        return await self._bulk[node].call(
            FrameKind.ACCEPTED, wire.AskAccepted(slots, after, limit), AcceptedPage, timeout_s
        )

    def report_archived(self, nodes: Sequence[str], archived: Archived) -> None:
        """Notify peers that an object has been shipped to its origin. Unreachable peers miss the notice."""
        payload = wire.encode(archived)
        for node in nodes:
            self._control[node].notify(FrameKind.ARCHIVED, payload)

    def report_chosen(self, node: str, deletions: list[tuple[str, Ballot]]) -> None:
        """Notify a peer of deletions that a write quorum has accepted. An unreachable peer finds out by itself."""
        self._control[node].notify(FrameKind.CHOSEN, wire.encode(deletions))

    def report_refused(self, nodes: Sequence[str], refused: Refused) -> None:
        """Notify peers that the origin has refused an object. Unreachable peers find out by themselves."""
        payload = wire.encode(refused)
        for node in nodes:
            self._control[node].notify(FrameKind.REFUSED, payload)

    async def report_behind(self, node: str, path: str, source: str, accepted: Ballot, timeout_s: float) -> None:
        """Notify a peer that it lacks the head which the node `source` accepted at a ballot. Raises PeerError."""
        await self._bulk[node].converse(FrameKind.BEHIND, wire.encode(wire.Behind(path, source, accepted)), timeout_s)

    async def recall(self, node: str, path: str, timeout_s: float) -> None:
        """Make a peer release its read lease on a path, and wait for its confirmation. Raises PeerError."""
        await self._control[node].converse(FrameKind.RECALL, wire.encode(path), timeout_s)

    async def call(self, node: str, payload: bytes, timeout_s: float) -> bytes:
        """Send an encoded call about slot moves or copies (impl/node/membership/calls.py), and return the response.

        Raises PeerError.
        """
        return await self._control[node].call(FrameKind.CALL, payload, bytes, timeout_s)

    async def ask_disk_generation(self, node: str, timeout_s: float) -> wire.DiskGeneration:
        """Return the disk generation and watermarks that a peer has recorded for this node. Raises PeerError."""
        return await self._control[node].call(
            FrameKind.ASK_DISK_GENERATION, self._identity.node_id, wire.DiskGeneration, timeout_s
        )

    def newest_version(self, node: str) -> int | None:
        """Return the newest cluster version that a peer's release supports, or None if the peer is not connected."""
        channel = self._control[node]
        return channel.newest_version if channel.is_connected else None

    async def prepare_version(self, node: str, version: int, timeout_s: float) -> str | None:
        """Make a peer convert its disks to the format of a cluster version, and enter this node's current version.

        Returns:
            The id of the peer's trace event, or None if the peer writes no trace.

        Raises:
            PeerError: The request failed, or the peer's release does not support the version.
            DiskFull: The peer has no space.
        """
        channel = self._control[node]
        if channel.newest_version < version:
            raise PeerError(f"{node} has gone back to an earlier release")
        return await channel.call(FrameKind.PREPARE_VERSION, version, cast(type[str | None], str | None), timeout_s)

    def link_to(self, node: str) -> object:
        """Return an opaque token of the control link to a peer, which changes on reconnection; None without a link."""
        return self._control[node].link

    def has_refused(self, node: str) -> bool:
        """Return whether the latest failed attempt to connect to a peer was rejected, as opposed to timing out."""
        return self._control[node].has_refused

    async def fence_disk(
        self, node: str, disk_generation: int, cause: str, slots: tuple[int, ...] | None, timeout_s: float
    ) -> str:
        """Make a peer record this node's new disk generation durably, and drop messages from earlier generations.

        Repeating the request is harmless.

        Args:
            cause: The id of this node's trace event for the new generation.
            slots: The slots that this node lost, or None for all of them.

        Returns:
            The id of the peer's trace event.

        Raises:
            PeerError: The request failed.
        """
        fence = wire.FenceDisk(self._identity.node_id, disk_generation, cause, slots)
        return await self._control[node].call(FrameKind.FENCE_DISK, fence, str, timeout_s)

    async def known(self, node: str, request: wire.AskKnown, timeout_s: float) -> wire.KnownPage:
        """Return a page of the paths that a peer knows in some slots, to rebuild a lost disk. Raises PeerError."""
        return await self._bulk[node].call(FrameKind.KNOWN, request, wire.KnownPage, timeout_s)

    async def reconnect(self, node: str, timeout_s: float) -> None:
        """Close and reopen both links to a peer, waiting up to `timeout_s` for each step (see `Channel.renew`)."""
        for channel in [channels[node] for channels in (self._bulk, self._control) if node in channels]:
            await channel.renew(timeout_s)

    def leave_earlier(self, node: str, disk_generation: int) -> None:
        """Close the links to a node that were opened in earlier disk generations; pending requests fail."""
        for channels in (self._control, self._bulk):
            if node in channels:
                channels[node].leave_earlier(disk_generation)

    def dialled_by(self, node: str) -> None:
        """Retry any broken links to a peer immediately, because that peer has just connected to this node."""
        for channels in (self._control, self._bulk):
            if node in channels:
                channels[node].is_back()

    async def probe(self, node: str) -> bool:
        """Ping a peer on behalf of a third node that cannot reach it, and return whether the peer responded."""
        if node not in self._control:
            return False
        try:
            await self._control[node].converse(FrameKind.PING, self._pulse(), VOUCH_S)
        except AmberioError:
            return False
        return True

    def statuses(self) -> dict[str, PeerStatus]:
        """Return the status of each peer, by node id.

        An otherwise healthy peer is suspect if its control link is silent, or if its bulk link does not lead to the
        same process. The two links reconnect separately.
        """
        return {node: self._status(node) for node in self._control}

    def silent_s(self, node: str) -> float:
        """Return for how long a peer has been silent with a request outstanding, or 0. Use this only as a hint."""
        return self._control[node].silent_s() if node in self._control else 0.0

    def unreachable(self) -> dict[str, str]:
        """Return the last connection error of each peer that has no working control link, by node id."""
        return {node: channel.last_error for node, channel in self._control.items() if not channel.is_connected}

    def _status(self, node: str) -> PeerStatus:
        seen, control = self._liveness.status(node), self._control[node]
        is_suspect = control.is_silent or self._bulk[node].peer_process != control.peer_process
        return PeerStatus("suspect", seen.incarnation) if is_suspect and seen.status == "healthy" else seen

    def _ping_all(self) -> None:
        now_s = self._clock.monotonic_s()
        for channel in self._control.values():
            channel.ping(now_s)

    def _ask_others(self, probe: IndirectProbe) -> None:
        """Ask other nodes to ping one that this node cannot reach."""
        payload = wire.encode(probe.node)
        deadline_s = self._clock.monotonic_s() + VOUCH_S

        def on_response(response: Frame | AmberioError) -> None:
            if isinstance(response, AmberioError) or response[0] is not FrameKind.RESPONSE:
                return
            if wire.decode(response[2], type=bool):
                self._liveness.vouched(probe.node)

        for other in probe.through:
            self._control[other].ask(FrameKind.PROBE, payload, deadline_s, on_response)

    async def _watch(self) -> None:
        """Time out requests, and detect silent connections."""
        ping_s = 0.0
        while True:
            await self._clock.sleep(SWEEP_S)
            now_s = self._clock.monotonic_s()
            is_ping_due = now_s >= ping_s
            if is_ping_due:
                ping_s = now_s + PING_S
            try:
                self._check_channels(now_s, is_ping_due)
            except Exception:  # this must continue for as long as the node runs
                log.exception("the links to other nodes could not be checked")

    def _check_channels(self, now_s: float, is_ping_due: bool) -> None:
        for channel in (*self._control.values(), *self._bulk.values()):
            channel.sweep(now_s)
            if is_ping_due:
                channel.ping(now_s)
        if is_ping_due:
            for node, channel in self._bulk.items():
                channel.leave_if_older(self._control[node])
        for probe in self._liveness.tick():
            if self._disk_generations.own:  # an uninitialised node does not ask others to probe
                self._ask_others(probe)


async def _authentic(node: str, link: Link | None, header: wire.PartHeader, chunks: Sequence[bytes]) -> bytes:
    """Return the joined chunks of a response if they match the GMAC in its header, or else raise PeerError."""
    assert link is not None
    if (content := await link.authentic_pages(chunks, header.digest)) is None:
        link.distrust(reason := f"bytes from {node} do not match their digest")
        raise PeerError(reason)
    return content


def _replied(on_reply: OnReply, node: str, received: Frame | AmberioError) -> None:
    reply: Reply | AmberioError
    try:
        reply = received if isinstance(received, AmberioError) else wire.decode_response(received[2])
    except msgspec.DecodeError as error:
        reply = PeerError(f"{node} sent an invalid response: {error}")
    on_reply(node, reply)
