"""The interfaces through which the APIs and services use a node, and the values that those return."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Protocol

import msgspec

from impl.base.model import (
    INLINE_BODY_BYTES_MAX,
    NULL_VERSION,
    Attributes,
    DiskStatus,
    Head,
    PartRef,
    Register,
    ReplicaSet,
    Stored,
)
from impl.base.summary import Summary
from impl.config.limits import AdvancedSettings
from impl.protocol.etags import md5_etag
from impl.protocol.events import Outcome
from impl.protocol.membership import Membership
from impl.protocol.operations import Condition
from impl.protocol.retention import QuorumTime

Source = Callable[[PartRef], Awaitable[bytes]]
"""A function that fetches a part which no replica has from outside the cluster, and verifies its digest."""


def inline(body: bytes) -> Stored:
    """Wrap a small body for storage inside its head. The ETag is its hexadecimal MD5."""
    return Stored(body, (), len(body), md5_etag(body))


class WriteResult(Protocol):
    """The generation, the ETag and the version id that a write to a path has produced."""

    @property
    def generation(self) -> int: ...
    @property
    def etag(self) -> str | None: ...
    @property
    def version(self) -> int: ...


class Written(msgspec.Struct, frozen=True):
    """The result of a write to a path: a put, a delete, a delete marker, or a change of attributes.

    Attributes:
        outcome: "applied" if the write took effect, "replayed" if its write id had been applied before, "refused" if
            its condition did not hold, and "unchanged" if there was nothing to change.
        generation: The generation that the write created. After a refusal, this field and `etag` describe the head that
            was found.
        committed_replicas: The number of replicas that are known to have the result.
        version: The id of the version that was created, removed or amended.
        marker: True if that version is a delete marker.
        is_id_taken: True if a different write had already used the write id. Nothing was done, and the other fields
            describe that write.
        updated_at_ms: The modification time of the version that was created, which a retry also reports.
        applied_at_ms: The time in the write's own record (`Applied.at_ms`), or 0 if there is none.
        global_id: The global id of the version. The node leaves it empty, and impl/services/objects/versions.py adds
            it.
    """

    outcome: Outcome
    slot: int
    generation: int
    etag: str | None
    size_bytes: int
    deleted: bool
    committed_replicas: int
    version: int = NULL_VERSION
    marker: bool = False
    is_id_taken: bool = False
    updated_at_ms: int = 0
    applied_at_ms: int = 0
    global_id: str = ""


class Listing(msgspec.Struct, frozen=True):
    """A page of a list of paths, in the order of their UTF-8 bytes.

    Attributes:
        items: The (path, head) pairs.
        next_after: The value to pass as `after` for the next page, or None on the last page.
        scans: The ids of the trace events of the responses from which the page was merged.
    """

    items: list[tuple[str, Head]]
    next_after: str | None
    scans: tuple[str, ...] = ()


class ObjectListing(msgspec.Struct, frozen=True):
    """A page of a list of objects, with only the fields that the lists of S3 show.

    `next_after` is the value to pass as `after` for the next page, or None on the last page. `scans` has the ids of the
    trace events of the responses from which the page was merged.
    """

    items: list[Summary]
    next_after: str | None
    scans: tuple[str, ...] = ()


class MemberStatus(msgspec.Struct, frozen=True):
    """The address and the health of a cluster member, as the reporting node sees it.

    `status` is "healthy", "draining", "suspect" or "down". `incarnation` numbers the run of the member's process, and
    is None if nothing was ever received from it.
    """

    node_id: str
    address: str
    status: str
    incarnation: int | None


class BodySource(Protocol):
    """A request body that is read once, in pieces. `size_bytes` is None if the client did not declare a size."""

    size_bytes: int | None

    async def read(self) -> bytes:
        """Return the next piece of the body, or b"" at its end.

        Raises BodyCutShort if the client stops before its declared length.
        """
        ...


class HashedSource:
    """A base class for a `BodySource` that may compute the SHA-256 of its bytes for its own purposes.

    If the body fits in one part, the node uses this digest as the part's name, and does not hash the bytes again.
    """

    sha256 = ""
    """The hex digest of the whole body once `read` has reached the end, or "" if it was not computed."""


StoreBody = Callable[[BodySource], Awaitable[Stored]]
"""A function that reads a body to its end, verifies it, and makes it durable in the cluster."""


class ObjectWriter(Protocol):
    """The interface for changing objects, and for reading the head on which a change is based.

    The operations on one path are linearizable, and a change is durable when its method returns. Each change takes a
    `condition` and a `write_id`. If the condition does not hold, the outcome is "refused", and no error is raised. The
    write id is an idempotency key: a retry with the same id returns the first result. Pass None if the change will not
    be retried.

    A change raises OutcomeUnknown if it may or may not have taken effect, and Locked if an object lock forbids it.
    After NoQuorum, NotReady or Overloaded, nothing has changed.
    """

    async def put(
        self, path: str, body: bytes | BodySource, *, condition: Condition, write_id: str | None, content_type: str
    ) -> Written:
        """Store a body, and write it as the path's unversioned object if `condition` holds."""

    async def delete(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int = NULL_VERSION,
        bypass: bool = False,
    ) -> Written:
        """Remove one version of a path if `condition` holds. The outcome is "unchanged" if it does not exist.

        If `bypass` is true, a retention in governance mode does not prevent the removal.
        """

    async def head(self, path: str) -> Head | None:
        """Return the current head of a path, which may be a tombstone, or None if the path has no head."""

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
        """Write an object whose body is already stored, if `condition` holds.

        If `versioned` is true, a new version is added. Otherwise the null version is replaced.
        """

    async def mark(
        self, path: str, *, condition: Condition, write_id: str | None, versioned: bool, attributes: Attributes = ()
    ) -> Written:
        """Write a delete marker if `condition` holds, so that the path reads as deleted but keeps older versions.

        If `versioned` is true, the marker is a new version. Otherwise it replaces the null version.
        """

    async def amend(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int,
        attributes: Attributes,
        bypass: bool = False,
    ) -> Written:
        """Replace the attributes of a version if `condition` holds. A missing version gives "unchanged".

        If `bypass` is true, a retention in governance mode does not prevent the change.
        """


