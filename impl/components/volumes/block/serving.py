"""The networking that the block protocols share: listening ports, connections and data transfers.

A transfer is the data of a write that a target has requested with "ready to transfer" (R2T), in iSCSI and NVMe/TCP.
"""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import structlog
from awscrt import checksums

from impl.api.http.admission import Admission, network_of
from impl.base.budget import Loan
from impl.base.errors import AmberioError, ConfigError, Overloaded
from impl.base.request_scope import DocumentBudget
from impl.base.requester import Client
from impl.config.schema import Address

CONNECTIONS_MAX: Final = 512
"""The maximum number of logged-in connections at each port."""
LOGINS_MAX: Final = 128
LOGINS_PER_ADDRESS_MAX: Final = 32
"""The maximum number of connections from one address that have not logged in to a volume, including discovery.

LOGINS_MAX is the limit for all addresses together. Beyond either limit, the oldest such connection is closed.
"""
MEMORY_WAIT_S: Final = 60.0
"""The longest time that a request waits for memory before its connection is closed."""
SMALL_BYTES: Final = 16 * 1024
"""The size up to which a request does not count against the memory budget."""
HANDSHAKE_S: Final = 30.0
"""The time within which a client must authenticate and choose a volume."""
READ_BUFFER_BYTES: Final = 512 * 1024
KEEPALIVE: Final = {"TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 4}
"""The TCP keepalive options, without which a host that has lost power would keep its volume attached forever."""
ANONYMOUS: Final = "anonymous"
"""The client name of a host that has not authenticated."""

log = structlog.get_logger(__name__)

TAGS: Final = 2**16


class ProtocolViolation(Exception):
    """The client has broken the protocol, or failed to authenticate; its connection is closed."""


def digest(*pieces: bytes) -> bytes:
    """Return the CRC32C of the concatenated pieces as four little-endian bytes, as iSCSI and NVMe/TCP send it."""
    crc = 0
    for piece in pieces:
        crc = checksums.crc32c(piece, crc)
    return crc.to_bytes(4, "little")


class Connection:
    """A block client's TCP connection, with its requests in progress, which `requests` holds by their tags.

    The connection belongs to the task that creates it, and `close` cancels that task. The protocol must call
    `logged_in` once the client has chosen a volume. That call raises Overloaded if the port has too many sessions.
    """

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        budget: DocumentBudget,
        logged_in: Callable[[], None],
    ) -> None:
        self.logged_in = logged_in
        self.reader = reader
        self.writer = writer
        self.receive = reader.readexactly
        self.local = Address(*writer.get_extra_info("sockname")[:2])
        self.requests: dict[int, asyncio.Task[None]] = {}
        self._task = asyncio.current_task()
        self._budget = budget
        self._client = Client(account=network_of(_source_ip(writer)))
        self._loans: dict[Loan, float] = {}
        self._draining: set[asyncio.Task[None]] = set()

    @asynccontextmanager
    async def reserved(self, size_bytes: int) -> AsyncIterator[None]:
        """Reserve memory for a request's data, until the context has ended and the reply has been sent.

        All hosts at one address have one share of the budget. A host that keeps memory for long while others wait is
        disconnected. Raises Overloaded if the memory does not become available in time.
        """
        loan: Loan = Loan(self._budget, self._client, lambda: self._recall(loan))
        if size_bytes > SMALL_BYTES:
            await loan.take(size_bytes, self._budget.wait_s)
        self._loans[loan] = asyncio.get_running_loop().time()
        try:
            yield
        finally:
            if loan.size_bytes and self.writer.transport.get_write_buffer_size():
                self._draining.add(task := asyncio.create_task(self._release_once_sent(loan)))
                task.add_done_callback(self._draining.discard)
            else:
                self._release(loan)

    async def _release_once_sent(self, loan: Loan) -> None:
        with suppress(OSError):
            await self.writer.drain()
        self._release(loan)

    def _release(self, loan: Loan) -> None:
        del self._loans[loan]
        if loan.size_bytes:
            loan.give_back()

    def _recall(self, loan: Loan) -> bool:
        now_s = asyncio.get_running_loop().time()
        if is_overdue := now_s - self._loans.get(loan, now_s) > HANDSHAKE_S:
            self.writer.transport.abort()
        return is_overdue

    def send(self, *pieces: bytes) -> None:
        """Queue the pieces for sending, with nothing in between. Await `writer.drain` before the next request."""
        if not self.writer.is_closing():
            self.writer.writelines([piece for piece in pieces if piece])

    def start(self, tag: int, request: Coroutine[Any, Any, None]) -> None:
        """Run a request in a task of its own. If the request raises an exception, the connection is closed.

        Raises ProtocolViolation if `tag` belongs to a request that is still in progress.
        """
        if tag in self.requests and not self.requests[tag].done():
            request.close()
            raise ProtocolViolation(f"the tag {tag:#x} belongs to a request in progress")

        def ended(task: asyncio.Task[None]) -> None:
            if self.requests.get(tag) is task:
                del self.requests[tag]
            if not task.cancelled() and (error := task.exception()) is not None:
                _report(error)
                self.close()

        self.requests[tag] = asyncio.create_task(request)
        self.requests[tag].add_done_callback(ended)

    def abort(self) -> None:
        """Cancel all requests, so that none takes effect after those of the client's next connection."""
        for task in self.requests.values():
            task.cancel()
        self.requests.clear()

    def close(self) -> None:
        """Cancel all requests and the task that serves the connection. Any task may call this method."""
        self.abort()
        if self._task is not None:
            self._task.cancel()


