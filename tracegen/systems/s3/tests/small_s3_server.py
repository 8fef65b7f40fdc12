"""Serves small_s3.py over HTTP, with the flaws that need time, a connection or a disk, and with outages.

As a program it takes a port, a data directory and a flaw.
"""

import asyncio
import pickle
import socket
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from tracegen.systems.s3.tests.small_s3 import Bucket, Message, Response

RACES: Final = {
    "one-creator": ("/race-", "if-none-match"),
    "one-successor": ("/race-", "if-match"),
    "one-completion": ("/completions-", "if-none-match"),
    "slow-bodies": ("/slow-", "if-none-match"),
}
"""The flaws that check a condition only on arrival, each with the key fragment and the header that it affects.

An affected request then waits for a competing one, so that no test depends on timing.
"""


class Server:
    """An HTTP server for one bucket, with a hook that injects faults.

    `trouble` is called with each request's number and message. It returns None for normal handling, a response to send
    instead, or a way to close the connection: "before" the effect, "after" it, with the effect coming "late", or only
    when the client does ("hang").
    """

    def __init__(self, flaw: str = "", journal: Path | None = None) -> None:
        self.bucket = Bucket(flaw)
        self.url = ""
        self.requests = 0
        self.trouble: Callable[[int, Message], Response | str | None] = lambda number, message: None
        self._late: dict[int, Message] = {}
        self._rivals: dict[str, asyncio.Barrier] = defaultdict(lambda: asyncio.Barrier(2))
        self._journal = journal
        if journal is not None and journal.exists():
            _recover(self.bucket, journal)

    async def serve(self, listener: socket.socket) -> None:
        await (await asyncio.start_server(self._connection, sock=listener, backlog=500)).serve_forever()

    async def _connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            while True:
                message = _parse(await reader.readuntil(b"\r\n\r\n"))
                if (response := await self._respond(message, reader)) is None:
                    return
                headers = {"server": "small", "content-length": len(response.body), **response.headers}
                lines = (f"HTTP/1.1 {response.status} -", *(f"{name}: {value}" for name, value in headers.items()))
                writer.write("\r\n".join((*lines, "", "")).encode() + response.body * (message.method != "HEAD"))

    async def _respond(self, message: Message, reader: asyncio.StreamReader) -> Response | None:
        folder, condition = RACES.get(self.bucket.flaw, ("", ""))
        if folder in message.key and condition in message.headers and not self.bucket.refusal(message):
            del message.headers[condition]
            await self._wait_for_rival(message.key)
        try:
            message = message._replace(body=await reader.readexactly(int(message.headers.get("content-length", 0))))
        except asyncio.IncompleteReadError as cut:
            if self.bucket.flaw == "broken-connections":
                self._apply(message._replace(body=cut.partial))
            return None
        self.requests += 1
        if late := self._late.pop(self.requests, None):
            self._apply(late)
        trouble = self.trouble(self.requests, message)
        if trouble == "after":
            self._apply(message)
        elif trouble == "late":
            self._late[self.requests + 2] = message
        elif trouble == "hang":
            await reader.read()
        return None if isinstance(trouble, str) else trouble or self._apply(message)

    async def _wait_for_rival(self, key: str) -> None:
        if self._rivals[key].n_waiting:
            await self._rivals[key].abort()  # releases the first, and all that come later
        with suppress(asyncio.BrokenBarrierError):
            await self._rivals[key].wait()

    def _apply(self, message: Message) -> Response:
        if self._journal is not None and message.method not in ("GET", "HEAD") and self.bucket.flaw != "durable-writes":
            with self._journal.open("ab") as file:
                file.write(pickle.dumps(message))
        return self.bucket.handle(message)


def _recover(bucket: Bucket, journal: Path) -> None:
    """Apply the journal, and drop a last entry that a kill has torn."""
    with journal.open("r+b") as file:
        end = 0
        with suppress(EOFError, pickle.UnpicklingError):
            while True:
                bucket.handle(pickle.load(file))
                end = file.tell()
        file.truncate(end)


def _parse(head: bytes) -> Message:
    first, *lines = head.decode().strip().split("\r\n")
    method, target, _ = first.split()
    url = urlsplit(target)
    headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
    query = dict(parse_qsl(url.query, keep_blank_values=True))
    return Message(method, unquote(url.path)[1:].partition("/")[2], query, headers)


@contextmanager
def serving(flaw: str = "") -> Iterator[Server]:
    """Run a server in a thread for the duration of the block, and yield it."""
    server, listener = Server(flaw), socket.create_server(("127.0.0.1", 0))
    server.url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    over: Future[None] = Future()

    async def until_over() -> None:
        task = asyncio.create_task(server.serve(listener))
        await asyncio.wrap_future(over)
        task.cancel()

    thread = threading.Thread(target=lambda: asyncio.run(until_over()))
    thread.start()
    try:
        yield server
    finally:
        over.set_result(None)
        thread.join()


if __name__ == "__main__":
    port, directory, flaw = sys.argv[1:]
    asyncio.run(Server(flaw, Path(directory) / "journal").serve(socket.create_server(("127.0.0.1", int(port)))))
