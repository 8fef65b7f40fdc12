"""What to ship to the origin, what is known to be there, and what may be evicted. Pure; spec/tiering/Tiering.tla.

For each path, the origin holds one object or none. Shipments are conditional: the origin must still hold what the
sender saw there, so one of two concurrent shipments is refused. An object states its generation, but the condition
compares the ETag of its bytes. The same bytes may be written again, and then the condition of a delayed request may
hold. So bytes that have returned (`lineage.py`) may be evicted, and a register forgotten, only once no older request
can be alive (`is_finalized`): at once for a register's first shipment, for others after a second probe, one maximum
request lifetime later. A request's lifetime begins when the head that it ships is read.

A shipment replaces only an object that this register's own writes made, or the one that its head has admitted. Any
other is a conflict.
"""

import math
from typing import Final, Literal
from zlib import crc32

import msgspec

from impl.base.model import (
    RECENT_WRITES_MAX,
    STATE_START,
    Applied,
    Attributes,
    Head,
    Quarantine,
    Register,
    attribute,
)
from impl.protocol import events
from impl.protocol.acceptor import Step
from impl.protocol.lineage import lineage_of
from impl.protocol.versions import has_history


class Seen(msgspec.Struct, frozen=True):
    """What the origin holds under a key; `etag` is the origin's own.

    `generation` is 0 for an object that this cluster did not write. For one that it did, `ship` is the id of the event
    (Ship or Stage) that labelled it, and `write` is `write_of` the write that made it. `labelled` is the generation
    in a label that this cluster made for this very key, even with a register that it has since forgotten.
    It `is_inherited` if a site that this one replaces has shipped it. `record` names the rest of a label, if any.

    The record or ordinary object of a version has the `name` of its body; the former its `link`, and the latter the
    id of its `version` (impl/origin/bucket/records.py). `native` is the object's own id at an origin with versioning.
    """

    is_present: bool
    generation: int = 0
    etag: str | None = None
    ship: str = ""
    write: str = ""
    modified_at_ms: int = 0
    labelled: int = 0
    is_inherited: bool = False
    record: str = ""
    name: str = ""
    link: str = ""
    version: int = 0
    native: str = ""


NOTHING: Final = Seen(False)


WAITED_MS_MAX: Final = 10**9
"""The longest waiting time that a trace states."""

EVICT_AFTER: Final = STATE_START + "evict-after-ms"
"""The attribute of a version that a lifecycle rule has transitioned: 0, or the time until which it is restored."""

Way = Literal["put", "delete", "nothing"]


def write_of(applied: Applied) -> str:
    """Tells apart two writes that made the same generation: of two paths, or in two clusters of the same name."""
    return f"{crc32(f'{applied.write_id} {applied.at_ms}'.encode(errors='replace')):08x}"


def as_ours(head: Head, seen: Seen) -> Seen:
    """`seen`, or the same object as foreign if it does not come from this register; `head` was read after the probe.

    A label may be of another cluster of the same name, or be copied with an object. Only chosen heads are shipped, so
    ours name a write that the head remembers, or one that is too old for that.
    """
    is_recent = any((each.generation, write_of(each)) == (seen.generation, seen.write) for each in head.recent)
    is_older = len(head.recent) == RECENT_WRITES_MAX and seen.generation < head.recent[0].generation
    began = head.blind_since if head.blind_since <= head.generation else 0  # earlier releases kept a time there
    if seen.generation >= began and (is_recent or (is_older and seen.etag != head.origin_etag)):
        return seen
    return msgspec.structs.replace(seen, generation=0, ship="")


def is_conflict(head: Head, seen: Seen) -> bool:
    """Is this another writer's object, which must not be replaced? `seen` is from `as_ours`. (spec: IsConflict)"""
    return seen.is_present and not seen.generation and seen.etag != head.origin_etag


def is_foreign(seen: Seen, exclusive_since_ms: int, began: float = math.inf) -> bool:
    """Has someone else written this object since the origin is exclusive? If not, it may be admitted unread.

    `exclusive_since_ms` is 0 if that time has not come. `began` is the first generation of the path's register: the
    label of a forgotten one has a lower generation.
    """
    if seen.is_inherited:
        return False
    return 0 < exclusive_since_ms < seen.modified_at_ms and not 0 < seen.labelled < began


def holds(head: Head, seen: Seen) -> bool:
    """Does the origin hold this head, or a newer one? A deleted head is held if there is no object."""
    if seen.is_present:
        return seen.generation >= head.generation
    return head.deleted


