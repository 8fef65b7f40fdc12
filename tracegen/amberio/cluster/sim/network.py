"""Simulated connections between nodes, which can be slow, stall, break or become half-open.

A stream keeps its bytes in order, as TCP does. On control connections, which carry the register protocol, frames can
also be dropped, duplicated or reordered: the protocol must tolerate this, and other kinds of networks do it. The server
would detect it, as its records are sealed (impl/cluster/wire.py); so this network knows the cluster's secret, and seals
each frame again on arrival. Each ordered pair of nodes has a `Way`, which the harness changes during a run.
"""

import asyncio
import contextvars
import random
from collections.abc import Callable, Iterator
from typing import Any, Final

from impl.cluster.handshake import overheard
from impl.cluster.listener import Upgraded
from impl.cluster.secret import Secret
from impl.cluster.wire import HEADER, RECORD, Seal, record
from tracegen.backends.sim.glitch import Glitch, glitch_of_call
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.bandwidth import Channel

SWITCHING: Final = b"HTTP/1.1 101 "
CONTROL: Final = b'"channel":"control"'
NEXT_S: Final = 1e-7
"""The minimum time between the arrivals of consecutive writes on a stream, which keeps them in order."""
DIAL_AGAIN_S: Final = 0.05
LATE_S: Final = 0.05
"""The maximum extra delay of a frame that a fault reorders."""
WINDOW_BYTES: Final = 32 * 1024
"""The number of bytes in flight on a stream above which the sender of a part must wait."""
SPLIT_EVERY: Final = 7
"""The interval, in deliveries, at which a delivery is split in two, because TCP has no message boundaries."""
BODY_BYTES_MIN: Final = 10_000
"""The minimum size of a write that is assumed to carry object data: a piece of a part or a shard."""
RESET_AFTER_S: Final = {"failed_call": 0.0, "lost_response": 0.02}

Accept = Callable[[Upgraded, asyncio.Transport, bytes], None]


class Way:
    """The latency, faults and counters of one direction of a simulated link between two nodes.

    `drop`, `double`, `overtake` and `alter` are the probabilities that a control frame is lost, duplicated, reordered
    or corrupted. If `is_mute` is true, a node that writes to a half-open connection gets no reset.
    """

    def __init__(self, target: str) -> None:
        self.target = target
        self.is_cut = False
        self.is_stalled = False
        self.is_mute = False
        self.delay_s = 0.0
        self.jitter_s = 0.0
        self.channel: Channel | None = None
        self.drop = 0.0
        self.double = 0.0
        self.overtake = 0.0
        self.alter = 0.0
        self.bodies_to_alter = 0
        self.passed_bytes = 0
        self.mangled_frames = 0
        self.vanished_bytes = 0  # sent to ends that no longer exist
        self.held: list[tuple[Stream, bytes | None]] = []  # None: the sending end was closed


class Hello:
    """The parsed HTTP request with which a node upgrades a connection to the framed protocol between nodes."""

    def __init__(self, text: bytes) -> None:
        head = text.split(b"\r\n\r\n")[0].decode("latin-1").split("\r\n")
        self.method, self.path = head[0].split()[:2]
        pairs = [line.split(": ", 1) for line in head[1:]]
        self.headers = {name.lower().encode(): value.encode("latin-1") for name, value in pairs}