class _Login(NamedTuple):
    """A connection as `Admission` sees it: until it has logged in, it counts as idle."""

    source_ip: str
    idle_since_s: float
    writer: asyncio.StreamWriter

    def abort(self) -> None:
        self.writer.transport.abort()


class Port:
    """A TCP listener for one block protocol, which calls `serve` for each connection and closes it afterwards."""

    def __init__(self, serve: Callable[[Connection], Awaitable[None]], budget: DocumentBudget) -> None:
        self._serve = serve
        self._budget = budget
        self._logins = Admission[_Login](LOGINS_MAX, LOGINS_PER_ADDRESS_MAX)
        self._sessions: set[_Login] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._server: asyncio.Server | None = None

    async def listen(self, address: Address) -> Address:
        """Start listening, and return the address that was bound. Raises ConfigError if the address cannot be used."""
        try:
            self._server = await asyncio.start_server(self._accept, address.host, address.port, limit=READ_BUFFER_BYTES)
        except OSError as error:
            raise ConfigError(f"cannot serve volumes at {address}: {error.strerror}; choose another address") from None
        return Address(*self._server.sockets[0].getsockname()[:2])

    async def close(self) -> None:
        """Stop listening, and end all connections."""
        if self._server is not None:
            self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._run(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._logins.admit(login := _Login(_source_ip(writer), asyncio.get_running_loop().time(), writer))
        connection = Connection(reader, writer, self._budget, lambda: self._logged_in(login))
        try:
            _keep_alive(writer.get_extra_info("socket"))
            await self._serve(connection)
        except Exception as error:
            _report(error)
        finally:
            linger_s = HANDSHAKE_S if login in self._sessions else 0.1
            self._logins.leave(login)
            self._sessions.discard(login)
            connection.abort()
            writer.close()
            asyncio.get_running_loop().call_later(linger_s, writer.transport.abort)  # if it never takes the rest

    def _logged_in(self, login: _Login) -> None:
        if len(self._sessions) >= CONNECTIONS_MAX:
            raise Overloaded(f"this port already has {CONNECTIONS_MAX} sessions")
        self._logins.leave(login)
        self._sessions.add(login)


def _source_ip(writer: asyncio.StreamWriter) -> str:
    return str((writer.get_extra_info("peername") or ("",))[0])


def _keep_alive(connected: socket.socket) -> None:
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in KEEPALIVE.items():
        if hasattr(socket, option):
            connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)


def _report(error: BaseException) -> None:
    if isinstance(error, asyncio.IncompleteReadError | ConnectionError):
        return
    if isinstance(error, ProtocolViolation | AmberioError | OSError | struct.error):
        log.warning("a block client was disconnected", reason=str(error) or type(error).__name__)
    else:
        log.error("unexpected error on a block connection", exc_info=error)


class Misnumbered(Exception):
    """All data of a transfer has arrived, but the sequence numbers of its pieces were not 0, 1, 2 and so on."""


@dataclass
class _Transfer:
    offset: int
    end: int
    whole: asyncio.Future[bytes] = field(default_factory=asyncio.Future)
    content: bytearray = field(default_factory=bytearray)
    pieces: int = 0
    is_misnumbered: bool = False


class Transfers:
    """Reassembles the write data that the target has requested by R2T on one iSCSI or NVMe/TCP connection."""

    def __init__(self) -> None:
        self._open: dict[int, _Transfer] = {}
        self._last_tag = 0

    @contextmanager
    def expect(self, offset: int, size_bytes: int) -> Iterator[tuple[int, Awaitable[bytes]]]:
        """Prepare to receive `size_bytes` of a command's data, from `offset` within that data.

        Yields the tag to send in the R2T, and an awaitable of the complete bytes, which may raise Misnumbered.
        """
        later = ((self._last_tag + step) % TAGS for step in range(1, TAGS))
        tag = self._last_tag = next(each for each in later if each not in self._open)
        self._open[tag] = _Transfer(offset, offset + size_bytes)
        try:
            yield tag, self._open[tag].whole
        finally:
            del self._open[tag]

    def arrived(self, tag: int, offset: int, piece: bytes, number: int | None = None) -> None:
        """Add a received piece to the transfer with this tag. A piece of an unknown or aborted transfer is ignored.

        `number` is the piece's sequence number, if the protocol has one. Raises ProtocolViolation if the piece is not
        at the next offset, or exceeds the transfer.
        """
        transfer = self._open.get(tag)
        if transfer is None or transfer.whole.done():
            return
        if offset != transfer.offset or offset + len(piece) > transfer.end:
            raise ProtocolViolation(
                f"data out of sequence: {len(piece)} bytes at {offset}, where {transfer.offset} is next"
            )
        transfer.content += piece
        transfer.offset += len(piece)
        transfer.is_misnumbered |= number not in (None, transfer.pieces)
        transfer.pieces += 1
        if transfer.offset < transfer.end:
            return
        if transfer.is_misnumbered:
            transfer.whole.set_exception(Misnumbered())
        else:
            transfer.whole.set_result(bytes(transfer.content))
