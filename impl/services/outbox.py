"""The outbox of an object: its changes that targets have yet to get. Spec: Outbox.tla.

An object and its outbox are two registers, which no write changes together. So a change is announced in the outbox
before it is made, and confirmed there afterwards. If its node dies in between, the recent writes in the object's head
show anybody else whether it happened.

Its register is `/o/<bucket>/<key>`, for as long as it has entries. The functions on entries are pure.
"""

from collections.abc import AsyncIterator, Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.errors import Overloaded
from impl.base.model import INLINE_BODY_BYTES_MAX, NULL_VERSION, RECENT_WRITES_MAX, SYSTEM_START, Applied, Head, Stored
from impl.node.interface import ObjectNode
from impl.protocol.change import recorded
from impl.protocol.operations import Condition
from impl.services.registers import walk
from impl.services.rules.notification import EventName
from impl.services.rules.replication import Destination, Stamp

UNCONFIRMED_MAX: Final = RECENT_WRITES_MAX - 4
"""So that no change leaves the head's recent writes unseen. The margin is for changes that no target gets."""
BYTES_MAX: Final = INLINE_BODY_BYTES_MAX * 3 // 4
"""A fuller outbox takes no new entry. The rest of its head is for confirmations."""
ABANDON_MS: Final = 60_000
"""An announced change that has not happened by then is given up."""

START: Final = SYSTEM_START + "o/"
TRIES_MAX: Final = 32
_NEVER: Final = Condition("etag_is", "no version has this")


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """The request behind a change. `operation` is named as in the metrics; a replicated change has a `stamp`."""

    operation: str
    request_id: str = ""
    account: str = ""
    address: str = ""
    stamp: Stamp | None = None


class Delivery(msgspec.Struct, frozen=True, array_like=True):
    """What a target must get by the rule with this id: a replica if there is a `destination`, else a notification."""

    target: str
    rule: str
    destination: Destination | None = None


class OutboxEntry(msgspec.Struct, frozen=True, array_like=True):
    """One change in a bucket of `owner`. `id` is unique; `applied` is None until it is known to have happened."""

    id: str
    write_id: str
    event: EventName
    time_ms: int
    owner: str
    origin: Origin
    deliveries: tuple[Delivery, ...]
    creation_id: str = ""
    """That of its bucket."""
    applied: Applied | None = None
    global_id: str = ""
    """That attribute of its version (objects/versions.py)."""

    @property
    def generation(self) -> int:
        """The generation that the change made; 0 while it is unconfirmed."""
        return self.applied.generation if self.applied else 0


Entries = tuple[OutboxEntry, ...]


def confirmed(entries: Entries, head: Head | None) -> Entries:
    """The entries with what the head shows of them, in the order of their changes (spec: Confirmed).

    Several attempts of one write become one entry.
    """
    unique: dict[int | str, OutboxEntry] = {}
    for entry in entries:
        known = entry if entry.applied else replace(entry, applied=recorded(head, entry.write_id))
        unique.setdefault(known.generation or known.id, known)
    return tuple(sorted(unique.values(), key=lambda entry: entry.generation))


def announced(entries: Entries, entry: OutboxEntry) -> Entries:
    """The entries with a new one (spec: Announce). Raises Overloaded."""
    if sum(other.applied is None for other in entries) >= UNCONFIRMED_MAX:
        raise Overloaded("too many changes of this object are under way, or of unknown outcome; slow down")
    if len(msgspec.msgpack.encode((*entries, entry))) > BYTES_MAX:
        raise Overloaded("too many changes of this object wait for notification or replication; slow down")
    return (*entries, entry)


def finished(entries: Entries, entry: OutboxEntry, now_ms: int) -> Entries:
    """The entries once the writer knows what its change made (spec: Finish).

    If its entry is gone, it was delivered; or abandoned, which takes long. Then it is better delivered twice.
    """
    found = next((other for other in entries if other.id == entry.id), None)
    is_needed = found.applied is None if found else now_ms > entry.time_ms + ABANDON_MS // 2
    return (*withdrawn(entries, entry), entry) if is_needed else entries


def withdrawn(entries: Entries, entry: OutboxEntry) -> Entries:
    """The entries without this one, unless it has turned out to have happened (spec: Abandon)."""
    return tuple(other for other in entries if other.id != entry.id or other.applied is not None)


def next_for(entries: Entries, target: str) -> tuple[OutboxEntry, Delivery] | None:
    """The oldest confirmed change that is pending for a target (spec: Send)."""
    pending = ((entry, delivery) for entry in entries if entry.applied for delivery in entry.deliveries)
    return next((pair for pair in pending if pair[1].target == target), None)


def delivered(entries: Entries, entry: OutboxEntry, delivery: Delivery) -> Entries:
    """The entries without one delivery (spec: Remove)."""

    def rest(other: OutboxEntry) -> OutboxEntry:
        return replace(other, deliveries=tuple(each for each in other.deliveries if each != delivery))

    left = (rest(other) if other.id == entry.id else other for other in entries)
    return tuple(other for other in left if other.deliveries)


_decode = msgspec.msgpack.Decoder(Entries).decode


class Waiting(msgspec.Struct):
    """How many changes are pending for a target, and the time of the oldest."""

    changes: int
    since_ms: int


class Outboxes:
    """Reads and changes outboxes. Paths are those of their objects."""

    def __init__(self, node: ObjectNode) -> None:
        self._node = node
        self._ids = 0

    def new_id(self) -> str:
        """A text that is unique in the cluster. The time distinguishes the disk generations of a node."""
        self._ids += 1
        return f"{self._node.node_id}.{self._node.incarnation}.{self._ids}.{self._node.quorum_time().latest_ms:x}"

    async def update(self, path: str, edit: Callable[[Entries], Entries] = lambda entries: entries) -> Entries:
        """Confirm what has happened, edit the entries, and return them. Raises what the node does, and Overloaded.

        The object is read while the outbox is unchanged. So if an entry is confirmed, all earlier changes are, too.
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
        """Give up an announced change, unless it has happened.

        A minority may have accepted it, which a read need not notice. A refused write decides it permanently.
        """
        await self._node.delete(path, condition=_NEVER, write_id=None, version=NULL_VERSION)
        return await self.update(path, lambda entries: withdrawn(entries, entry))

    async def waiting(self) -> AsyncIterator[tuple[str, str, Waiting]]:
        """Each path with each target for which it has pending changes. Raises NoQuorum."""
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