class Node(ObjectWriter, Protocol):
    """The interface through which APIs read, write and list objects, and inspect the state of the cluster.

    Any node can serve any path, whether or not it is a replica. `impl/node/node.py` has the implementation, and
    documents each method in full.
    """

    @property
    def node_id(self) -> str: ...
    @property
    def cluster_id(self) -> str: ...
    @property
    def advanced(self) -> AdvancedSettings: ...
    @property
    def incarnation(self) -> int: ...
    def disks(self) -> Mapping[int, DiskStatus]: ...
    def not_ready(self) -> str | None:
        """Return the reason why clients should use another node, or None if this node is ready."""

    def no_quorum(self) -> str | None:
        """Return a message if this node reaches a quorum for no slot at all, and otherwise None."""

    def membership(self) -> Membership: ...
    def members(self) -> Sequence[MemberStatus]: ...
    def locate(self, path: str) -> tuple[int, ReplicaSet]:
        """Return the slot of a path, and the replica set of that slot."""

    def by_preference(self, nodes: Sequence[str]) -> Sequence[str]:
        """Return the nodes sorted for routing, beginning with those that are alive and not draining."""

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """Yield the verified bytes [start, end) of a body that is not inline in its head."""

    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing:
        """Return a page of paths with their heads, in UTF-8 byte order. `ListQuery` explains the arguments."""


class ObjectNode(Node, Protocol):
    """A `Node` with the extra operations that the S3 API needs, such as storing a body before its head.

    `impl/node/node.py` has the implementation, and documents each method in full.
    """

    def quorum_time(self) -> QuorumTime: ...
    async def list_objects(
        self, prefix: str, limit: int, after: str | None, is_grouped: bool = False
    ) -> ObjectListing: ...
    async def check_free_space(self, path: str) -> None:
        """Raise an AmberioError if the store cannot take a new body for this path now."""

    async def store(self, path: str, body: BodySource, inline_bytes_max: int = INLINE_BODY_BYTES_MAX) -> Stored:
        """Make a body durable for a later `write`. A body of up to `inline_bytes_max` is only returned."""


class HealResult(msgspec.Struct):
    """The numbers of paths on which this node was behind another, that it healed, and that it failed to heal."""

    behind: int = 0
    healed: int = 0
    errors: int = 0


class HealerOperations(Protocol):
    """The interface for making this node copy the newer heads that another replica has accepted."""

    async def compare(self, node: str) -> HealResult:
        """Copy to this node all newer heads that `node` has. Raises PeerError if that node does not respond."""

    async def repair(self, source: str, slot: int, paths: Sequence[str], dry_run: bool) -> HealResult:
        """Copy to this node the newer heads that the node `source` has in a slot, or only count them in a dry run.

        An empty `paths` means all paths. Raises InvalidArgument unless the two nodes are different replicas of the
        slot, and PeerError if `source` does not respond.
        """


class Slotlet(Protocol):
    """A summary of some heads of a slot, by which replicas can be compared.

    The summary covers the paths whose hash begins with the hex digits `prefix`. `objects` is their number, and `digest`
    is one digest of all their heads.
    """

    @property
    def prefix(self) -> str: ...
    @property
    def digest(self) -> str: ...
    @property
    def objects(self) -> int: ...


class ReplicaOperations(Protocol):
    """Direct access to this node's own registers and parts, for tools and for healing.

    No quorum is asked, so a head may be stale, or not yet chosen. `LocalReplica` implements and documents the methods.
    """

    async def register(self, slot: int, path: str) -> Register: ...
    def live_heads(self, prefix: str) -> AsyncIterator[tuple[str, Head]]: ...
    async def put_part(self, slot: int, digest: str, pieces: list[bytes]) -> bool: ...
    async def get_part(self, slot: int, digest: str) -> bytes | None: ...
    async def slotlets(self, slot: int, prefix_len: int) -> Sequence[Slotlet]: ...
    async def heads(self, slot: int, prefixes: Sequence[str]) -> Sequence[tuple[str, Head]]: ...
