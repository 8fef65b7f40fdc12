"""The node as its APIs see it: put, delete, head, body and list. Spec: LinearRegister.tla.

This module turns each request into a change (impl/protocol/operations.py), and hands it to an `ObjectStore`. It knows
neither the protocols of clients nor how a path is stored.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import suppress

import msgspec

from impl.base.errors import InvalidArgument, Overloaded, VersionNotLoaded
from impl.base.model import (
    INLINE_BODY_BYTES_MAX,
    NULL_VERSION,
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
from impl.node.coordinator.attempts import AttemptQueues
from impl.node.interface import BodySource, Listing, MemberStatus, ObjectListing, Written, inline
from impl.node.store import ListQuery, ObjectStore
from impl.node.versions.flusher import Flusher
from impl.node.versions.reading import READS_MAX, indexed_body, load_for
from impl.protocol.change import Result, is_attempt_of, resolved
from impl.protocol.events import Outcome
from impl.protocol.membership import Membership
from impl.protocol.operations import READ, Amend, Condition, Delete, Mark, Put, Write
from impl.protocol.retention import Clearance, QuorumTime
from impl.protocol.upgrade import Feature
from impl.protocol.write_ids import Attempt

LIST_LIMIT_MAX = 1001
"""A page of a thousand, and one more to see whether there are more."""


class Node:
    """The operations of one node on the paths of `store`."""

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
        self._loading = AttemptQueues(self.advanced)

    def locate(self, path: str) -> tuple[int, ReplicaSet]:
        """The slot of a path and the nodes that hold it."""
        return self._locate(path)

    def members(self) -> Sequence[MemberStatus]:
        """All nodes of the cluster, including this one."""
        return status.members(self._context)

    def has(self, feature: Feature) -> bool:
        """Does the cluster version allow this feature?"""
        return self._context.version.has(feature)

    def membership(self) -> Membership:
        """The membership in this node's epoch."""
        return self._context.epochs.current

    def disks(self) -> Mapping[int, DiskStatus]:
        """The status of each disk of this node, by number."""
        return status.disks(self._context)

    def not_ready(self) -> str | None:
        """Why clients should use another node; None if they need not. A draining node still serves requests."""
        if self._context.liveness.draining:
            return "draining: an operator has taken this node out of service"
        if self.node_id in self.membership().nodes("leaving"):
            return "leaving: its slots are moving to other nodes, after which it stops serving"
        return self._context.liveness.clocks.error() or self._context.not_ready() or status.catching_up(self._context)

    def no_quorum(self) -> str | None:
        """Why this node can serve nothing though it is ready: it cannot reach enough others. None if it can serve."""
        return status.no_quorum(self._context)

    def quorum_time(self) -> QuorumTime:
        """The time by the clocks of most nodes, for whatever one wrong clock must not destroy."""
        return self._context.liveness.clocks.quorum_time()

    def by_preference(self, nodes: Sequence[str]) -> Sequence[str]:
        """The nodes of a replica set, live ones that are not draining first. For routing, never for safety."""
        return self._context.liveness.by_preference(nodes)

    async def put(
        self, path: str, body: bytes | BodySource, *, condition: Condition, write_id: str | None, content_type: str
    ) -> Written:
        """Write an object; acknowledged once its parts, and then its head, are fsynced on a write quorum."""
        stored = inline(body) if isinstance(body, bytes) else await self.store(path, body)
        return await self.write(path, stored, condition=condition, write_id=write_id, content_type=content_type)

    async def store(self, path: str, body: BodySource, inline_bytes_max: int = INLINE_BODY_BYTES_MAX) -> Stored:
        """Make a body durable in the path's slot, for `write` to refer to; a small body is only returned."""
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
        """Write an object whose body is already durable in the path's slot; as a new version if `versioned`."""
        await self.check_free_space(path)
        change = Put(
            write_id=write_id or self._random.token(),
            attempt=_attempt(write_id, stored.etag),
            condition=condition,
            etag=stored.etag,
            size_bytes=stored.size_bytes,
            content_type=content_type,
            updated_at_ms=self._clock.now_ms(),
            body=stored.body,
            parts=stored.parts,
            attributes=attributes,
            versioned=versioned,
        )
        return await self._change(path, change)

    async def prepare(self, path: str) -> None:
        """Have the path's head chosen again, which leaves this node with the promises for its next write there.

        That write takes one round trip, unless another node has prepared since. Raises NoQuorum, NotReady, Overloaded.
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
        """Remove a version; `unchanged` if it does not exist. A path without versions becomes a tombstone.

        Like every change, it raises Locked if a lock forbids it. `bypass` overrides a retention in governance mode.
        """
        change = Delete(
            write_id=write_id or self._random.token(),
            attempt=_attempt(write_id),
            condition=condition,
            updated_at_ms=self._clock.now_ms(),
            version=version,
            clearance=Clearance(self.quorum_time().earliest_ms, bypass),
        )
        return await self._change(path, change)

    async def mark(
        self, path: str, *, condition: Condition, write_id: str | None, versioned: bool, attributes: Attributes = ()
    ) -> Written:
        """Write a delete marker: the path is deleted, but older versions are kept."""
        change = Mark(
            attributes=attributes,
            write_id=write_id or self._random.token(),
            attempt=_attempt(write_id),
            condition=condition,
            updated_at_ms=self._clock.now_ms(),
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
        """Replace the attributes of a version; `unchanged` if it does not exist."""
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
        """The path's head, with its inline body if it has one: None if never written, `deleted` for a tombstone."""
        return await self._store.head(path)

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """The bytes [start, end) of a body that is not inline; never a byte that does not match its digest."""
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
        """A page of paths with their heads, in the order of their UTF-8 bytes. See `ListQuery` for the arguments."""
        _check_limit(limit)
        return await self._store.list(ListQuery(prefix, limit, after, include_deleted, with_older, is_abridged))

    async def list_objects(self, prefix: str, limit: int, after: str | None) -> ObjectListing:
        """As `list` without deleted paths, but with only the fields that S3's lists show."""
        _check_limit(limit)
        return await self._store.list_objects(prefix, limit, after)

    async def _change(self, path: str, change: Write) -> Written:
        """Make a change, with the versions that it turns out to need."""
        try:
            return await self._apply(path, change)
        except VersionNotLoaded:
            await self._loading.take(path)  # or each would make the loads of the others out of date
        try:
            for _ in range(READS_MAX):
                load = await load_for(self, path, change)
                with suppress(VersionNotLoaded):
                    return await self._apply(path, msgspec.structs.replace(change, load=load))
        finally:
            self._loading.give_back(path)
        raise Overloaded(f"the versions of {path!r} are changing too often; slow down")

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
        """Was nothing done because an earlier, different write used the same write id?"""
        applied = result.applied
        # not `Chosen.outcome`, which is "applied" if an earlier proposal of this very call may have made the change
        if result.outcome != "replayed" or applied is None:
            return False
        return not is_attempt_of(change, applied)


def _attempt(write_id: str | None, etag: str = "") -> Attempt | None:
    """The current request as an attempt of a write; None for a write that no client can repeat."""
    arrival = ARRIVAL.get()
    return Attempt(write_id, arrival.at_ms, etag) if write_id and arrival and arrival.at_ms else None


def _check_limit(limit: int) -> None:
    if not 1 <= limit <= LIST_LIMIT_MAX:
        raise InvalidArgument(f"limit is {limit}; use 1 to {LIST_LIMIT_MAX}")


def _time_written_ms(head: Head | None, applied: Applied | None) -> int:
    """A retry may find that later writes have hidden, replaced or removed its version."""
    if head is None or applied is None or applied.generation == head.generation:
        return head.updated_at_ms if head else 0
    version = head.at(applied.version)
    return min(version.updated_at_ms, applied.at_ms) if version else applied.at_ms