def is_held_as(head: Head, seen: Seen) -> bool:
    """As `holds`, but also for an imported head."""
    return seen.etag == head.origin_etag if head.is_imported else holds(head, seen)


def way_of(head: Head, seen: Seen) -> Way:
    """The request that makes the origin hold this head (spec: Ship)."""
    if holds(head, seen):
        return "nothing"
    return "delete" if head.deleted else "put"


def on_confirm(
    register: Register,
    path: str,
    generation: int,
    by: Literal["ship", "probe", "learned"],
    cause: str,
    is_finalized: bool = False,
) -> Step:
    """Record that the origin holds this generation, unless that is recorded already (spec: Confirm).

    It `is_finalized` if another replica has reported that, or if it is the register's first shipment.
    Nothing is recorded where only a floor is left: the path is forgotten, and nothing would ever remove the record.
    """
    if register.is_floor or (generation, is_finalized) <= (register.archived, register.is_finalized):
        return Step(register, False, None)
    confirm = events.Confirm(
        path=path,
        cause=(cause,) if cause else (),
        generation=generation,
        by=by,
        is_finalized=is_finalized,
        was_archived=register.archived,
        was_finalized=register.is_finalized,
    )
    quarantined = register.quarantined if generation < register.generation else None
    confirmed = msgspec.structs.replace(
        register, archived=generation, is_finalized=is_finalized, quarantined=quarantined
    )
    assert confirmed.archived >= register.archived, "only an invalidation lowers what is on record"
    return Step(confirmed, True, confirm)


def on_finalize(
    register: Register, path: str, generation: int, waited_s: float, request_lifetime_s: float, cause: str
) -> Step:
    """Record that no older request is alive, and that the origin still holds this generation (spec: Finalize)."""
    if register.archived != generation or register.is_finalized:
        return Step(register, False, None)
    event = events.Finalize(
        path=path,
        cause=(cause,) if cause else (),
        generation=generation,
        waited_ms=min(int(waited_s * 1000), WAITED_MS_MAX),
        request_lifetime_ms=int(request_lifetime_s * 1000),
        was_archived=register.archived,
        was_finalized=register.is_finalized,
    )
    return Step(msgspec.structs.replace(register, is_finalized=True), True, event)


def on_invalidate(register: Register, path: str, generation: int, cause: str) -> Step:
    """Drop the record that the origin holds this generation, as it does not: ship it again (spec: Invalidate)."""
    if register.archived != generation:
        return Step(register, False, None)
    event = events.Invalidate(
        path=path,
        cause=(cause,) if cause else (),
        was_archived=register.archived,
        was_finalized=register.is_finalized,
    )
    return Step(msgspec.structs.replace(register, archived=0, is_finalized=False), True, event)


def on_quarantine(register: Register, generation: int, why: Quarantine) -> Step:
    """Stop waiting for the origin to hold this head, which it refuses.

    Not an action of the spec: the head is not recorded as shipped, so its parts are not evicted, nor its tombstone
    forgotten.
    """
    is_held = register.archived >= register.generation and not why.is_conflict
    if register.generation != generation or is_held or register.quarantined == why:
        return Step(register, False, None)
    return Step(msgspec.structs.replace(register, quarantined=why), True, None)


def on_conflict_over(register: Register, generation: int) -> Step:
    """Stop reporting a conflict of this head: the origin has its object again. Not an action of the spec."""
    if register.generation != generation or register.quarantined is None or not register.quarantined.is_conflict:
        return Step(register, False, None)
    return Step(msgspec.structs.replace(register, quarantined=None), True, None)


def may_evict(register: Register) -> bool:
    """May the parts of the current version be deleted from this disk? (spec: Evict)

    Not if it is kept when newer versions are written: the next shipment replaces the object. Such a version is
    evicted from its own register.
    """
    if register.head is None or has_history(register.head):
        return False
    is_safe = register.is_finalized or not lineage_of(register.head).has_returned
    return 0 < register.generation <= register.archived and is_safe


def eviction_of(path: str, register: Register, is_uploading: bool) -> events.Evict:
    """The event of evicting a register's current version."""
    return events.Evict(
        path=path,
        generation=register.generation,
        is_uploading=is_uploading,
        has_returned=register.head is not None and lineage_of(register.head).has_returned,
        was_generation=register.generation,
        was_archived=register.archived,
        was_finalized=register.is_finalized,
    )


def evict_after_ms(attributes: Attributes) -> int | None:
    """The time from which a version is evicted even if there is space; None if it was not transitioned."""
    text = attribute(attributes, EVICT_AFTER)
    return int(text) if text else None
