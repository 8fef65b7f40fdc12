"""Outboxes, which hold the changes of an object that notification and replication targets have yet to receive.

An object and its outbox are two registers, and no write can change both atomically. A change is therefore *announced*
in the outbox before it is made, and *confirmed* there afterwards. If the writing node dies in between, any other node
can tell from the recent writes in the object's head whether the change happened.

An outbox is stored at `/o/<bucket>/<key>` for as long as it has entries. The functions on entries are pure. Spec:
Outbox.tla.
"""

from collections.abc import AsyncIterator, Callable, Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.errors import Overloaded
from impl.base.model import INLINE_BODY_BYTES_MAX, NULL_VERSION, RECENT_WRITES_MAX, SYSTEM_START, Applied, Head, Stored
from impl.node.deadlines import FENCE
from impl.node.interface import ObjectNode
from impl.protocol.change import recorded
from impl.protocol.operations import Condition
from impl.services.registers import walk
from impl.services.rules.notification import EventName
from impl.services.rules.replication import Destination, Stamp

UNCONFIRMED_MAX: Final = RECENT_WRITES_MAX - 4
"""The maximum number of unconfirmed entries in an outbox.

The limit ensures that a change is confirmed before it drops out of the head's recent writes. The margin allows for
changes that no target receives.
"""
BYTES_MAX: Final = INLINE_BODY_BYTES_MAX * 3 // 4
"""The maximum encoded size of an outbox with a newly announced entry. The rest of the head is for confirmations."""
ABANDON_MS: Final = 60_000
"""The time after which an announced change that has not happened is abandoned."""
PROPOSE_MS: Final = ABANDON_MS // 2
"""The time for which a node may propose a change after it has announced that change in the outbox.

It is shorter than `ABANDON_MS`, so that a node with a slow clock has stopped before another abandons the change.
"""

START: Final = SYSTEM_START + "o/"
TRIES_MAX: Final = 32


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """The request or job that caused a change of an object. This class is unrelated to a bucket's origin.

    `operation` is named as in the metrics, for example "s3_copy_object". `address` is the client's IP address. `stamp`
    is set only if the change is an incoming replica.
    """

    operation: str
    request_id: str = ""
    account: str = ""
    address: str = ""
    stamp: Stamp | None = None


class Delivery(msgspec.Struct, frozen=True, array_like=True):
    """A pending delivery of a change to the target named `target`, as required by the rule with the id `rule`.

    The delivery is a replication to `destination`, or a notification if `destination` is None.
    """

    target: str
    rule: str
    destination: Destination | None = None


class BegunUpload(msgspec.Struct, frozen=True, array_like=True):
    """A multipart upload that an attempt at a replication has begun in the bucket `bucket` of the target `target`."""

    target: str
    bucket: str
    upload_id: str


class OutboxEntry(msgspec.Struct, frozen=True, array_like=True):
    """The record of one change of an object, with the deliveries to targets that are still pending.

    `id` is unique in the cluster, and `owner` is the account that owns the bucket. `applied` is the result of the
    write, or None until the change is confirmed to have happened.
    """

    id: str
    write_id: str
    event: EventName
    time_ms: int
    owner: str
    origin: Origin
    deliveries: tuple[Delivery, ...]
    creation_id: str = ""
    """The creation id of the object's bucket, which distinguishes it from a later bucket of the same name."""
    applied: Applied | None = None
    global_id: str = ""
    """The attribute `GLOBAL_ID` of the changed version (objects/versions.py), or "" if it has none."""
    uploads: tuple[BegunUpload, ...] = ()
    """The uploads that may still have parts at a target, oldest first."""

    @property
    def generation(self) -> int:
        """The generation of the object that the change produced, or 0 while the change is unconfirmed."""
        return self.applied.generation if self.applied else 0


Entries = tuple[OutboxEntry, ...]


def confirmed(entries: Entries, head: Head | None) -> Entries:
    """Return the entries, with each change that the object's head records marked as applied.

    The result is sorted by generation, with unconfirmed entries first. Several attempts of one applied write are merged
    into one entry. This is `Confirmed` in Outbox.tla.
    """
    unique: dict[int | str, OutboxEntry] = {}
    for entry in entries:
        known = entry if entry.applied else replace(entry, applied=recorded(head, entry.write_id))
        unique.setdefault(known.generation or known.id, known)
    return tuple(sorted(unique.values(), key=lambda entry: entry.generation))


def announced(entries: Entries, entry: OutboxEntry) -> Entries:
    """Return the entries with a new, unconfirmed entry appended (`Announce` in Outbox.tla).

    Raises:
        Overloaded: The outbox has too many unconfirmed entries, or would become too large.
    """
    if sum(other.applied is None for other in entries) >= UNCONFIRMED_MAX:
        raise Overloaded("too many changes of this object are under way, or of unknown outcome; slow down")
    if len(msgspec.msgpack.encode((*entries, entry))) > BYTES_MAX:
        raise Overloaded("too many changes of this object wait for notification or replication; slow down")
    return (*entries, entry)


def finished(entries: Entries, entry: OutboxEntry, now_ms: int) -> Entries:
    """Return the entries with an announced entry replaced by its confirmed form, `entry` (`Finish` in Outbox.tla).

    If the announced entry is gone, it was delivered, unless a jump of the cluster's time had it abandoned early. An
    overdue entry is therefore added again, because a duplicate delivery is better than none.
    """
    found = next((other for other in entries if other.id == entry.id), None)
    is_needed = found.applied is None if found else now_ms > entry.time_ms + PROPOSE_MS
    return (*withdrawn(entries, entry), entry) if is_needed else entries