class Stream(asyncio.Transport):
    """The asyncio transport for one end of a simulated connection.

    Written bytes arrive at the opposite end, `other`, in the context of that end's node.
    """

    def __init__(self, network: "SimNetwork", way: Way, context: contextvars.Context) -> None:
        super().__init__()
        self.other: Stream
        self.context = context
        self.seal: Seal | None = None  # for incoming records; on control connections, after the handshake
        self.is_half_open = False
        self._network = network
        self._way = way
        self._protocol: asyncio.Protocol | None = None
        self._accept: Accept | None = None
        self._is_closed = False
        self._is_reading = True
        self._unread: list[bytes] = []
        self._free_at_s = 0.0
        self.confirmed_s = 0.0
        self._on_its_way_bytes = 0
        self._deliveries = 0
        self._greeting = b""

    def join(self, protocol: asyncio.Protocol | None, accept: Accept | None) -> None:
        self._protocol, self._accept = protocol, accept

    # -- the transport interface, for the node's code

    def write(self, data: Any) -> None:
        if self._is_closed:
            return
        self._network.carry(self, self._way, bytes(data))
        if self.seal is None:
            self._count(len(data))
        if self._greeting and CONTROL in self._greeting and data.startswith(SWITCHING):
            self.seal, self.other.seal = overheard(self._network.secret, self._greeting, data)
        self._greeting = b""

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        assert isinstance(protocol, asyncio.Protocol)
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        assert self._protocol is not None
        return self._protocol

    def is_closing(self) -> bool:
        return self._is_closed

    def close(self) -> None:
        self.abort()

    def abort(self) -> None:
        """Close this end at once. The other end is notified after all earlier data, but not during a stall."""
        if self._is_closed:
            return
        self._is_closed = True
        self._network.ended(self, self._way)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        return None

    def get_write_buffer_size(self) -> int:
        return max(0, self._on_its_way_bytes - WINDOW_BYTES)

    def _count(self, more_bytes: int) -> None:
        """Adjust the number of bytes in flight, and pause or resume the writer if it crosses `WINDOW_BYTES`."""
        was_full = self.get_write_buffer_size() > 0
        self._on_its_way_bytes += more_bytes
        if self._protocol is None or self._is_closed or was_full == (self.get_write_buffer_size() > 0):
            return
        if was_full:
            self._protocol.resume_writing()
        else:
            self._protocol.pause_writing()

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        unread, self._unread = self._unread, []
        for data in unread:
            self.arrive(data)

    # -- for the network

    @property
    def way(self) -> Way:
        return self._way

    @property
    def is_closed(self) -> bool:
        return self._is_closed

    def in_order_s(self, at_s: float) -> float:
        """Reserve and return the arrival time of the next write: `at_s`, or later if it would overtake another."""
        self._free_at_s = max(at_s, self._free_at_s + NEXT_S)
        return self._free_at_s

    def arrive(self, data: bytes) -> None:
        if self._is_closed:
            return
        if not self._is_reading:
            self._unread.append(data)
            return
        if self.seal is None:
            self.other._count(-len(data))
        if self._protocol is None:
            self._upgrade(data)
            return
        self._deliveries += 1
        at = 0 if self._deliveries % SPLIT_EVERY else self._deliveries // SPLIT_EVERY % max(1, len(data))
        if data.startswith(SWITCHING):
            at = len(data) // 2  # as the first delivery, it would never be split
        for piece in (data[:at], data[at:]):
            if piece and not self._is_closed:
                self._protocol.data_received(piece)

    def lose(self, error: Exception | None) -> None:
        """Close this end, and call its protocol's `connection_lost` with `error`. Do nothing if it is closed."""
        if self._is_closed:
            return
        self._is_closed = True
        if self._protocol is not None:
            self._protocol.connection_lost(error)

    def forget(self) -> None:
        """Close this end without notifying its protocol, because its node is dead."""
        self._is_closed = True

    def leave_half_open(self) -> None:
        """Mark the other end as gone without notice, so that everything written at this end is lost."""
        self.is_half_open = True

    def _upgrade(self, data: bytes) -> None:
        assert self._accept is not None
        self._greeting = data
        self._accept(Hello(data), self, b"")


