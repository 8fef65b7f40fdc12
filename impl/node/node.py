"""The node as its APIs see it: put, delete, head, body and list. Spec: LinearRegister.tla.

This module turns each request into a change (impl/protocol/operations.py), and hands it to an `ObjectStore`. It knows
neither the protocols of clients nor how a path is stored.
"""

from collections.abc import AsyncIterator, Mapping, Sequence

from impl.base.errors import InvalidArgument
from impl.base.model import (
    INLINE_BODY_BYTES_MAX,
    NULL_VERSION,
    WHOLE_OBJECT,
    Applied,
    Attributes,
    DiskStatus,
    Head,
    ReplicaSet,
    Stored,
    present,
)
from impl.base.requester import ARRIVAL
from impl.node import status
from impl.node.context import NodeContext
from impl.node.interface import BodySource, Listing, MemberStatus, ObjectListing, Written, inline
from impl.node.store import ListQuery, ObjectStore
from impl.node.versions.flusher import Flusher
from impl.node.versions.loading import VersionLoader
from impl.node.versions.reading import indexed_body
from impl.protocol.change import Result, is_attempt_of, resolved
from impl.protocol.events import Outcome
from impl.protocol.membership import Membership
from impl.protocol.operations import NO_CONDITION, READ, Amend, Condition, Delete, Mark, Put, Write
from impl.protocol.retention import Clearance, QuorumTime
from impl.protocol.write_ids import Attempt

LIST_LIMIT_MAX = 1001
"""The largest `limit` of a list: a page of 1000 paths, and one more to see whether the list continues."""


