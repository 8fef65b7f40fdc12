"""The operation SelectObjectContent: streams an object through a worker process, and answers with an event stream.

A client chooses both the query and the data, so neither may use the node's event loop or memory. Plaintext stays in
sockets, and never reaches a disk.
"""

import struct
from collections.abc import Iterator
from functools import partial
from importlib.util import find_spec
from typing import Final
from zlib import crc32

from impl.api.http.exchange import Response
from impl.api.s3 import cached
from impl.api.s3.call import S3Call
from impl.api.s3.object import object_keys, objects
from impl.base.errors import JobLimitExceeded
from impl.base.s3_errors import InvalidQuery, NotImplementedByS3
from impl.components.select.job import run_in_worker
from impl.components.select.query import Ending, SelectJob, SelectObjectContentRequest
from impl.job_processes.pool import Workers
from impl.services.encryption.streams import Content

EVENT_BYTES: Final = 256 * 1024
_STRING: Final = 7
"""The type code of a string header value in the AWS event stream format."""


async def select(workers: Workers, call: S3Call) -> Response:
    """Serve SelectObjectContent. The object of a shared bucket is read through the cache."""
    if call.request.bucket is not None and call.request.bucket.is_shared:
        content = await cached.content_of(call, call.found, call.key, call.arguments.get("versionId"))
        return await _query(workers, await _read_request(call), content)
    head = await objects.requested_version(call)  # first: its ACL may deny the request
    request = await _read_request(call)
    return await _query(workers, request, Content(call.node, call.path, head, await object_keys.of(call, head)))


async def _read_request(call: S3Call) -> SelectObjectContentRequest:
    """Parse the request's XML body. Raises MalformedXML, or NotImplementedByS3 if a required package is missing."""
    request = await call.read(SelectObjectContentRequest)
    for module in ("sqlglot",) if request.input_serialization.parquet is None else ("sqlglot", "pyarrow"):
        if find_spec(module) is None:
            raise NotImplementedByS3(f"This server has no {module}: pip install 'amberio[select]'")
    return request


async def _query(workers: Workers, request: SelectObjectContentRequest, content: Content) -> Response:
    """Run a query in a worker, and return the response with its event stream.

    The response begins only after the query has ended, so that every error can have its own HTTP status.
    """
    try:
        ending, records = await workers.run(
            partial(run_in_worker, SelectJob(request, content.head.size_bytes)), content
        )
    except JobLimitExceeded as error:
        raise InvalidQuery(f"The query is too large: {error}, for example with ScanRange.") from None
    events = b"".join(_events(request, ending, records))
    return Response(200, (("Content-Type", "application/octet-stream"),), events, len(events))


def _events(request: SelectObjectContentRequest, ending: Ending, records: bytes) -> Iterator[bytes]:
    if ending.error:
        raise InvalidQuery(ending.error)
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
    """Encode one message of the event stream ("Appendix: SelectObjectContent Response", S3 API Reference)."""
    named = {b":message-type": "event", b":event-type": kind, b":content-type": content_type}
    headers = b"".join(
        bytes([len(name)]) + name + struct.pack(">BH", _STRING, len(value)) + value.encode()
        for name, value in named.items()
        if value
    )
    prelude = struct.pack(">II", 16 + len(headers) + len(payload), len(headers))
    message = prelude + struct.pack(">I", crc32(prelude)) + headers + payload
    return message + struct.pack(">I", crc32(message))
