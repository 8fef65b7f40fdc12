"""The proxies through which an HTTP worker uses the objects, cache and logs in its node's process.

A proxy has only the attributes that the operations in SERVED need. Any other attribute raises NodeNeeded, and the
request is forwarded. Forwarding is safe only until a request has read its body or made a change, so `require_servable`
checks writes in advance.
"""

from collections import defaultdict
from collections.abc import AsyncGenerator, Sequence
from contextvars import ContextVar
from typing import Final, NoReturn, cast

from impl.api.s3.call import S3Call
from impl.api.s3.wire import lock_headers, sse
from impl.base.environment import Clock
from impl.base.model import NULL_VERSION, Attributes, Head, Stored
from impl.job_processes.frames import pickled
from impl.node.interface import ObjectListing, Written
from impl.origin.cache.calls.common import Found, Wanted
from impl.origin.definition.origin import Origin
from impl.origin.remote.client.link import Traffic
from impl.protocol.messages import LEASED
from impl.protocol.operations import Condition
from impl.server.http_workers import messages
from impl.server.http_workers.bodies import Bodies
from impl.server.http_workers.channel import NodeNeeded, Piece
from impl.server.http_workers.link import NodeLink
from impl.server.http_workers.messages import RELEASES, Configuration, ToNode
from impl.services.admin.audit_log import AuditEvent
from impl.services.rules.bucket import Bucket

READS: Final = ("GetObject", "HeadObject")
WRITES: Final = ("PutObject", "DeleteObject")
SERVED: Final = frozenset((*READS, *WRITES, "ListObjects", "ListObjectsV2"))
HAS_CHANGED: Final = ContextVar("has_changed", default=False)
"""Whether the current request has asked the node for a change, and so must not be executed again."""

_HEAD: Final = cast("type[Head | None]", Head | None)


def require_servable(operation: str, call: S3Call | None) -> None:
    """Check that an HTTP worker can execute an S3 operation itself.

    Only the node has quotas, outboxes, encryption keys, the audit log, and the time by which retention and expiry are
    decided.

    Args:
        operation: The name of the operation, such as "PutObject".
        call: The request, or None if it has not been admitted yet. Only the name is checked then.

    Raises:
        NodeNeeded: The request must be forwarded to the node.
    """
    if operation not in SERVED:
        raise NodeNeeded
    if call is None:
        return
    bucket = call.found
    if bucket.is_shared:
        may_bypass = not (call.arguments.keys().isdisjoint(("versionId", "partNumber")) and _lacks(call, sse.CUSTOMER))
        if operation not in READS or may_bypass:
            raise NodeNeeded
    elif operation in WRITES:
        rules = bucket.documents
        has_rules = rules.object_lock or rules.notification or rules.replication or call.stamp
        is_audited = lock_headers.BYPASS in call.headers
        adds_more = rules.quota or rules.lifecycle or rules.encryption or not _lacks(call, sse.OF_WRITES)
        if has_rules or is_audited or (adds_more and operation == "PutObject"):
            raise NodeNeeded


def _lacks(call: S3Call, headers: tuple[str, ...]) -> bool:
    return call.headers.keys().isdisjoint(headers)


class OnlyInNode:
    """The base class of a worker's proxies. Any attribute that a subclass does not define raises NodeNeeded."""

    def __getattr__(self, name: str) -> NoReturn:
        raise NodeNeeded