class SimNetwork:
    """The simulated links and connections between the nodes of a cluster.

    `latency_s` is the minimum and maximum one-way latency without faults. The network needs the cluster's `secret` to
    seal control frames again after it has dropped, duplicated or reordered some.
    """

    def __init__(
        self,
        loop: SimLoop,
        names: tuple[str, ...],
        draw: random.Random,
        latency_s: tuple[float, float],
        bytes_per_s: float,
        secret: Secret,
    ) -> None:
        self.secret = secret
        pairs = [(source, target) for source in names for target in names if source != target]
        self.ways = {pair: Way(pair[1]) for pair in pairs}
        self._loop = loop
        self._draw = draw
        self._low_s = latency_s[0]
        self._span_s = latency_s[1] - latency_s[0]
        self._bytes_per_s = bytes_per_s
        self._listening: dict[str, tuple[Accept, contextvars.Context]] = {}
        self._dark: set[str] = set()
        self._ends: dict[tuple[str, str], list[Stream]] = {pair: [] for pair in pairs}
        self._probes: dict[tuple[str, str], list[asyncio.Future[None]]] = {pair: [] for pair in pairs}

    # -- nodes start and stop

    def listen(self, name: str, accept: Accept, context: contextvars.Context) -> None:
        self._dark.discard(name)
        self._listening[name] = (accept, context)

    def unlisten(self, name: str) -> None:
        self._listening.pop(name, None)

    def bury(self, name: str, *, is_silent: bool) -> None:
        """Close the listener and all connections of a node that has died.

        The peers see their connections close. If `is_silent` is true, the whole machine is down instead: their
        connections stay half-open, and attempts to connect hang.
        """
        self.unlisten(name)
        if is_silent:
            self._dark.add(name)
        for (source, target), ends in self._ends.items():
            if name not in (source, target):
                continue
            for near in ends:
                dead, other = (near, near.other) if source == name else (near.other, near)
                if dead.is_closed:
                    continue
                dead.forget()
                if is_silent:
                    other.leave_half_open()
                else:
                    self.ended(dead, dead.way)
            ends.clear()

    # -- for nodes

    def connections(self, source: str, target: str) -> list[Stream]:
        """Return the source's ends of the open connections that node `source` has made to node `target`."""
        open_ends = [end for end in self._ends[source, target] if not end.is_closed]
        self._ends[source, target] = open_ends
        return open_ends

    async def dial(self, source: str, target: str, factory: Callable[[], asyncio.Protocol]) -> None:
        """Connect node `source` to node `target`, and attach a protocol from `factory` to the source's end.

        The call waits for as long as the link is stalled or the target's machine is down.

        Raises:
            ConnectionRefusedError: The link is cut, or the target is unknown or not listening.
        """
        if (source, target) not in self.ways:
            raise ConnectionRefusedError(f"there is no host {target}")
        way, back = self.ways[source, target], self.ways[target, source]
        await asyncio.sleep(self.latency_s(way))
        while way.is_stalled or back.is_stalled or target in self._dark:  # noqa: ASYNC110 # no single event to wait for
            await asyncio.sleep(DIAL_AGAIN_S)
        listening = self._listening.get(target)
        if way.is_cut or listening is None:
            raise ConnectionRefusedError(f"{target} does not listen")
        accept, context = listening
        near = Stream(self, way, contextvars.copy_context())
        far = Stream(self, back, context.copy())
        near.other, far.other = far, near
        protocol = factory()
        near.join(protocol, None)
        far.join(None, accept)
        self._ends[source, target].append(near)
        protocol.connection_made(near)

    def latency_s(self, way: Way) -> float:
        latency_s = self._low_s + self._span_s * self._draw.random()
        if way.delay_s:
            latency_s += way.delay_s + self._draw.uniform(0, way.jitter_s)
        return latency_s

    def carry(self, end: Stream, way: Way, data: bytes) -> None:
        """Schedule the arrival of bytes written at `end`, subject to the latency and faults of the link `way`."""
        if way.channel:
            way.channel.send(end, len(data), lambda: self._propagate(end, way, data))
        else:
            self._propagate(end, way, data)

    def _propagate(self, end: Stream, way: Way, data: bytes) -> None:
        if way.is_stalled:
            way.held.append((end, data))
            return
        if end.is_half_open:
            self._vanish(end, way, data)
            return
        if glitch := glitch_of_call(self._loop.time(), way.target):
            self._disturb(end, glitch)
        way.passed_bytes += len(data)
        sealed = end.other.seal is not None and not data.startswith(SWITCHING)
        if sealed and (way.drop or way.double or way.overtake or way.alter) and len(data) > RECORD.size:
            self._mangle(end, way, data)
            return
        if way.bodies_to_alter and not sealed and len(data) >= BODY_BYTES_MIN:
            way.bodies_to_alter -= 1
            data = data[:-1] + bytes([data[-1] ^ 1])
        at_s = end.in_order_s(self._loop.time() + self.latency_s(way) + len(data) / self._bytes_per_s)
        if sealed:
            if len(data) == RECORD.size:
                end.other.confirmed_s = at_s  # the last record of the handshake, which no frame may overtake
            self._deliver_frames(end.other, b"".join(_records(data)), at_s)
        else:
            self._loop.call_at(at_s, end.other.arrive, data, context=end.other.context)

    def ended(self, end: Stream, way: Way) -> None:
        """Notify the opposite end that `end` has been closed, after all earlier data has arrived."""
        if way.channel:
            way.channel.send(end, 0, lambda: self._propagate_end(end, way))
        else:
            self._propagate_end(end, way)

    def _propagate_end(self, end: Stream, way: Way) -> None:
        if way.is_stalled:
            way.held.append((end, None))
            return
        if end.is_half_open:
            return
        at_s = end.in_order_s(self._loop.time() + self.latency_s(way))
        self._loop.call_at(at_s, end.other.lose, None, context=end.other.context)

    # -- for the harness

    def open(self, source: str, target: str) -> None:
        """Repair the link from `source` to `target`, and send the data that a stall has held back."""
        way = self.ways[source, target]
        way.is_cut = way.is_stalled = way.is_mute = False
        way.delay_s = way.jitter_s = way.drop = way.double = way.overtake = way.alter = 0.0
        held, way.held = way.held, []
        for end, data in held:
            if data is None:
                self._propagate_end(end, way)
            else:
                self._propagate(end, way, data)

    def reset(self, source: str, target: str) -> int:
        """Reset both ends of all connections from `source` to `target`, including probes, and return their number."""
        broken = self.connections(source, target)
        error = ConnectionResetError("connection reset")
        for near in broken:
            for end in (near, near.other):
                self._loop.call_soon(end.lose, error, context=end.context)
        probes, self._probes[source, target] = self._probes[source, target], []
        for probe in probes:
            if not probe.done():
                probe.set_result(None)
        return len(broken) + len(probes)

    def probe(self, source: str, target: str) -> "asyncio.Future[None]":
        """Simulate an idle test connection on a link, and return a future that completes when it is reset."""
        probe: asyncio.Future[None] = self._loop.create_future()
        self._probes[source, target].append(probe)
        return probe

    def halve(self, source: str, target: str) -> int:
        """Make all connections from `source` to `target` half-open, and return their number.

        A random end of each connection is broken, and the other end is not notified.
        """
        for way in (self.ways[source, target], self.ways[target, source]):
            way.is_mute = True
        halved = self.connections(source, target)
        error = TimeoutError("the connection is gone")
        for near in halved:
            lost, kept = (near, near.other) if self._draw.random() < 0.5 else (near.other, near)
            kept.leave_half_open()
            self._loop.call_soon(lost.lose, error, context=lost.context)
        return len(halved)

    def _deliver_frames(self, end: Stream, frames: bytes, at_s: float, altered_at: int | None = None) -> None:
        """Deliver whole frames in a record of their own, sealed on arrival, when its sequence number is known.

        If `altered_at` is given, that byte of the frames is then changed.
        """

        def arrive() -> None:
            if end.is_closed:
                return
            assert end.seal is not None
            sealed = bytearray(record(end.seal, frames))
            if altered_at is not None:
                sealed[RECORD.size + altered_at] ^= 1
            end.arrive(bytes(sealed))

        self._loop.call_at(max(at_s, end.confirmed_s), arrive, context=end.context)

    def _disturb(self, end: Stream, glitch: Glitch) -> None:
        """Apply a transient fault to a connection: delay its requests or responses, and reset it to lose them."""
        (end if glitch.kind.endswith("call") else end.other).in_order_s(glitch.until_s)
        if (reset_s := RESET_AFTER_S.get(glitch.kind)) is not None:
            for each in (end, end.other):
                self._loop.call_later(reset_s, each.lose, ConnectionResetError("a glitch"), context=each.context)

    def _vanish(self, end: Stream, way: Way, data: bytes) -> None:
        """Discard bytes written to a half-open connection, and reset it unless the target is down or the link mute."""
        way.vanished_bytes += len(data)
        if way.target not in self._dark and not way.is_mute:
            at_s = self._loop.time() + 2 * self.latency_s(way)
            self._loop.call_at(at_s, end.lose, ConnectionResetError("connection reset"), context=end.context)

    def _mangle(self, end: Stream, way: Way, data: bytes) -> None:
        for frame in _frames(b"".join(_records(data))):
            fate = self._draw.random()
            arrives_s = self._loop.time() + self.latency_s(way)
            if fate < way.drop:
                way.mangled_frames += 1
            elif fate < way.drop + way.overtake:
                way.mangled_frames += 1
                self._deliver_frames(end.other, frame, arrives_s + self._draw.random() * LATE_S)
            elif fate > 1 - way.alter:
                way.mangled_frames += 1
                altered_at = self._draw.randrange(len(frame))
                self._deliver_frames(end.other, frame, end.in_order_s(arrives_s), altered_at)
            else:
                self._deliver_frames(end.other, frame, end.in_order_s(arrives_s))
                if fate < way.drop + way.overtake + way.double:
                    way.mangled_frames += 1
                    self._deliver_frames(end.other, frame, arrives_s + self._draw.random() * 2 * LATE_S)


def _records(data: bytes) -> Iterator[bytes]:
    """Yield the content of each record in one write. Nodes always write whole records."""
    at = 0
    while at < len(data):
        end = at + RECORD.size + RECORD.unpack_from(data, at)[0]
        yield data[at + RECORD.size : end]
        at = end


def _frames(record: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(record):
        end = at + HEADER.size + HEADER.unpack_from(record, at)[0]
        yield record[at:end]
        at = end
