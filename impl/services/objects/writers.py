"""Writers that apply a bucket's rules to changes of objects: default retention, notifications and replication.

Every API changes objects through `Writers.into`. For a bucket without such rules, the writer is the node itself.
"""

from collections.abc import Awaitable, Callable, Collection
from contextlib import aclosing, suppress
from functools import partial
from typing import Final, NotRequired, TypedDict, Unpack

from msgspec.structs import replace

from impl.base.errors import AmberioError, AttachmentConflict, Locked, NoQuorum, OutcomeUnknown, Overloaded
from impl.base.model import (
    NULL_VERSION,
    WHOLE_OBJECT,
    Applied,
    Attributes,
    Head,
    Stored,
    WholeBody,
    attribute,
    with_attribute,
)
from impl.base.s3_errors import InvalidArgument, NoSuchVersion, PreconditionFailed
from impl.config.apis import RuleSettings
from impl.node.deadlines import write_deadline
from impl.node.interface import BodySource, ObjectNode, ObjectWriter, Written
from impl.node.versions.reading import versions_of
from impl.protocol.change import named_version, recorded, resolved
from impl.protocol.events import Operation
from impl.protocol.operations import NO_CONDITION, Condition, Delete, Write
from impl.protocol.retention import ObjectLock, lock_of, with_lock
from impl.services.objects import events
from impl.services.objects.versions import (
    GLOBAL_ID,
    Original,
    attributes_of_replica,
    find_version,
    global_id_of,
    id_of,
    new_global_id,
)
from impl.services.outbox import PROPOSE_MS, Origin, OutboxEntry, Outboxes, announced, finished, withdrawn
from impl.services.registers import PathQueues
from impl.services.rules.bucket import Bucket
from impl.services.rules.elements import Subject
from impl.services.rules.replication import LATEST_HEADER, ORIGINAL_HEADER, STATUS, Stamp

REPLICAS_MAX: Final = 100
"""The number of newest replicas of a path that are searched to recognise a version that is sent twice.

The newest replica alone is enough to refuse a late request.
"""


class Writers:
    """The factory of the writers that apply bucket rules on one node, and the state that those writers share.

    `congested` holds the names of the buckets whose backlog of notifications and replication has reached its limit.
    """

    def __init__(self, node: ObjectNode, settings: RuleSettings) -> None:
        self.node = node
        self.settings = settings
        self.outboxes = Outboxes(node)
        self.queues = PathQueues()
        self.congested: Collection[str] = ()

    def into(self, bucket: Bucket | None, by: Origin, original: Original | None = None) -> ObjectWriter:
        """Return an `ObjectWriter` that applies the bucket's default retention, notifications and replication.

        Args:
            bucket: The bucket to write to, or None for a path outside any bucket, to which no rules apply.
            by: The request or job behind the changes, which events name.
            original: For an incoming replica, the version id and time that it must keep.

        Raises:
            AttachmentConflict: The bucket has a shared origin, so its objects are not stored in registers.
        """
        if bucket is None:
            return self.node
        if bucket.is_shared:
            raise AttachmentConflict(f"the bucket {bucket.name} is shared with an origin; write to it through S3")
        rules = bucket.documents
        if not (rules.object_lock or rules.notification or rules.replication or by.stamp):
            return self.node
        return _Writer(self, bucket, by, original)


async def replicas_of(node: ObjectNode, path: str, head: Head | None, stamp: Stamp) -> dict[str, Stamp]:
    """Return the stamps of a path's newest replicas from the same source bucket as `stamp`, by version id.

    At most `REPLICAS_MAX` replicas are returned.
    """
    replicas: dict[str, Stamp] = {}
    if head is not None:
        async with aclosing(versions_of(node, path, head, wanted=REPLICAS_MAX)) as versions:
            while len(replicas) < REPLICAS_MAX and (version := await anext(versions, None)):
                if its := stamp.earlier_in(version.attributes):
                    replicas[id_of(version)] = its
    return replicas


def require_new(path: str, stamp: Stamp, replicas: dict[str, Stamp], *, amends: bool = False) -> None:
    """Check that a path has received neither this replicated change nor a later one.

    Args:
        stamp: The source, position and version identity of the incoming change.
        replicas: The stamps that the path already has from that source, by version id (see `replicas_of`).
        amends: Whether the change updates an existing replica, which then does not count as a duplicate.

    Raises:
        PreconditionFailed: The change is a duplicate or is outdated. The error's headers give the latest stamp, and the
            version id of any existing copy.
    """
    copies = [version for version, its in replicas.items() if its.identity == stamp.identity and not amends]
    latest = max(replicas.values(), default=None)
    if latest is not None and (copies or latest.position >= stamp.position):
        held = ((LATEST_HEADER, str(latest)), *(("x-amz-version-id", version) for version in copies))
        raise PreconditionFailed(f"{path!r} has this replicated change already, or a later one", headers=held)


