"""The node as its APIs see it: put, delete, head, body, list. Linearizable per path; no protocols, no wiring."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import msgspec

from impl.client import ARRIVAL
from impl.errors import ChecksumMismatch, InvalidArgument, NeverWritten, NotReady, Overloaded, VersionNotLoaded
from impl.model import (
    INLINE_BODY_BYTES_MAX,
    NULL_VERSION,
    SYSTEM_START,
    Applied,
    Attributes,
    DiskStatus,
    Head,
    ReplicaSet,
    Stored,
    StreamedBody,
    WholeBody,
    is_version,
    object_of,
    present,
    replicated,
    version_path,
)
from impl.node import status
from impl.node.cache.tiering import Tiering
from impl.node.context import NodeContext
from impl.node.coordinator import locks
from impl.node.coordinator.attempts import AttemptQueues
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.lister import Lister, summarised
from impl.node.coordinator.read_leases import ReadLeases
from impl.node.coordinator.reader import ChosenHead, Reader
from impl.node.interface import (
    BodySource,
    Lag,
    Listing,
    MemberStatus,
    ObjectListing,
    Written,
)
from impl.node.parts.uploads import Uploads, inline, unless_replaced
from impl.node.versions.flusher import Confirm, Flusher
from impl.node.versions.reading import READS_MAX, indexed_body, load_for
from impl.protocol import events
from impl.protocol.change import Result, adds_version, holds, is_attempt_of, is_overwrite, resolved
from impl.protocol.events import Outcome
from impl.protocol.membership import Membership
from impl.protocol.messages import LEASED
from impl.protocol.operations import Amend, Change, Condition, Delete, Mark, Put, Rewrite, Write
from impl.protocol.origin_fields import OriginTerms
from impl.protocol.retention import NO_LOCK, Clearance, QuorumTime
from impl.protocol.upgrade import Feature
from impl.protocol.write_ids import Attempt

LIST_LIMIT_MAX = 1001
"""A page of a thousand, and one more to see whether there are more."""

BRING_BACK_ATTEMPTS: Final = 10


@dataclass(frozen=True)
class RequestHandlers:
    """What runs the requests of clients: changes and reads of one path, lists, and bodies too large for a head."""

    coordinator: Coordinator
    reader: Reader
    lister: Lister
    uploads: Uploads
    leases: ReadLeases


class Node:
    """The operations of one node. `tiering` is None only in tests of the layers above."""

    def __init__(self, context: NodeContext, requests: RequestHandlers, tiering: Tiering | None) -> None:
        self.node_id = context.topology.node_id
        self.advanced = context.settings.advanced
        self.cluster_id = context.topology.identity.cluster_id
        self.incarnation = context.topology.identity.incarnation
        self._locate = context.topology.locate
        self._coordinator = requests.coordinator
        self._reader = requests.reader
        self._leases = requests.leases
        self._lister = requests.lister
        self._uploads = requests.uploads
        self._tiering = tiering
        self._context = context
        self._tracer = context.tracer
        self._clock = context.clock
        self._random = context.random
        self.load = context.load
        self.before_response: Callable[[str, Head], Awaitable[None]] | None = None
        """Awaited with the head that a write has left, so that the checkpoint of the cluster's state can follow."""
        self.before_logged_removal: Callable[[str], Awaitable[None]] | None = None
        """Awaited before a delete goes into the log, which ships it whatever that checkpoint names."""
        self.flusher = Flusher(self, self._propose_flush)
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

    def lag(self) -> Lag | None:
        """This node's backlog for all exclusive origins; None if it knows of none."""
        return None if self._tiering is None or not self._tiering.resolver.tiers() else self._tiering.lag()

    @property
    def cold_tier(self) -> Tiering | None:
        """Where lifecycle rules move bodies to."""
        return self._tiering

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
        """Write an object; acknowledged once its parts, and then its head, are fsynced on a write quorum.

        In write-through mode the origin has it by then, too.
        """
        stored = inline(body) if isinstance(body, bytes) else await self.store(path, body)
        return await self.write(path, stored, condition=condition, write_id=write_id, content_type=content_type)

    async def store(self, path: str, body: BodySource, inline_bytes_max: int = INLINE_BODY_BYTES_MAX) -> Stored:
        """Make a body durable in the path's slot, for `write` to refer to; a small body is only returned."""
        await self.check_free_space(path)
        slot, group = self._locate(path)
        return await self._uploads.store(body, slot, group, inline_bytes_max, path)

    def is_logged(self, path: str) -> bool:
        """Does an ordered log decide this path, in place of a register? See logged.py."""
        return False

    def stores(self) -> Sequence["Node"]:
        """A view of this node for each place that holds heads, whatever `log.buckets` says (services/stores.py)."""
        return (self,)

    @property
    def log_name(self) -> str | None:
        """The `log.name` of this node's log; None without one."""
        return None

    def is_importing(self) -> bool:
        """Whether the default origin may have buckets that the cluster has not found yet."""
        return self._tiering is not None and not self._tiering.discovery.is_done

    async def awaits_import(self, prefix: str) -> bool:
        """Whether objects with this prefix may be in such a bucket. Raises ArchiveError."""
        return self._tiering is not None and await self._tiering.discovery.may_find(prefix)

    async def await_versions(self, prefix: str) -> None:
        """Wait until a recovered site has imported all versions of a bucket. Raises NotReady, NoQuorum."""
        if self._tiering is not None:
            for tier in await self._tiering.lookup.importer.sources_of(prefix):
                await self._tiering.lookup.importer.await_all(tier)

    async def archived_envelope(self, path: str) -> str:
        """The envelope of the origin's copy of a path; "" unless there is an encrypted one. Raises ArchiveError."""
        return "" if self._tiering is None else await self._tiering.envelope(path)

    async def rearchive(self, path: str) -> int:
        """Replace the origin's copy of a path; returns the generation shipped. Raises what a write and a shipment do.

        What is imported, or labelled with the head's generation, counts as shipped. So the path gets a new generation.
        """
        assert self._tiering is not None, "the caller has found a copy in the origin"
        if is_version(path):
            return await self._rearchive_version(self._tiering, path)
        head = await self.head(path)
        if head is not None and head.is_only_at_origin:
            await self.restore(path)
        elif head is not None and not head.deleted and await self._tiering.is_held(path, head):
            same = Condition("generation_is", generation=head.generation)
            await self.amend(path, condition=same, write_id=None, version=head.version, attributes=head.attributes)
        return (await self._tiering.archive(path))[0]

    async def _rearchive_version(self, tiering: Tiering, path: str) -> int:
        if (of_object := await self.head(object_of(path))) is not None:
            await tiering.queue_versions(object_of(path), of_object)
        generation, _ = await tiering.archive(path)
        with suppress(ChecksumMismatch):
            await tiering.verify(path, generation)
            return generation
        if (head := await self.head(path)) is not None and not head.deleted:
            await tiering.replace_body(path, head)
            await self._write_again(path, head)
        return (await tiering.archive(path))[0]

    async def await_log_shipped(self) -> None:
        """Wait until the origin has all entries of the log so far, if there is a log. Raises NotReady."""

    async def check_free_space(self, path: str) -> None:
        """Raises KeyTooLong if the path can never be archived, Overloaded while too much waits for the origin.

        Deletes free space, and so they are never refused.
        """
        if self._tiering is not None:
            await self._tiering.check_free_space(path)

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
        # not after `_bring_back`, whose own write may fill the backlog at every attempt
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
        return await self._change(path, await self._bring_back(path, change))

    async def prepare(self, path: str) -> None:
        """Have the path's head chosen again, which leaves this node with the promises for its next write there.

        That write takes one round trip, unless another node has prepared since. Raises NoQuorum, NotReady, Overloaded.
        """
        await self._reader.chosen_again(path)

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
        return await self._change(path, await self._bring_back(path, change))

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
        if self._tiering is not None and not self.is_logged(path):
            await self._tiering.check_backlog(path)  # not the key's length: the object may be older than the origin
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

    async def confirm_upload_part(self, path: str, stored: Stored) -> None:
        """Call this between writing the record of an upload's part and acknowledging it. `path` is the object's.

        Until that record exists, an evictor may take a part for that of an archived object with the same bytes. Later
        passes see the record, and storing the part again withdraws it from those in progress (impl/storage/uses.py).
        Raises NotReady if no copy is left; NoQuorum, DiskFull, Overloaded.
        """
        if (
            self._tiering is None
            or not (self._tiering.evicts or self._tiering.resolver.attached)
            or self.is_logged(path)
        ):
            return
        head = await self._reader.head(path)
        source = None if head is None else self._tiering.source(path, head)
        try:
            for ref in replicated(stored.parts):
                await self._uploads.spread_again(*self._locate(path), ref, source, is_of_upload=True)
        except ChecksumMismatch as error:
            raise NotReady("the part was evicted while it was being stored; upload it again") from error

    async def await_origin(self, path: str, head: Head, applied: Applied) -> None:
        """Call this before answering a retry from `head.recent`: with write-through, it waits as the write did.

        Raises OutcomeUnknown, NotShipped.
        """
        if self._tiering is not None:
            await self._tiering.through_again(path, head, applied)
        if self.before_response is not None:
            await self.before_response(path, head)

    async def _bring_back(self, path: str, change: Write) -> Write:
        """Before a new version is written, bring back the current body if only the origin may hold it.

        The origin keeps one version for each key, so the next shipment replaces this one. The current version is
        written again with its parts on our disks, so it is not evicted before that write is shipped and finalized.

        Returns the change to make: if it expects the generation that was found, it now expects the next one.
        """
        if not adds_version(change) or self._tiering is None or not await self._tiering.may_be_elsewhere(path):
            return change
        for _ in range(BRING_BACK_ATTEMPTS):
            head = await self.head(path)
            if head is None or head.deleted or head.version != NULL_VERSION or not (head.parts or head.is_imported):
                return change
            if head.is_indexed:  # it has a record of its own
                return change
            if not holds(change, head):  # or the next generation might be the one that it expects
                return change
            generation = await self._write_again(path, head, is_blind=is_overwrite(change) and head.is_unread)
            if generation is None:
                continue
            if change.condition.kind != "generation_is":
                return change
            return msgspec.structs.replace(change, condition=Condition("generation_is", generation=generation))
        raise Overloaded(f"{path!r} is changing too often; slow down")

    async def _write_again(self, path: str, head: Head, *, is_blind: bool = False) -> int | None:
        """Write the current version again, unchanged, with its body on our disks; a concurrent write wins.

        Returns the new generation, or None if another write came first.
        """
        slot, group = self._locate(path)
        body: BodySource = WholeBody(head.body or b"")
        if head.body is None:
            body = StreamedBody(self.body(path, head, 0, head.stored_bytes), head.stored_bytes)
        # whatever waits for the origin: a delete may need it
        stored = await self._uploads.store(body, slot, group, path=path)
        change = Rewrite(
            write_id=self._random.token(),
            condition=Condition("generation_is", generation=head.generation),
            etag=head.etag,
            size_bytes=head.size_bytes,
            content_type=head.content_type,
            updated_at_ms=head.updated_at_ms,
            body=stored.body,
            parts=stored.parts,
            attributes=head.attributes,
            terms=OriginTerms(is_blind=is_blind),
        )
        assert self._tiering is not None, "the body was at an origin"
        chosen = await self._tiering.run(path, change)
        applied = chosen.result.applied
        return applied.generation if chosen.outcome == "applied" and applied is not None else None

    async def restore(self, path: str) -> int:
        """Bring a path's body back to the disks of its replicas; returns its size in bytes.

        On return, a write quorum has stored each part that the head names, with its digest verified. Raises
        NeverWritten, ChecksumMismatch if there is no intact copy, NoQuorum, DiskFull, Overloaded.
        """
        restored = None
        for _ in range(BRING_BACK_ATTEMPTS):
            head = await self.head(path)
            if head is None or head.deleted:
                raise NeverWritten(f"{path!r} was never written, or is deleted")
            if head.is_indexed:
                return await self.restore(version_path(path, head.version))
            if head.parts == restored and not head.is_imported:
                return head.size_bytes
            try:
                await self._restore_body(path, head)
            except ChecksumMismatch:
                if self._tiering is not None:
                    await self._tiering.conflicts.report(path, head)
                raise
            restored = head.parts
        raise Overloaded(f"{path!r} is changing too often; slow down")

    async def _restore_body(self, path: str, head: Head) -> None:
        if head.is_imported and self._tiering is not None:  # ranges are not checked against the origin's checksum
            await self._tiering.verify(path, head.generation)
        source = None if self._tiering is None else self._tiering.source(path, head)
        for ref in head.parts:
            await self._uploads.spread_again(*self._locate(path), ref, source)
        if head.is_imported:
            await self._write_again(path, head)

    async def head(self, path: str) -> Head | None:
        """The path's head, with its inline body if it has one: None if never written, `deleted` for a tombstone."""
        if path.startswith(LEASED):
            return await self.leased(path)
        with self.load:
            return await (self._reader.head(path) if self._tiering is None else self._tiering.lookup.head(path))

    def leased(self, path: str) -> Awaitable[Head | None]:
        """The head of a bucket's or control register, usually from memory; never from the log."""
        return self._leases.head(path, self._read_with_lease)

    async def _read_with_lease(self, path: str) -> ChosenHead:
        return await self._reader.known(path, with_lease=self._context.settings.limits.read_leases)

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """The bytes [start, end) of a body that is not inline; never a byte that does not match its digest."""
        if head.is_indexed:
            return indexed_body(self, path, head, start, end)
        if self._tiering is not None and (head.origin or head.is_imported):
            body = self._tiering.body(path, head, start, end)
        else:
            body = self._uploads.read(*self._locate(path), head, start, end, None)
        return unless_replaced(path, head, body, self._reader.head)

    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing:
        """A page of paths with their heads, in the order of their UTF-8 bytes.

        See `Lister.page` for `with_older`, and `Overlay.page` for `is_abridged`.
        """
        _check_limit(limit)
        with self.load:
            asked = prefix, limit, after, include_deleted, with_older
            merged = await self._tiering.overlay.page(*asked, is_abridged) if self._tiering else None
            page = merged or await self._lister.page(*asked)
        items = (events.Item(path, at.generation, at.etag, at.deleted, at.version_ids) for path, at in page.items)
        self._trace_list(prefix, after, page, items)
        return page

    async def list_objects(self, prefix: str, limit: int, after: str | None) -> ObjectListing:
        """As `list` without deleted paths, but with only the fields that S3's lists show."""
        _check_limit(limit)
        with self.load:
            tiering = self._tiering
            merged = await tiering.overlay.page(prefix, limit, after, False, False, True) if tiering else None
            page = summarised(merged) if merged else await self._lister.objects(prefix, limit, after)
        items = (events.Item(at.path, at.generation, at.etag, False, (at.version,)) for at in page.items)
        self._trace_list(prefix, after, page, items)
        return page

    def _trace_list(
        self, prefix: str, after: str | None, page: Listing | ObjectListing, items: Iterable[events.Item]
    ) -> None:
        if self._tracer.is_complete and not object_of(prefix).startswith(SYSTEM_START):
            listed = tuple(item for item in items if item.generation)  # the others have no register
            self._tracer.emit(
                events.List(cause=page.scans, prefix=prefix, after=after, next_after=page.next_after, items=listed)
            )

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

    async def _propose_flush(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        if self._tiering is None or not is_version(path) or not isinstance(change, Write):
            return (await self._coordinator.run(path, change, confirm=confirm)).result
        if change.operation == "amend" and (register := await self._reader.head(path)) and register.is_imported:
            await self.restore(path)  # an import is never shipped; the flush then finds a new generation
        return await self._tiering.assigner.flush(path, change, confirm)

    async def _apply(self, path: str, change: Write) -> Written:
        began_s = self._clock.monotonic_s()
        with self.load:
            chosen = await (self._tiering or self._coordinator).run(path, change)
        change = resolved(change, chosen.result.head)
        if chosen.result.lock is not NO_LOCK:
            self._tracer.emit(locks.guard_event(path, change, chosen.result))
            if chosen.result.is_forbidden:
                raise locks.refusal(path, change, chosen.result.lock)
        if self._tiering is not None:
            await self._tiering.through(path, change, chosen, began_s)
        if self.flusher.is_due(chosen.result.head):
            await self.flusher.after_write(path, chosen.result.head)
        if self.before_response is not None and chosen.outcome != "refused" and (left := present(chosen.result.head)):
            await self.before_response(path, left)
        return self._written(path, change, chosen.result, chosen.outcome, chosen.committed_replicas)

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
