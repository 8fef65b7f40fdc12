"""The operation SelectObjectContent: streams an object through a child process, and answers with an event stream.

A client chooses both the query and the data, so neither may use the node's event loop or memory. Plaintext stays in
pipes, and never reaches a disk.
"""

import asyncio
import os
import struct
import sys
import threading
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, suppress
from importlib.util import find_spec
from typing import Final
from zlib import crc32

import msgspec

from impl.api.encryption.streams import Content
from impl.api.http.exchange import Answer
from impl.api.node_face import ObjectNode
from impl.api.s3 import documents
from impl.api.s3.call import Call
from impl.api.s3.object.objects import Objects
from impl.api.s3.select.request import QUERY_S_MAX, Ending, Job, SelectObjectContentRequest
from impl.api.s3.wire.errors import InvalidQuery, NotImplementedByS3
from impl.errors import InternalError, Overloaded

QUERIES_MAX: Final = 4
"""Queries that run, or whose results are being sent, at once."""
EVENT_BYTES: Final = 256 * 1024
_SLOTS: Final = threading.BoundedSemaphore(QUERIES_MAX)
_STRING: Final = 7
"""The type of a header's value in an event."""


class Queries:
    """The handler of SelectObjectContent."""

    def __init__(self, node: ObjectNode, objects: Objects) -> None:
        self._node = node
        self._objects = objects

    async def select(self, call: Call) -> Answer:
        """The answer begins when the query has ended, so every error has its own status."""
        head = await self._objects.head(call)  # first: its ACL may deny the request
        request = await documents.read_as(call, SelectObjectContentRequest)
        for module in ("sqlglot",) if request.input_serialization.parquet is None else ("sqlglot", "pyarrow"):
            if find_spec(module) is None:
                raise NotImplementedByS3(f"This server has no {module}: pip install 'amberio[select]'")
        content = Content(self._node, call.path, head, await self._objects.keys.of(call, head))
        events: list[bytes] = []
        sending = _answering(request, content, events)
        await anext(sending)
        return Answer(200, (("Content-Type", "application/octet-stream"),), sending, sum(map(len, events)))


async def _answering(
    request: SelectObjectContentRequest, content: Content, events: list[bytes]
) -> AsyncGenerator[bytes, None]:
    """Fills `events` and pauses; then yields them. It holds its slot until the client has them, or is gone."""
    if not _SLOTS.acquire(blocking=False):
        raise Overloaded(f"this node already runs {QUERIES_MAX} queries; try again")
    try:
        events += _events(request, await _run(request, content))
        yield b""
        for event in events:
            yield event
    finally:
        _SLOTS.release()


async def _run(request: SelectObjectContentRequest, content: Content) -> bytes:
    """The child's output. Its environment has none of the node's secrets."""
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "impl.api.s3.select.child"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,  # a traceback might quote plaintext
        env={"PYTHONPATH": os.pathsep.join(sys.path), "LD_LIBRARY_PATH": os.environ.get("LD_LIBRARY_PATH", "")},
    )
    assert child.stdin is not None and child.stdout is not None
    try:
        async with asyncio.timeout(QUERY_S_MAX):
            await _feed(child.stdin, Job(request, content.head.size_bytes), content)
            output = await child.stdout.read()
            if code := await child.wait():
                raise InternalError(f"the process of a query ended with {code}")
            return output
    except TimeoutError:
        raise InvalidQuery(f"The query took more than {QUERY_S_MAX} s; use ScanRange, or read the object.") from None
    finally:
        with suppress(ProcessLookupError):
            child.kill()
        child.stdin.close()


async def _feed(pipe: asyncio.StreamWriter, job: Job, content: Content) -> None:
    """The child closes the pipe before it writes its result, which may be early."""
    with suppress(ConnectionError):
        pipe.write(msgspec.json.encode(job) + b"\n")
        async with aclosing(content.pieces(0, job.size_bytes)) as pieces:
            async for piece in pieces:
                if pipe.is_closing():
                    return
                pipe.write(piece)
                await pipe.drain()
        pipe.close()


def _events(request: SelectObjectContentRequest, output: bytes) -> Iterator[bytes]:
    line, _, records = output.partition(b"\n")
    ending = msgspec.json.decode(line, type=Ending)
    if ending.fault:
        raise InvalidQuery(ending.fault)
    start = 0
    while start < len(records):  # cut after a line if there is one, as clients decode each event by itself
        end = records.rfind(b"\n", start, start + EVENT_BYTES) + 1 or start + EVENT_BYTES
        yield _event("Records", records[start:end], "application/octet-stream")
        start = end
    counts = {"Scanned": ending.scanned_bytes, "Processed": ending.processed_bytes, "Returned": len(records)}
    details = "".join(f"<Bytes{name}>{count}</Bytes{name}>" for name, count in counts.items())
    for kind in ("Progress", "Stats") if request.request_progress and request.request_progress.enabled else ("Stats",):
        yield _event(kind, f"<{kind}>{details}</{kind}>".encode(), "text/xml")
    yield _event("End", b"", "")


def _event(kind: str, payload: bytes, content_type: str) -> bytes:
    """One message ("Appendix: SelectObjectContent Response", S3 API Reference)."""
    named = {b":message-type": "event", b":event-type": kind, b":content-type": content_type}
    headers = b"".join(
        bytes([len(name)]) + name + struct.pack(">BH", _STRING, len(value)) + value.encode()
        for name, value in named.items()
        if value
    )
    prelude = struct.pack(">II", 16 + len(headers) + len(payload), len(headers))
    message = prelude + struct.pack(">I", crc32(prelude)) + headers + payload
    return message + struct.pack(">I", crc32(message))