class _Terms(TypedDict):
    """The arguments of a change that rules may alter."""

    condition: Condition
    write_id: str | None
    attributes: NotRequired[Attributes]


_Make = Callable[..., Awaitable[Written]]
"""A function that executes a change, given its `_Terms` as keyword arguments."""


class _Writer:
    """An `ObjectWriter` that applies the rules of one bucket."""

    def __init__(self, writers: Writers, bucket: Bucket, origin: Origin, original: Original | None) -> None:
        self._writers = writers
        self._node = writers.node
        self._outboxes = writers.outboxes
        self._bucket = bucket
        self._origin = origin
        self._original = original

    async def head(self, path: str) -> Head | None:
        return await self._node.head(path)

    async def put(
        self, path: str, body: bytes | BodySource, *, condition: Condition, write_id: str | None, content_type: str
    ) -> Written:
        stored = await self._node.store(path, WholeBody(body) if isinstance(body, bytes) else body)
        return await self.write(path, stored, condition=condition, write_id=write_id, content_type=content_type)

    async def write(
        self, path: str, stored: Stored, *, content_type: str, versioned: bool = False, **terms: Unpack[_Terms]
    ) -> Written:
        terms["attributes"] = self._retained(terms.get("attributes", ()))
        make = partial(self._node.write, path, stored, content_type=content_type, versioned=versioned)
        return await self._change("put", path, make, terms)

    async def mark(self, path: str, *, versioned: bool, **terms: Unpack[_Terms]) -> Written:
        return await self._change("mark", path, partial(self._node.mark, path, versioned=versioned), terms)

    async def amend(self, path: str, *, version: int, bypass: bool = False, **terms: Unpack[_Terms]) -> Written:
        return await self._change("amend", path, partial(self._node.amend, path, version=version, bypass=bypass), terms)

    async def delete(
        self, path: str, *, version: int = NULL_VERSION, bypass: bool = False, **terms: Unpack[_Terms]
    ) -> Written:
        make = partial(self._node.delete, path, version=version, bypass=bypass)
        change: Write = Delete(version=version)
        if version == WHOLE_OBJECT:  # it may add a delete marker, which is another event
            change = resolved(change, await self._node.head(path))
        return await self._change(change.operation, path, make, terms, named_version(change))

    def _retained(self, attributes: Attributes) -> Attributes:
        """Return the attributes with the bucket's default retention, starting now, unless they have a retention.

        Raises:
            NoQuorum: Too few nodes have reported their time.
        """
        configured, asked = self._bucket.documents.object_lock, lock_of(attributes)
        if configured is None or configured.rule is None or asked.mode is not None:
            return attributes
        time, default = self._node.quorum_time(), configured.rule.default_retention
        if not time.earliest_ms:
            raise NoQuorum("too few nodes have reported their time to start a retention; try again")
        return with_lock(attributes, ObjectLock(default.mode, default.until_ms(time.latest_ms), asked.hold))

    async def _change(
        self, operation: Operation, path: str, make: _Make, terms: _Terms, removes: int = NULL_VERSION
    ) -> Written:
        if (stamp := self._origin.stamp) is not None:
            terms = await self._fenced(operation, path, stamp, terms)
        written = await self._reported(operation, path, make, terms, removes)
        if stamp is not None and written.outcome == "refused":
            raise Overloaded(f"{path!r} was changed while its replica arrived; try again")
        return replace(written, global_id=attribute(terms.get("attributes", ()), GLOBAL_ID))

    async def _fenced(self, operation: Operation, path: str, stamp: Stamp, terms: _Terms) -> _Terms:
        """Return the terms under which an incoming replicated change applies once, and never after a later one.

        This is `Arrive` in Outbox.tla.
        """
        if operation == "amend" and not stamp.is_about(terms["attributes"]):
            raise NoSuchVersion("The version with this id is not the replica that the change is about.")
        replicas = await replicas_of(self._node, path, head := await self._node.head(path), stamp)
        if operation == "amend" and (own := stamp.earlier_in(terms["attributes"])):
            replicas[""] = own  # it may be older than those
        require_new(path, stamp, replicas, amends=operation == "amend")
        unchanged = Condition("generation_is", generation=head.generation if head else 0)
        condition = unchanged if terms["condition"] == NO_CONDITION else terms["condition"]  # an amend has its own
        attributes = stamp.on(terms.get("attributes", ()))
        if self._original and operation != "amend":
            await self._require_unused(path, stamp, self._original.id)
            attributes += await attributes_of_replica(self._node, path, head, self._original)
        return _Terms(condition=condition, write_id=terms["write_id"], attributes=attributes)

    async def _require_unused(self, path: str, stamp: Stamp, version_id: str) -> None:
        """Raise `InvalidArgument` if another version of the path has the id of an incoming replica.

        The replica would otherwise hide that version, even if the version is locked.
        """
        if (holder := (await find_version(self._node, path, version_id)).version) is None:
            return
        if stamp.is_about(holder.attributes) and (its := stamp.earlier_in(holder.attributes)):
            require_new(path, stamp, {version_id: its})
        raise InvalidArgument(f"another version of {path!r} has the id {version_id}", ArgumentName=ORIGINAL_HEADER)

    async def _reported(self, operation: Operation, path: str, make: _Make, terms: _Terms, removes: int) -> Written:
        """Execute a change, and record it in the object's outbox if any target must receive it.

        `terms` is updated in place with the write id and the attributes that replication needs.
        """
        if not (self._bucket.documents.notification or self._bucket.documents.replication):
            return await make(**terms)
        async with self._writers.queues.turn(path):
            entry = self._entry(operation, path, terms)
            if entry is not None and any(delivery.destination for delivery in entry.deliveries):
                terms["attributes"] = self._replicated(operation, entry.write_id, terms.get("attributes", ()))
            if entry is None or (terms["write_id"] and recorded(await self._node.head(path), entry.write_id)):
                # nothing new to report; but confirm earlier changes before this one pushes them out of the head
                await self._outboxes.update(path)
                return await make(**terms)
            terms["write_id"] = entry.write_id
            of_removed = await global_id_of(self._node, path, removes)
            entry = replace(entry, global_id=of_removed or attribute(terms.get("attributes", ()), GLOBAL_ID))
            await self._announce(path, entry)
            return await self._execute(path, entry, partial(make, **terms))

    def _replicated(self, operation: Operation, write_id: str, attributes: Attributes) -> Attributes:
        """Return the attributes for a change that will be replicated: a new version gets a status and a global id."""
        if operation != "amend":
            attributes = with_attribute(attributes, GLOBAL_ID, new_global_id(self._node.cluster_id, write_id))
        return with_attribute(attributes, STATUS, "PENDING") if operation == "put" else attributes

    def _entry(self, operation: Operation, path: str, terms: _Terms) -> OutboxEntry | None:
        """Return a new outbox entry for a change, or None if no target must receive the change."""
        event = events.event_of(operation, self._origin)
        subject = Subject(path.partition("/")[2], attributes=terms.get("attributes", ()))
        if event is None or not (deliveries := tuple(events.deliveries(self._bucket.documents, event, subject))):
            return None
        unique, now_ms = self._outboxes.new_id(), self._node.quorum_time().latest_ms
        write_id, bucket = terms["write_id"] or unique, self._bucket
        return OutboxEntry(unique, write_id, event, now_ms, bucket.owner, self._origin, deliveries, bucket.creation_id)

    async def _announce(self, path: str, entry: OutboxEntry) -> None:
        if self._bucket.name in self._writers.congested:
            raise Overloaded(f"too many changes of {self._bucket.name} wait for notification or replication; slow down")
        try:
            await self._outboxes.update(path, lambda entries: announced(entries, entry))
        except OutcomeUnknown as error:
            raise NoQuorum(f"the change of {path!r} could not be announced; nothing was written") from error

    async def _execute(self, path: str, entry: OutboxEntry, make: _Make) -> Written:
        """Execute a change that is announced in the outbox, and then confirm or withdraw its entry.

        If the outcome is unknown, the entry remains, to be confirmed or abandoned later by any node.
        """
        try:
            with write_deadline(entry.write_id, entry.time_ms + PROPOSE_MS):
                written = await make()
        except AmberioError as error:
            if error.outcome == "failed" or isinstance(error, Locked):
                await self._withdraw(path, entry)
            raise
        if written.outcome in ("applied", "replayed"):
            await self._finish(path, replace(entry, applied=_record(entry.write_id, written)))
        else:
            await self._withdraw(path, entry)
        return written

    async def _finish(self, path: str, entry: OutboxEntry) -> None:
        time = self._node.quorum_time
        try:
            await self._outboxes.update(path, lambda entries: finished(entries, entry, time().latest_ms))
        except AmberioError as error:
            raise OutcomeUnknown(f"{path!r} was changed, but its outbox was not updated: {error}") from error

    async def _withdraw(self, path: str, entry: OutboxEntry) -> None:
        with suppress(AmberioError):  # it is abandoned later
            await self._outboxes.update(path, lambda entries: withdrawn(entries, entry))


def _record(write_id: str, made: Written) -> Applied:
    return Applied(
        write_id,
        made.generation,
        made.etag,
        made.size_bytes,
        made.deleted,
        made.version,
        made.marker,
        at_ms=made.applied_at_ms,
    )