class Node:
    """The entry point through which the APIs read, write and list the objects in `store`.

    Any node can serve any path, and the operations on one path are linearizable (spec: LinearRegister.tla).
    `ObjectWriter` describes the conditions, write ids and errors that all changes have in common.
    """

    def __init__(self, context: NodeContext, store: ObjectStore) -> None:
        self.node_id = context.topology.node_id
        self.advanced = context.settings.advanced
        self.cluster_id = context.topology.identity.cluster_id
        self.incarnation = context.topology.identity.incarnation
        self._locate = context.topology.locate
        self._store = store
        self._context = context
        self._clock = context.clock
        self._random = context.random
        self.load = context.load
        self.flusher = Flusher(self, store.apply_internal)
        self._loader = VersionLoader(self)

    def locate(self, path: str) -> tuple[int, ReplicaSet]:
        """Return the slot of a path, and the replica set of that slot."""
        return self._locate(path)

    def members(self) -> Sequence[MemberStatus]:
        """Return the address and the health of each node of the cluster, including this one."""
        return status.members(self._context)

    def membership(self) -> Membership:
        """Return the latest membership that this node knows, without asking other nodes."""
        return self._context.epochs.current

    def disks(self) -> Mapping[int, DiskStatus]:
        """Return the status of each disk of this node, by disk number."""
        return status.disks(self._context)

    def not_ready(self) -> str | None:
        """Return the reason why clients should use another node, or None if this node is ready.

        The result is advice for load balancers. A draining node, for example, still serves requests.
        """
        if self._context.liveness.draining:
            return "draining: an operator has taken this node out of service"
        if self.node_id in self.membership().nodes("leaving"):
            return "leaving: its slots are moving to other nodes, after which it stops serving"
        return self._context.liveness.clocks.error() or self._context.not_ready() or status.catching_up(self._context)

    def no_quorum(self) -> str | None:
        """Return a message that names the unreachable nodes if this node has a quorum for no slot, else None.

        A node can be ready, and yet be unable to serve anything for this reason.
        """
        return status.no_quorum(self._context)

    def quorum_time(self) -> QuorumTime:
        """Return bounds on the current time that rest on the clocks of a majority of the nodes.

        Use them where one wrong clock must not destroy data, as for retention and expiry. A new version gets the later
        bound as its time, because lifecycle rules count its age, and that of the version which it supersedes, from it.
        """
        return self._context.liveness.clocks.quorum_time()

    def by_preference(self, nodes: Sequence[str]) -> Sequence[str]:
        """Return the nodes sorted for routing, beginning with those that are alive and not draining.

        The order is a guess, so safety must not depend on it.
        """
        return self._context.liveness.by_preference(nodes)

    async def put(
        self, path: str, body: bytes | BodySource, *, condition: Condition, write_id: str | None, content_type: str
    ) -> Written:
        """Store a body, and write it as the path's unversioned object if `condition` holds.

        The call returns once the body's parts, and then its head, are fsynced on a write quorum. If the condition does
        not hold, the outcome is "refused".

        Args:
            body: A stream of any size, or bytes, which are stored inside the head and must be small.
            write_id: An idempotency key, with which a retry returns the first result. None selects a random id.

        Raises:
            NoQuorum: Too few replicas responded, and nothing was written.
            OutcomeUnknown: The write may have taken effect. A retry with the same write id finds out.
            Locked: An object lock forbids the write.
        """
        stored = inline(body) if isinstance(body, bytes) else await self.store(path, body)
        return await self.write(path, stored, condition=condition, write_id=write_id, content_type=content_type)

    async def store(self, path: str, body: BodySource, inline_bytes_max: int = INLINE_BODY_BYTES_MAX) -> Stored:
        """Read a body to its end, make it durable in the path's slot, and return the reference for `write`.

        A body of up to `inline_bytes_max` is only returned, and becomes durable with its head. Readers see nothing
        until `write` succeeds.

        Raises:
            BodyCutShort: The client sent fewer bytes than it declared.
            TooLarge: The body exceeds `limits.object_bytes_max`.
            NoQuorum: Too few replicas stored a part. The error is DiskFull if one of them lacked space.
        """
        await self.check_free_space(path)
        return await self._store.store_body(path, body, inline_bytes_max)

    async def check_free_space(self, path: str) -> None:
        """Raise an AmberioError if the store cannot take a new body for this path now. Deletes need no such check."""
        await self._store.admit_write(path)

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
        """Write an object whose body `store` has prepared for this path, if `condition` holds.

        If `versioned` is true, a new version is added. Otherwise the null version is replaced. The write id, the
        outcomes and the errors are as for `put`.
        """
        await self.check_free_space(path)
        change = Put(
            write_id=write_id or self._random.token(),
            attempt=_attempt(write_id, stored.etag),
            condition=condition,
            etag=stored.etag,
            size_bytes=stored.size_bytes,
            content_type=content_type,
            updated_at_ms=self.quorum_time().latest_ms,
            body=stored.body,
            parts=stored.parts,
            attributes=attributes,
            versioned=versioned,
        )
        return await self._change(path, change)

    async def prepare(self, path: str) -> None:
        """Get the replicas' promises for a path in advance, so that this node's next write takes one round trip.

        The current head is chosen again, unchanged. The promises last until another node prepares the path. Raises
        NoQuorum, NotReady or Overloaded if the round cannot be completed.
        """
        await self._store.apply_internal(path, READ, None)

    async def delete(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int = NULL_VERSION,
        bypass: bool = False,
    ) -> Written:
        """Remove one version of a path permanently, if `condition` holds.

        The outcome is "unchanged" if the version does not exist. A path that has no versions left becomes a tombstone.

        Args:
            write_id: An idempotency key, with which a retry returns the first result. None selects a random id.
            version: The id of the version. The default is the null version, which an unversioned write creates.
            bypass: If true, a retention in governance mode does not prevent the removal.

        Raises:
            Locked: An object lock protects the version. The other errors are as for `put`.
        """
        # A version's id is never reused, so a late attempt to remove that version can remove nothing else.
        is_idempotent = version not in (NULL_VERSION, WHOLE_OBJECT) and condition == NO_CONDITION
        change = Delete(
            write_id=write_id or self._random.token(),
            attempt=None if is_idempotent else _attempt(write_id),
            condition=condition,
            updated_at_ms=self._clock.now_ms(),
            version=version,
            clearance=Clearance(self.quorum_time().earliest_ms, bypass),
        )
        return await self._change(path, change)

    async def mark(
        self, path: str, *, condition: Condition, write_id: str | None, versioned: bool, attributes: Attributes = ()
    ) -> Written:
        """Write a delete marker if `condition` holds, so that the path reads as deleted but keeps older versions.

        If `versioned` is true, the marker is a new version. Otherwise it replaces the null version. The write id, the
        outcomes and the errors are as for `put`.
        """
        change = Mark(
            attributes=attributes,
            write_id=write_id or self._random.token(),
            attempt=_attempt(write_id),
            condition=condition,
            updated_at_ms=self.quorum_time().latest_ms,
            versioned=versioned,
        )
        return await self._change(path, change)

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
        """Replace the attributes of a version, and keep its body, if `condition` holds.

        The outcome is "unchanged" if the version does not exist. If `bypass` is true, a retention in governance mode
        does not prevent the change. The write id and the errors are as for `put`.
        """
        change = Amend(
            write_id=write_id or self._random.token(),
            attempt=_attempt(write_id),
            condition=condition,
            updated_at_ms=self._clock.now_ms(),
            version=version,
            clearance=Clearance(self.quorum_time().earliest_ms, bypass),
            attributes=attributes,
        )
        return await self._change(path, change)

    async def head(self, path: str) -> Head | None:
        """Return the current head of a path: its metadata, and its body if that is stored inline.

        A deleted path has a head whose `deleted` is true. The result is None if the path was never written, or if its
        tombstone has been collected. Raises NoQuorum if too few replicas respond.
        """
        return await self._store.head(path)

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """Yield the bytes [start, end) of a body that is not inline in its head, verified against their digests.

        Raises:
            ChecksumMismatch: No intact copy of some part exists.
            ReplacedMeanwhile: A part is gone because the object was replaced. Read the head again.
            NoQuorum: The nodes that may have a part do not respond.
        """
        if head.is_indexed:
            return indexed_body(self, path, head, start, end)
        return self._store.body(path, head, start, end)

    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing:
        """Return a page of up to `limit` paths with their heads, in the order of the paths' UTF-8 bytes.

        Args:
            after: The path after which the page begins, or None for the first page.
            include_deleted: If true, deleted paths are included.
            with_older: If true, heads include older versions, and deleted paths are included if they have versions.
            is_abridged: If true, an object that only an origin has may be listed with just its ETag, size, time and
                storage class, which saves importing it.

        Raises:
            InvalidArgument: `limit` is not between 1 and LIST_LIMIT_MAX.
            NoQuorum: Too few replicas of some slot responded.
        """
        _check_limit(limit)
        return await self._store.list(ListQuery(prefix, limit, after, include_deleted, with_older, is_abridged))

    async def list_objects(self, prefix: str, limit: int, after: str | None, is_grouped: bool = False) -> ObjectListing:
        """Return a page of up to `limit` objects that are not deleted, with only the fields that S3 lists show.

        The paths start with `prefix`, and sort after `after` unless that is None. The errors are as for `list`.

        Set `is_grouped` if the list has the delimiter `/`. The store may then skip the rest of the folder that contains
        `after`, and replace all objects of a folder with one item, of which only the path is meaningful.
        """
        _check_limit(limit)
        return await self._store.list_objects(prefix, limit, after, is_grouped)

    async def _change(self, path: str, change: Write) -> Written:
        """Apply a change. If it needs versions that have left the head, load those and try again."""
        return await self._loader.apply(path, change, self._apply)

    async def _apply(self, path: str, change: Write) -> Written:
        result, outcome, replicas = await self._store.apply(path, change)
        if self.flusher.is_due(result.head):
            await self.flusher.after_write(path, result.head)
        return self._written(path, resolved(change, result.head), result, outcome, replicas)

    def _written(self, path: str, change: Write, result: Result, outcome: Outcome, committed_replicas: int) -> Written:
        applied, head = result.applied, present(result.head)
        reported = applied or head
        return Written(
            outcome=outcome,
            slot=self._locate(path)[0],
            generation=reported.generation if reported else 0,
            etag=reported.etag if reported else None,
            size_bytes=reported.size_bytes if reported else 0,
            deleted=reported.deleted if reported else False,
            committed_replicas=committed_replicas,
            version=reported.version if reported else NULL_VERSION,
            marker=reported.marker if reported else False,
            is_id_taken=self._is_id_taken(change, result),
            updated_at_ms=_time_written_ms(head, applied),
            applied_at_ms=applied.at_ms if applied else 0,
        )

    def _is_id_taken(self, change: Write, result: Result) -> bool:
        """Return whether nothing was done because an earlier, different write used the same write id."""
        applied = result.applied
        # not `Chosen.outcome`, which is "applied" if an earlier proposal of this very call may have made the change
        if result.outcome != "replayed" or applied is None:
            return False
        return not is_attempt_of(change, applied)


def _attempt(write_id: str | None, etag: str = "") -> Attempt | None:
    """Describe the current request as one attempt of a write. Return None if no client can repeat the write."""
    arrival = ARRIVAL.get()
    return Attempt(write_id, arrival.at_ms, etag) if write_id and arrival and arrival.at_ms else None


def _check_limit(limit: int) -> None:
    if not 1 <= limit <= LIST_LIMIT_MAX:
        raise InvalidArgument(f"limit is {limit}; use 1 to {LIST_LIMIT_MAX}")


def _time_written_ms(head: Head | None, applied: Applied | None) -> int:
    """Return the modification time to report for a write.

    This need not be the head's time, because a retry may find its version hidden, replaced or removed by later writes.
    """
    if head is None or applied is None or applied.generation == head.generation:
        return head.updated_at_ms if head else 0
    version = head.at(applied.version)
    return min(version.updated_at_ms, applied.at_ms) if version else applied.at_ms
