"""What an outbox holds, and how its entries follow the object's head. Pure; spec/tla/Outbox.tla."""

from typing import Final

import msgspec
from msgspec.structs import replace

from impl.errors import Overloaded
from impl.model import INLINE_BODY_BYTES_MAX, RECENT_WRITES_MAX, Applied, Head
from impl.protocol.change import recorded
from impl.services.rules.notification import Event
from impl.services.rules.replication import Destination, Stamp

UNCONFIRMED_MAX: Final = RECENT_WRITES_MAX - 4
"""So that no change leaves the head's recent writes unseen. The margin is for changes that no target gets."""
BYTES_MAX: Final = INLINE_BODY_BYTES_MAX * 3 // 4
"""A fuller outbox takes no new entry. The rest of its head is for confirmations."""
ABANDON_MS: Final = 60_000
"""An announced change that has not happened by then is given up."""


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """The request behind a change. `operation` is named as in the metrics; a replicated change has a `stamp`."""

    operation: str
    request_id: str = ""
    account: str = ""
    address: str = ""
    stamp: Stamp | None = None


class Delivery(msgspec.Struct, frozen=True, array_like=True):
    """What a target is owed by the rule with this id: a replica if there is a `destination`, else a notification."""

    target: str
    rule: str
    destination: Destination | None = None


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """One change in a bucket of `owner`. `id` is unique; `applied` is None until it is known to have happened."""

    id: str
    write_id: str
    event: Event
    time_ms: int
    owner: str
    origin: Origin
    deliveries: tuple[Delivery, ...]
    creation_id: str = ""
    """That of its bucket."""
    applied: Applied | None = None

    @property
    def generation(self) -> int:
        """The generation that the change made; 0 while it is unconfirmed."""
        return self.applied.generation if self.applied else 0


Entries = tuple[Entry, ...]


def confirmed(entries: Entries, head: Head | None) -> Entries:
    """The entries with what the head shows of them, in the order of their changes (spec: Confirmed).

    Several attempts of one write become one entry.
    """
    unique: dict[int | str, Entry] = {}
    for entry in entries:
        known = entry if entry.applied else replace(entry, applied=recorded(head, entry.write_id))
        unique.setdefault(known.generation or known.id, known)
    return tuple(sorted(unique.values(), key=lambda entry: entry.generation))


def announced(entries: Entries, entry: Entry) -> Entries:
    """The entries with a new one (spec: Announce). Raises Overloaded."""
    if sum(other.applied is None for other in entries) >= UNCONFIRMED_MAX:
        raise Overloaded("too many changes of this object are under way, or of unknown outcome; slow down")
    if len(msgspec.msgpack.encode((*entries, entry))) > BYTES_MAX:
        raise Overloaded("too many changes of this object wait for notification or replication; slow down")
    return (*entries, entry)


def finished(entries: Entries, entry: Entry, now_ms: int) -> Entries:
    """The entries once the writer knows what its change made (spec: Finish).

    If its entry is gone, it was delivered; or abandoned, which takes long. Then it is better delivered twice.
    """
    found = next((other for other in entries if other.id == entry.id), None)
    is_needed = found.applied is None if found else now_ms > entry.time_ms + ABANDON_MS // 2
    return (*withdrawn(entries, entry), entry) if is_needed else entries


def withdrawn(entries: Entries, entry: Entry) -> Entries:
    """The entries without this one, unless it has turned out to have happened (spec: Abandon)."""
    return tuple(other for other in entries if other.id != entry.id or other.applied is not None)


def next_for(entries: Entries, target: str) -> tuple[Entry, Delivery] | None:
    """The oldest confirmed change that a target is owed (spec: Send)."""
    owed = ((entry, delivery) for entry in entries if entry.applied for delivery in entry.deliveries)
    return next((pair for pair in owed if pair[1].target == target), None)


def delivered(entries: Entries, entry: Entry, delivery: Delivery) -> Entries:
    """The entries without one delivery (spec: Remove)."""

    def rest(other: Entry) -> Entry:
        return replace(other, deliveries=tuple(each for each in other.deliveries if each != delivery))

    left = (rest(other) if other.id == entry.id else other for other in entries)
    return tuple(other for other in left if other.deliveries)
