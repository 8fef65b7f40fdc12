"""A single connection between two nodes, which batches outgoing frames, decodes incoming ones, and tracks silence.

Both ends use this module. `peers.py` sends requests over links, and `serving.py` responds to them.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import msgspec
import structlog

from impl.base.threads import computed
from impl.base.transport import BlockProtocol
from impl.cluster import wire
from impl.cluster.endpoint import Endpoint
from impl.cluster.handshake import Seals
from impl.cluster.wire import BadFrame, Forged, Frame, FrameDecoder, FrameKind, frame, records

QUEUE_BYTES_MAX: Final = 32 * 1024 * 1024
"""The maximum number of bytes queued for a peer that is not reading. Above it, the connection is closed."""

log = structlog.get_logger(__name__)


class Link(BlockProtocol):
    """An authenticated connection between two nodes, which exchanges frames after the handshake.

    Args:
        on_frame: Called with each received frame, except EPOCH and VERSION, which the link handles itself.
        on_lost: Called once, with the reason, when the link closes.
        versions: The cluster versions stated in the handshake, first this node's and then the peer's.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        on_frame: Callable[["Link", Frame], None],
        on_lost: Callable[["Link", str], None],
        seals: Seals,
        versions: tuple[int, int],
    ) -> None:
        self._sent_version, self.version = versions
        """The cluster version of the frames that are received."""
        self.received_s = endpoint.clock.monotonic_s()
        self.is_open = False
        self.has_received = False
        self._endpoint = endpoint
        self._sent_epoch = self._received_epoch = 0
        self._clock = endpoint.clock
        self._counters = endpoint.counters
        self._before_bytes = endpoint.before_bytes
        self._on_frame = on_frame
        self._on_lost = on_lost
        self._seals = seals
        self._frames = FrameDecoder(seals.receiving)
        self._out: list[bytes] = []
        self._is_scheduled = False
        self._written_bytes = 0
        self._is_in_part = False
        self._part_turn = asyncio.Lock()
        self._writable = asyncio.Event()
        self._writable.set()
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport

    def opened(self, transport: asyncio.Transport, leftover: bytes) -> None:
        """Start to exchange frames; `leftover` was received with the end of the handshake."""
        self._transport = transport
        transport.set_write_buffer_limits(1024 * 1024)
        self.is_open = True
        if leftover:
            self.data_received(leftover)

    def send(self, kind: FrameKind, request_id: int, payload: bytes) -> None:
        """Queue a frame, to be sent in one batch with others from this event loop iteration. A closed link drops it."""
        if not self.is_open:
            return
        if self._sent_version != self._endpoint.version.current:
            self._sent_version = self._endpoint.version.current
            self.send(FrameKind.VERSION, 0, wire.encode(self._sent_version))
        if self._sent_epoch != self._endpoint.epoch and self._endpoint.epochs is not None:
            self._sent_epoch = self._endpoint.epoch
            self.send(FrameKind.EPOCH, 0, wire.encode(self._endpoint.epochs.current))
        self._counters.sent[kind] += 1
        self._out.append(frame(kind, request_id, payload))
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._flush)

    async def send_large(self, kind: FrameKind, request_id: int, payload: bytes) -> None:
        """Wait until the write buffer has space, and then send a frame, so that large frames cannot overflow it."""
        async with self._part_turn:
            await self._writable.wait()
            self.send(kind, request_id, payload)
            self._flush()

    async def send_part(
        self, kind: FrameKind, request_id: int, header: bytes, chunks: Sequence[bytes | memoryview]
    ) -> None:
        """Send a header frame and then the raw bytes of a part, as fast as the peer reads them.

        Other frames wait meanwhile. If the transfer is cancelled, the link is closed.
        """
        async with self._part_turn:
            self.send(kind, request_id, header)
            self._flush()
            self._is_in_part = True
            try:
                for chunk in chunks:
                    if not self._writable.is_set():
                        await self._writable.wait()
                    if not self.is_open:
                        return
                    self._counters.sent_bytes += len(chunk)
                    self._written_bytes += len(chunk)
                    self._transport.write(chunk)
            except asyncio.CancelledError:
                # the other side waits for the rest of the part, so this link is unusable
                self._out.clear()
                self.close("a part transfer was aborted")
                raise
            finally:
                self._is_in_part = False
            self._flush()

    async def digest_of_pages(self, pages: bytes) -> str:
        """Return the GMAC that authenticates cached pages to the peer."""
        seal = self._seals.sending
        return await computed(len(pages), seal.pages_tag, seal.next_nonce(), pages)

    async def authentic_pages(self, chunks: Sequence[bytes], digest: str) -> bytes | None:
        """Return the joined chunks if they match the peer's `digest_of_pages`, and otherwise None."""

        def joined() -> bytes | None:
            pages = b"".join(chunks)
            return pages if self._seals.receiving.fits_pages(digest, pages) else None

        return await computed(sum(map(len, chunks)), joined)

    @property
    def is_stale(self) -> bool:
        """Whether the peer sent its latest frame in an earlier membership epoch than this node's (see `Epochs`)."""
        return self._received_epoch < self._endpoint.epoch

    @property
    def waiting_bytes(self) -> int:
        """The number of bytes that are waiting in the write buffer."""
        return self._transport.get_write_buffer_size() if self.is_open else 0

    @property
    def taken_bytes(self) -> int:
        """The number of bytes that have left the write buffer since the link was opened."""
        return self._written_bytes - self.waiting_bytes

    def pause_receiving(self, paused: bool) -> None:
        if not self.is_open or self._transport.is_closing():
            return
        if paused:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()

    def close(self, reason: str) -> None:
        """Close the connection, and call `on_lost`."""
        if self.is_open:
            self._flush()
            self.is_open = False
            self._writable.set()
            self._transport.abort()
            self._on_lost(self, reason)

    def distrust(self, reason: str) -> None:
        """Close the link because corrupt or forged bytes have arrived, and count and log the incident."""
        if self.is_open:
            self._counters.refused["forged"] += 1
            log.error("forged bytes on a link", reason=reason)
            self.close(f"it was tampered with: {reason}")

    def _flush(self) -> None:
        self._is_scheduled = False
        if self._is_in_part:
            return
        if not self._out or not self.is_open:
            self._out.clear()
            return
        self._before_bytes()
        joined = records(self._seals.sending, self._out, self._endpoint.advanced.write_buffer_bytes)
        self._out.clear()
        self._counters.sent_bytes += len(joined)
        self._written_bytes += len(joined)
        self._transport.write(joined)
        if self._transport.get_write_buffer_size() > QUEUE_BYTES_MAX:
            self.close("the peer is not reading")

    def expected_bytes(self) -> int:
        return self._frames.missing_bytes

    def data_received(self, data: bytes) -> None:
        self._counters.received_bytes += len(data)
        now_s = self._clock.monotonic_s()
        try:
            for received in self._frames.feed(data):
                if not self.is_open:
                    return
                self.has_received, self.received_s = True, now_s
                self._counters.received[received[0]] += 1
                if received[0] is FrameKind.EPOCH:
                    self._enter(received[2])
                elif received[0] is FrameKind.VERSION:
                    self._hear(wire.decode(received[2], type=int))
                else:
                    self._on_frame(self, received)
            if self._frames.is_in_part:  # else only whole frames count: a record may claim any length
                self.received_s = now_s
        except Forged as error:
            self.distrust(str(error))
        except (BadFrame, msgspec.DecodeError) as error:
            self.close(f"it does not speak our protocol: {error}")

    def _enter(self, payload: bytes) -> None:
        membership = wire.decode_membership(payload)
        self._received_epoch = membership.epoch
        if self._endpoint.epochs is not None:
            self._endpoint.epochs.enter(membership)

    def _hear(self, version: int) -> None:
        if not self.version <= version <= self._endpoint.version.prepared:
            self.close(f"it has entered cluster version {version}")  # the next handshake prepares this node
            return
        self.version = version
        self._endpoint.version.hear(version)

    def connection_lost(self, error: Exception | None) -> None:
        if self.is_open:
            self.is_open = False
            self._writable.set()
            self._on_lost(self, str(error) if error else "it closed the connection")

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()