class RemoteNode(OnlyInNode):
    """An HTTP worker's proxy for the `ObjectNode` in the node's process.

    If the node holds a read lease on a head, the proxy caches the head for part of that lease, and only until the node
    releases any lease. In terms of Leases.tla, a cached read is therefore a read by the node, at the instant when the
    proxy compares the RELEASES counter.
    """

    def __init__(
        self, link: NodeLink, bodies: Bodies, counters: memoryview, clock: Clock, configuration: Configuration
    ) -> None:
        self.node_id = configuration.node_id
        self.incarnation = configuration.incarnation
        self.advanced = configuration.settings.advanced
        self._link = link
        self._bodies = bodies
        self._counters = counters
        self._clock = clock
        self._leased: dict[str, tuple[messages.Leased, float, int]] = {}

    def is_importing(self) -> bool:
        """Return True always, so that a request for a missing bucket is forwarded to the node, which can decide."""
        return True

    async def head(self, path: str) -> Head | None:
        if not path.startswith(LEASED):
            return await self._link.ask(messages.ReadHead(path), _HEAD)
        now_s, now_ms = self._clock.monotonic_s(), self._clock.now_ms()
        if known := self._leased.get(path):
            leased, asked_s, asked_ms = known
            age_s = max(now_s - asked_s, (now_ms - asked_ms) / 1000)  # as in `ReadLeases`
            if leased.releases == self._counters[RELEASES] and age_s < leased.valid_s:
                return leased.head
        leased = await self._link.ask(messages.ReadLeased(path), messages.Leased)
        if len(self._leased) >= self.advanced.read_leases_max:
            self._leased.clear()
        self._leased[path] = leased, now_s, now_ms
        return leased.head

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncGenerator[Piece, None]:
        return self._bodies.read(path, head, start, end)

    async def list_objects(self, prefix: str, limit: int, after: str | None, is_grouped: bool = False) -> ObjectListing:
        return await self._link.ask(messages.ListObjects(prefix, limit, after, is_grouped), ObjectListing)

    async def write(
        self,
        path: str,
        stored: Stored,
        *,
        condition: Condition,
        write_id: str | None,
        content_type: str,
        attributes: Attributes = (),
        versioned: bool = False,
    ) -> Written:
        return await self._change(
            messages.Write(path, condition, write_id, stored, content_type, attributes, versioned)
        )

    async def delete(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int = NULL_VERSION,
        bypass: bool = False,
    ) -> Written:
        return await self._change(messages.Delete(path, condition, write_id, version, bypass))

    async def mark(
        self, path: str, *, condition: Condition, write_id: str | None, versioned: bool, attributes: Attributes = ()
    ) -> Written:
        return await self._change(messages.Mark(path, condition, write_id, versioned, attributes))

    async def _change(self, change: ToNode) -> Written:
        HAS_CHANGED.set(True)
        return await self._link.ask(change, Written)


class RemoteCache(OnlyInNode):
    """An HTTP worker's proxy for the node's `Cache`. `counted` has this worker's total traffic, by bucket."""

    def __init__(self, link: NodeLink) -> None:
        self._link = link
        self.counted = defaultdict[str, Traffic](Traffic)

    def traffic(self, bucket: str) -> Traffic:
        return self.counted[bucket]

    def shared(self, bucket: str, origin: Origin) -> "_RemoteSharedBucket":
        return _RemoteSharedBucket(self._link, bucket, origin, self.counted[bucket])


class _RemoteSharedBucket(OnlyInNode):
    """An HTTP worker's proxy for lookups and reads in a `SharedBucket` of the node."""

    def __init__(self, link: NodeLink, name: str, origin: Origin, traffic: Traffic) -> None:
        self._link = link
        self.name = name
        self.origin = origin
        self.traffic = traffic

    async def lookup(
        self, key: str, wanted: Wanted | None, max_age_s: float | None = None, *, needs_checksum: bool = False
    ) -> Found:
        message = messages.LookUpShared(self.name, self.origin, key, wanted, max_age_s, needs_checksum)
        return await self._link.ask(message, Found)

    def read(self, key: str, found: Found, start: int, stop: int) -> AsyncGenerator[Piece, None]:
        return self._link.stream(messages.ReadShared(self.name, self.origin, key, found, start, stop))


class RemoteAuditLog(OnlyInNode):
    """An HTTP worker's proxy for the node's `AuditLog`. Changes are forwarded, so a worker has no attempts."""

    def __init__(self, link: NodeLink) -> None:
        self._link = link

    async def add(self, events: Sequence[AuditEvent], attempt: None = None) -> None:
        await self._link.begin(messages.Audit(tuple(events))).result()


class RemoteAccessLogs(OnlyInNode):
    """An HTTP worker's proxy for the node's `AccessLogs`, which sends lines without waiting for a response."""

    def __init__(self, link: NodeLink) -> None:
        self._link = link

    def add(self, bucket: Bucket, line: bytes) -> None:
        self._link.begin(messages.LogAccess(pickled(bucket), line))
