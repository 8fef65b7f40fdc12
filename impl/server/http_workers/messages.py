"""The messages between a node and its HTTP workers.

Both sides run the same code as the same user, so the messages are not versioned. Frequent messages use MessagePack.
Rare ones that contain arbitrary objects, such as settings and errors, are pickled.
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
from impl.origin.cache.calls.common import Found, Wanted
from impl.origin.definition.origin import Origin
from impl.origin.remote.client.link import Traffic
from impl.protocol.operations import Condition
from impl.server.http_workers.channel import Piece
from impl.services.admin.audit_log import AuditEvent

RELEASES: Final = 0
"""The index of the shared counter that the node increments when it releases a read lease."""
RELOADS: Final = 1
"""The index of the shared counter that the node increments when the workers' `Configuration` changes."""
SUBLEASE_S: Final = 0.25
"""The maximum time for which a worker relies on a lease of its node. Its next request lets the node renew in time."""
_COUNTERS_BYTES: Final = 16

encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final = cache(msgspec.msgpack.Decoder)


def decoder(kind: Any) -> Callable[[Piece], Any]:
    """Return a function that decodes MessagePack into a value of the given type."""
    return _decoder(kind).decode


def new_counters() -> BinaryIO:
    """Create an anonymous file with zeroed shared counters. Pass its descriptor to `counters_in`."""
    return anonymous_file(bytes(_COUNTERS_BYTES))


def counters_in(descriptor: int) -> memoryview:
    """Map the shared counters into memory, and return them as an array indexed by RELEASES and RELOADS.

    Only the node increments the counters. A worker uses a cached head or configuration only while the counter has not
    changed since the copy was made. A change therefore takes effect in the node and all workers at the same instant,
    and the node never waits for a worker.
    """
    return memoryview(mmap.mmap(descriptor, _COUNTERS_BYTES)).cast("Q")


class Message(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The base class of the messages that begin a call between a node and an HTTP worker."""


# -- from a worker to the node


class Caller(msgspec.Struct, frozen=True, array_like=True):
    """The context of the client request for which a worker calls the node (see impl/base/requester.py)."""

    address: str
    account: str
    origin: str
    arrived_ms: int
    method: str
    reads_all: bool
    max_age_s: int | None
    list_began_ms: int
    client_request_id: str
    copy_target: str = ""


class GetConfiguration(Message, frozen=True):
    """A worker's request for its current `Configuration`, which the node returns pickled."""


class Configuration(msgspec.Struct, frozen=True, kw_only=True):
    """The settings, keys and certificates that an HTTP worker gets from its node.

    Attributes:
        version: The value of the RELOADS counter when this copy was made.
        settings: The settings with which the node started.
        reloaded: The most recently loaded settings. A worker uses only those that apply without a restart.
        pem: The TLS certificates and private key. Empty if the node does not serve TLS.
        limited: The access keys and accounts that have a rate limit.
        is_replaced: Whether a recovery has replaced the site. The node then decides about every request.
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
    is_replaced: bool


class CheckSite(Message, frozen=True):
    """A worker's question whether it may serve clients for the next SUBLEASE_S (`ReplacementWatch`)."""


class ReadHead(Message, frozen=True):
    """A worker's request for the head of a path. The node calls `ObjectNode.head`."""

    path: str


class ReadLeased(Message, frozen=True):
    """A worker's request for a head that may be under a read lease. The node responds with `Leased`."""

    path: str


class Leased(msgspec.Struct, frozen=True, array_like=True):
    """A head that a worker may cache, because the node holds a read lease on it.

    The head is valid for `valid_s` seconds from the start of the call, and only while the RELEASES counter equals
    `releases`. If the node has no lease, `valid_s` is 0.
    """

    head: Head | None
    valid_s: float
    releases: int


class ReadBody(Message, frozen=True):
    """A worker's request for a byte range of a body. The node streams the result of `ObjectNode.body`."""

    path: str
    head: Head
    start: int
    end: int


class LocatePart(Message, frozen=True):
    """A worker's request for the location of a part's file.

    The node responds with a `LocalPart` if it has a verified copy on one of its disks, and otherwise with None.
    """

    path: str
    digest: str


class LocalPart(msgspec.Struct, frozen=True, array_like=True):
    """The location of a part's file on this node, and the checksums of the part's blocks."""

    slot: int
    directory: str
    checksums: bytes


class ListObjects(Message, frozen=True):
    """A worker's request for one page of a listing. The node calls `ObjectNode.list_objects`."""

    prefix: str
    limit: int
    after: str | None
    is_grouped: bool


class Change(Message, frozen=True):
    """The base class of a worker's requests to change an object. The node responds with `Written`."""

    path: str
    condition: Condition
    write_id: str | None


class Write(Change, frozen=True):
    """A worker's request to write an object. The node calls `ObjectNode.write`."""

    stored: Stored
    content_type: str
    attributes: Attributes
    versioned: bool


class Delete(Change, frozen=True):
    """A worker's request to delete a version of an object. The node calls `ObjectNode.delete`."""

    version: int
    bypass: bool


class Mark(Change, frozen=True):
    """A worker's request to add a delete marker. The node calls `ObjectNode.mark`."""

    versioned: bool
    attributes: Attributes


class LookUpShared(Message, frozen=True):
    """A worker's request to look up a key in the cache of a shared bucket. The node calls `SharedBucket.lookup`."""

    bucket: str
    origin: Origin
    key: str
    wanted: Wanted | None
    max_age_s: float | None
    needs_checksum: bool


class ReadShared(Message, frozen=True):
    """A worker's request for a byte range of a cached object. The node streams the result of `SharedBucket.read`."""

    bucket: str
    origin: Origin
    key: str
    found: Found
    start: int
    stop: int


class Audit(Message, frozen=True):
    """A worker's request to add events to the audit log. The node calls `AuditLog.add`."""

    events: tuple[AuditEvent, ...]


class LogAccess(Message, frozen=True):
    """A worker's request to add a line to a bucket's access log (`AccessLogs.add`). The bucket is pickled."""

    bucket: bytes
    line: bytes


class Forward(Message, frozen=True):
    """A whole HTTP request that a worker forwards to its node.

    If `body` is None, the worker streams the body. The first piece of the node's response is a `ResponseHead`.
    """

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
    """The node's response to a forwarded request, with the fields that the node has set on the `Request`.

    If `body` is None, the body follows as a stream.
    """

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
    | CheckSite
    | GetConfiguration
)


# -- from the node to a worker


class GetReport(Message, frozen=True):
    """The node's request for a worker's `Report`.

    To balance the load, the worker must also close `surplus` connections, each after its next response.
    """

    surplus: int


Samples = list[tuple[str, str, tuple[tuple[str, str], ...], float]]
"""A list of metric samples, each a tuple of family name, sample name, label pairs and value."""


class Report(msgspec.Struct, frozen=True):
    """The load, metrics and log lines that an HTTP worker reports to its node.

    `gauged` has the samples of gauges, and `counted` those of all other metrics. `traffic`, which is keyed by bucket,
    and `log` cover only the time since the previous report.
    """

    connections: int = 0
    in_flight: int = 0
    counted: Samples = []
    gauged: Samples = []
    traffic: dict[str, Traffic] = {}
    log: list[str] = []


class LeaveService(Message, frozen=True):
    """The node's order to close each connection after its next response (`Listener.close_after_responses`)."""


class Drain(Message, frozen=True):
    """The node's order to finish all requests within `drain_s` and then close the connections (`Listener.drain`)."""

    drain_s: float


ToWorker = GetReport | LeaveService | Drain
