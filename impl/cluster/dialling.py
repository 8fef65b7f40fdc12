"""The dialler's end of a new link: sends the greeting and waits for the answer. Their contents are in handshake.py."""

import asyncio
from typing import Final, cast

from impl.cluster.handshake import Dialling, Hello, LinkRefused, Seals
from impl.cluster.wire import record
from impl.errors import PeerError

RESPONSE_BYTES_MAX: Final = 8192


class Dialled(asyncio.Protocol):
    """Requests a link. `done` resolves once the other end has proved that it knows the secret, or fails with an error.

    The errors are LinkRefused and PeerError.
    """

    def __init__(self, dialling: Dialling, host: str) -> None:
        self.done: asyncio.Future[tuple[Hello, Seals]] = asyncio.get_running_loop().create_future()
        self.leftover = b""
        self.transport: asyncio.Transport
        self._dialling = dialling
        self._host = host
        self._is_connected = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # uvloop's own class, which is not asyncio's
        self._is_connected = True
        self.transport.write(self._dialling.request(self._host))

    def data_received(self, data: bytes) -> None:
        self.leftover += data
        if self.done.done():
            return
        head, end, leftover = self.leftover.partition(b"\r\n\r\n")
        if not end:
            if len(self.leftover) > RESPONSE_BYTES_MAX:
                self.done.set_exception(PeerError(f"its answer has no end after {RESPONSE_BYTES_MAX} bytes"))
            return
        self.leftover = leftover
        try:
            self.done.set_result(self._dialling.answered(head))
        except LinkRefused as refused:
            self.done.set_exception(refused)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(PeerError("it closed the connection during the handshake"))

    def confirm(self, seals: Seals) -> None:
        """Prove to the other end that this greeting is not a replay; only then does it open the link."""
        self.transport.write(record(seals.sending, b""))

    def abandon(self) -> None:
        """Drop the connection, as it is no longer needed."""
        if self.done.done() and not self.done.cancelled():
            self.done.exception()  # mark a late error as retrieved
        if self._is_connected:
            self.transport.abort()