def withdrawn(entries: Entries, entry: OutboxEntry) -> Entries:
    """Return the entries without `entry`, unless its change has been confirmed (`Abandon` in Outbox.tla)."""
    return tuple(other for other in entries if other.id != entry.id or other.applied is not None)


def next_for(entries: Entries, target: str) -> tuple[OutboxEntry, Delivery] | None:
    """Return the oldest confirmed entry that a target still needs, and its delivery, or None if there is none.

    This is `Send` in Outbox.tla.
    """
    pending = ((entry, delivery) for entry in entries if entry.applied for delivery in entry.deliveries)
    return next((pair for pair in pending if pair[1].target == target), None)


def delivered(entries: Entries, entry: OutboxEntry, delivery: Delivery) -> Entries:
    """Return the entries with a completed delivery removed from `entry` (`Remove` in Outbox.tla).

    An entry with no deliveries left is dropped.
    """

    def rest(other: OutboxEntry) -> OutboxEntry:
        return replace(other, deliveries=tuple(each for each in other.deliveries if each != delivery))

    left = (rest(other) if other.id == entry.id else other for other in entries)
    return tuple(other for other in left if other.deliveries)


def with_upload(entries: Entries, entry: OutboxEntry, begun: BegunUpload, ended: Collection[BegunUpload]) -> Entries:
    """Return the entries with the upload `begun` recorded in `entry`, and the uploads in `ended` forgotten."""

    def changed(other: OutboxEntry) -> OutboxEntry:
        return replace(other, uploads=(*(each for each in other.uploads if each not in (*ended, begun)), begun))

    return tuple(changed(other) if other.id == entry.id else other for other in entries)


_decode = msgspec.msgpack.Decoder(Entries).decode


class Waiting(msgspec.Struct):
    """The backlog of one target: the number of undelivered changes, and the time of the oldest."""

    changes: int
    since_ms: int


class Outboxes:
    """Access to the outboxes, the registers that hold each object's undelivered notifications and replications.

    Every `path` is the path of the object, not of its outbox.
    """

    def __init__(self, node: ObjectNode) -> None:
        self._node = node
        self._ids = 0

    def new_id(self) -> str:
        """Return a new identifier that is unique in the cluster.

        The identifier includes the time, so that a node does not repeat one after its disk has been replaced.
        """
        self._ids += 1
        return f"{self._node.node_id}.{self._node.incarnation}.{self._ids}.{self._node.quorum_time().latest_ms:x}"

    async def update(self, path: str, edit: Callable[[Entries], Entries] = lambda entries: entries) -> Entries:
        """Confirm the entries of an object's outbox, apply `edit` to them, and store and return the result.

        The object is read while the outbox is unchanged, so if an entry is confirmed, all earlier changes are confirmed
        too. `edit` is called again after a conflict. Errors of the node and of `edit` propagate.

        Raises:
            Overloaded: Every attempt conflicted with another update.
        """
        for _ in range(TRIES_MAX):
            box = await self._node.head(START + path)
            found: Entries = _decode(box.body) if box and box.body else ()
            head = await self._node.head(path) if any(entry.applied is None for entry in found) else None
            entries = confirmed(edit(confirmed(found, head)), None)
            if entries == found or await self._replace(path, box, entries):
                return entries
        raise Overloaded(f"{path!r} is changed too often; slow down")

    async def abandon(self, path: str, entry: OutboxEntry) -> Entries:
        """Remove an announced change from the outbox unless it has happened, and return the remaining entries.

        A read might not notice the change, if only a minority of the replicas has accepted it, or if it is on its way
        to the log. This method therefore first makes a write that is always refused, and that decides the outcome of
        the change permanently (deadlines.py).
        """
        await self._node.delete(path, condition=FENCE, write_id=None, version=NULL_VERSION)
        return await self.update(path, lambda entries: withdrawn(entries, entry))

    async def waiting(self) -> AsyncIterator[tuple[str, str, Waiting]]:
        """Yield (object path, target name, backlog) for every object and target with undelivered changes.

        Raises:
            NoQuorum: The outboxes cannot be listed.
        """
        async for path, box in walk(self._node, START):
            for target, summary in box.attributes:
                yield path.removeprefix(START), target, Waiting(*map(int, summary.split()))

    async def _replace(self, path: str, box: Head | None, entries: Entries) -> bool:
        unchanged = Condition("absent") if box is None or box.deleted else Condition("etag_is", box.etag)
        if not entries:
            return (await self._node.delete(START + path, condition=unchanged, write_id=None)).outcome != "refused"
        times_ms: dict[str, list[int]] = {}
        for entry in entries:
            for delivery in entry.deliveries:
                times_ms.setdefault(delivery.target, []).append(entry.time_ms)
        body = msgspec.msgpack.encode(entries)
        written = await self._node.write(
            START + path,
            Stored(body, (), len(body), self.new_id()),
            condition=unchanged,
            write_id=None,
            content_type="",
            attributes=tuple((target, f"{len(times)} {min(times)}") for target, times in times_ms.items()),
        )
        return written.outcome != "refused"
