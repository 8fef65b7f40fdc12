"""What a node and its HTTP workers say to each other. Both run the same code as the same user, so nothing is versioned.

Frequent messages are MessagePack. Rare ones with arbitrary objects, such as settings and errors, are pickled.
"""

import mmap
from collections.abc import Callable, Sequence
from functools import cache
from typing import Any, BinaryIO, Final

import msgspec

from impl.access.credentials import Credentials
from impl.api.admin.middleware import ResponseFilter
from impl.api.http.exchange import HeaderPairs
from impl.api.http.listener import ServerName
from impl.base.model import Attributes, Head, Stored
from impl.config.settings import Settings
from impl.host.anonymous_files import anonymous_file
from impl.keys.master import MasterKeys
from impl.origin.client.link import Traffic
from impl.origin.definition import Origin
from impl.origin.pages.calls import Found, Wanted
from impl.protocol.operations import Condition
from impl.server.http_workers.channel import Piece
from impl.services.admin.audit_log import AuditEvent

RELEASES: Final = 0
"""The counter of read leases that the node has given up."""
RELOADS: Final = 1
"""The counter of changes to `Configuration`."""
_COUNTERS_BYTES: Final = 16

encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final = cache(msgspec.msgpack.Decoder)


def decoder(kind: Any) -> Callable[[Piece], Any]:
    """The function that decodes a value of this type."""
    return _decoder(kind).decode


def new_counters() -> BinaryIO:
    """New shared memory, whose descriptor is for `counters_in`."""
    return anonymous_file(bytes(_COUNTERS_BYTES))


def counters_in(descriptor: int) -> memoryview:
    """The counters RELEASES and RELOADS, which only the node raises.

    A worker uses its copy of something only while the counter is what it was when the copy was made. So a change takes
    effect in all workers at the instant at which it does in the node, and the node never waits for a worker.
    """
    return memoryview(mmap.mmap(descriptor, _COUNTERS_BYTES)).cast("Q")


class Message(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The first message of a call."""


# -- from a worker to the node


class Caller(msgspec.Struct, frozen=True, array_like=True):
    """The request that a call is made for: what impl/base/requester.py has of it."""

    address: str
    account: str
    origin: str
    arrived_ms: int
    method: str
    reads_all: bool
    client_request_id: str


class GetConfiguration(Message, frozen=True):
    """Returns a pickled `Configuration`."""


class Configuration(msgspec.Struct, frozen=True, kw_only=True):
    """What a worker serves by, as of the value `version` of RELOADS.

    Of `reloaded`, only what a node applies without a restart counts. `pem` has its TLS certificates and key, if any.
    `limited` are the keys and accounts with a rate limit.
    """

    version: int
    node_id: str
    incarnation: int
    workers: int
    http_server: ServerName
    settings: Settings
    reloaded: Settings
    response_filters: Sequence[ResponseFilter]
    pem: bytes
    access_keys: Credentials | None
    master_keys: MasterKeys
    limited: frozenset[str]


class ReadHead(Message, frozen=True):
    """`ObjectNode.head`."""

    path: str


class ReadLeased(Message, frozen=True):
    """The same for a path that may be leased. Returns `Leased`."""

    path: str


class Leased(msgspec.Struct, frozen=True, array_like=True):
    """A head that stays current for `valid_s` from the call on, unless the counter RELEASES leaves `releases`."""

    head: Head | None
    valid_s: float
    releases: int


class ReadBody(Message, frozen=True):
    """`ObjectNode.body`, as a stream."""

    path: str
    head: Head
    start: int
    end: int


class LocatePart(Message, frozen=True):
    """Returns a `LocalPart`, or None unless the node has the part on a disk, and has verified it."""

    path: str
    digest: str


class LocalPart(msgspec.Struct, frozen=True, array_like=True):
    """Where the file of a part is, and the checksums of its blocks."""

    slot: int
    directory: str
    checksums: bytes


class ListObjects(Message, frozen=True):
    """`ObjectNode.list_objects`."""

    prefix: str
    limit: int
    after: str | None


class Change(Message, frozen=True):
    """What all changes have. They return `Written`."""

    path: str
    condition: Condition
    write_id: str | None


class Write(Change, frozen=True):
    """`ObjectNode.write`."""

    stored: Stored
    content_type: str
    attributes: Attributes
    versioned: bool


class Delete(Change, frozen=True):
    """`ObjectNode.delete`."""

    version: int
    bypass: bool


class Mark(Change, frozen=True):
    """`ObjectNode.mark`."""

    versioned: bool
    attributes: Attributes


class LookUpShared(Message, frozen=True):
    """`SharedBucket.lookup`."""

    bucket: str
    origin: Origin
    key: str
    wanted: Wanted | None
    max_age_s: float | None
    needs_checksum: bool


class ReadShared(Message, frozen=True):
    """`SharedBucket.read`, as a stream."""

    bucket: str
    origin: Origin
    key: str
    found: Found
    start: int
    stop: int


class Audit(Message, frozen=True):
    """`AuditLog.add`."""

    event: AuditEvent


class LogAccess(Message, frozen=True):
    """`AccessLogs.add`, with the bucket pickled."""

    bucket: bytes
    line: bytes


class Forward(Message, frozen=True):
    """A whole `Request`. If `body` is None, the worker streams it. The first piece in return is a `ResponseHead`."""

    method: str
    path: str
    query: str
    headers: dict[bytes, bytes]
    request_id: str
    received_ms: int
    version: str
    source_ip: str
    is_tls: bool
    tls_version: str | None
    body: bytes | None
    size_bytes: int | None


class ResponseHead(msgspec.Struct, frozen=True, array_like=True):
    """A `Response`, and what the node has set in its request. If `body` is None, it follows as a stream."""

    status: int
    headers: HeaderPairs
    body: bytes | None
    length: int
    operation: str
    error_code: str | None
    keep_alive: bool


ToNode = (
    ReadHead
    | ReadLeased
    | ReadBody
    | LocatePart
    | ListObjects
    | Write
    | Delete
    | Mark
    | LookUpShared
    | ReadShared
    | Audit
    | LogAccess
    | Forward
    | GetConfiguration
)


# -- from the node to a worker


class GetReport(Message, frozen=True):
    """Returns a `Report`. The worker is to close `surplus` connections, each after its next response."""

    surplus: int


Samples = list[tuple[str, str, tuple[tuple[str, str], ...], float]]
"""The name of its family, its own name, the labels and the value of each sample of some metrics."""


class Report(msgspec.Struct, frozen=True):
    """A worker's state. `traffic`, by bucket, and `log` have only what is new since its last report."""

    connections: int = 0
    in_flight: int = 0
    counted: Samples = []
    gauged: Samples = []
    traffic: dict[str, Traffic] = {}
    log: list[str] = []


class LeaveService(Message, frozen=True):
    """`Listener.close_after_responses`."""


class Drain(Message, frozen=True):
    """`Listener.drain`."""

    drain_s: float


ToWorker = GetReport | LeaveService | Drain
