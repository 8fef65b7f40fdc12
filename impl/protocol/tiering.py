"""The pure rules for shipping heads to an origin and evicting local copies (spec/tiering/Tiering.tla).

For each path, the origin holds one object or none. A shipment is conditional on the origin still holding the object
that the sender saw, so one of two concurrent shipments is refused. An object's label states its generation, but the
condition compares only the ETag of its bytes. If the same bytes are written again, the condition of a delayed request
may therefore hold.

For that reason, bytes that have returned (`lineage.py`) may be evicted, and a register may be forgotten, only once the
shipment is *finalized*, meaning that no older request can still arrive. A register's first shipment is finalized at
once. Any other is finalized by a second probe, one maximum request lifetime later. A request's lifetime begins when the
head that it ships is read.

A shipment replaces only an object that this register's own writes made, or the object that its head has admitted. Any
other object is a conflict.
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
from impl.protocol.acceptor import AcceptorStep
from impl.protocol.lineage import lineage_of
from impl.protocol.versions import has_history


class Seen(msgspec.Struct, frozen=True):
    """The result of probing one key at an origin, including the label that a cluster attaches to shipped objects.

    impl/origin/remote/bucket/records.py describes the records to which some fields refer.

    Attributes:
        generation: The object's generation, or 0 if this cluster did not write the object.
        etag: The origin's own ETag.
        ship: The id of the trace event, Ship or Stage, that labelled the object.
        write: The `write_of` checksum of the write that made the object.
        labelled: The generation in a label that this cluster made for this key, even from a register that it has since
            forgotten.
        is_inherited: Whether the object was shipped by a lost site that this site replaces.
        record: The name of the record that holds the rest of the label, or "".
        name: The name of the body, if the object is a version or a version's record.
        link: The link to the body, if the object is a version's record.
        version: The version id, if the object is the ordinary object of a version.
        native: The origin's own version id, if the origin has versioning.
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
"""The upper limit to which waiting times in trace events are clamped."""

EVICT_AFTER: Final = STATE_START + "evict-after-ms"
"""The name of the attribute that marks a version as transitioned by a lifecycle rule.

Its value is 0, or the Unix time in milliseconds until which the version is restored.
"""

UNNAMED: Final = "unnamed"
"""The `Seen.write` of a label from the earliest releases, whose writes have no time (`Applied.at_ms`) either."""

Way = Literal["put", "delete", "nothing"]


def write_of(applied: Applied) -> str:
    """Return an eight-digit hexadecimal checksum of a write's id and time, for the label of a shipped object.

    The checksum distinguishes writes that made the same generation on two paths, or in two clusters of the same name.
    """
    return applied.staged or f"{crc32(f'{applied.write_id} {applied.at_ms}'.encode(errors='surrogatepass')):08x}"


def names_write(write: str, applied: Applied) -> bool:
    """Return whether `write`, from a label with the generation of `applied`, can be the name of that write."""
    return write == write_of(applied) or (write == UNNAMED and not applied.at_ms)


def as_ours(head: Head, seen: Seen) -> Seen:
    """Return `seen` if this register shipped that object, or else a copy marked as foreign by a generation of 0.

    `head` must have been read after the probe. The object's label alone is not proof, because it may come from another
    cluster of the same name, or have been copied with an object. Only chosen heads are shipped, so a genuine label
    names a write that the head remembers. If the write is too old to be remembered, the label must at least have been
    made for this key.
    """
    is_recent = any(each.generation == seen.generation and names_write(seen.write, each) for each in head.recent)
    is_older = len(head.recent) == RECENT_WRITES_MAX and 0 < seen.labelled < head.recent[0].generation
    began = head.blind_since if head.blind_since <= head.generation else 0  # earlier releases kept a time there
    if seen.generation >= began and (is_recent or (is_older and seen.etag != head.origin_etag)):
        return seen
    return msgspec.structs.replace(seen, generation=0, ship="")


def is_conflict(head: Head, seen: Seen) -> bool:
    """Return whether the origin holds another writer's object that `head` may not replace (spec: IsConflict).

    `seen` must be a result of `as_ours`. The object with `head.origin_etag` has been admitted, and is not a conflict.
    """
    return seen.is_present and not seen.generation and seen.etag != head.origin_etag


def is_foreign(seen: Seen, exclusive_since_ms: int, began: float = math.inf) -> bool:
    """Return whether another writer has modified an origin's object since this cluster became the only allowed writer.

    An object that is not foreign may be admitted for replacement without being read. Objects shipped by a site that
    this one replaces, or by a forgotten register of the path, are not foreign.

    Args:
        exclusive_since_ms: The time at which the origin became exclusive, or 0 if that time has not come.
        began: The first generation of the path's register. Labels from a forgotten register have lower generations.
    """
    if seen.is_inherited:
        return False
    return 0 < exclusive_since_ms < seen.modified_at_ms and not 0 < seen.labelled < began


def holds(head: Head, seen: Seen) -> bool:
    """Return whether a probe shows that the origin holds this head or a newer generation.

    A deleted head counts as held if the origin has no object.
    """
    if seen.is_present:
        return seen.generation >= head.generation
    return head.deleted


def is_held_as(head: Head, seen: Seen) -> bool:
    """Return whether a probe shows that the origin holds a head, which may have been imported from the origin.

    An imported head is held if its `origin_etag` matches. Any other head is checked by generation, as in `holds`.
    """
    return seen.etag == head.origin_etag if head.is_imported else holds(head, seen)


def way_of(head: Head, seen: Seen) -> Way:
    """Return the request that brings the origin from the state `seen` up to date with a head (spec: Ship).

    The result is "put", "delete", or "nothing" if the origin already holds this head or a newer one.
    """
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
) -> AcceptorStep:
    """Return the step that records that the origin holds a generation of a path (spec: Confirm).

    The step is not taken if as much is already recorded. Nor is it taken if the path has been collected, because
    nothing would ever remove the record.

    Args:
        by: The evidence: the response to a shipment, a probe, or another replica's report.
        cause: The id of the evidence's trace event, or "".
        is_finalized: Whether no older request can still reach the origin, because another replica has reported so or
            this is the register's first shipment.
    """
    if register.is_floor or (generation, is_finalized) <= (register.archived, register.is_finalized):
        return AcceptorStep(register, False, None)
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
    return AcceptorStep(confirmed, True, confirm)


def on_finalize(
    register: Register, path: str, generation: int, waited_s: float, request_lifetime_s: float, cause: str
) -> AcceptorStep:
    """Return the step that records that no older request can replace a generation at the origin (spec: Finalize).

    The caller must have waited at least `request_lifetime_s`, and then found the generation still at the origin.
    `waited_s` is only traced. The step is not taken if another generation is recorded, or this one is already
    finalized.
    """
    if register.archived != generation or register.is_finalized:
        return AcceptorStep(register, False, None)
    event = events.Finalize(
        path=path,
        cause=(cause,) if cause else (),
        generation=generation,
        waited_ms=min(int(waited_s * 1000), WAITED_MS_MAX),
        request_lifetime_ms=int(request_lifetime_s * 1000),
        was_archived=register.archived,
        was_finalized=register.is_finalized,
    )
    return AcceptorStep(msgspec.structs.replace(register, is_finalized=True), True, event)


def on_invalidate(register: Register, path: str, generation: int, cause: str) -> AcceptorStep:
    """Return the step that erases a wrong record that the origin holds `generation` (spec: Invalidate).

    The head is then shipped again. The step is not taken if another generation is recorded.
    """
    if register.archived != generation:
        return AcceptorStep(register, False, None)
    event = events.Invalidate(
        path=path,
        cause=(cause,) if cause else (),
        was_archived=register.archived,
        was_finalized=register.is_finalized,
    )
    return AcceptorStep(msgspec.structs.replace(register, archived=0, is_finalized=False), True, event)


def on_quarantine(register: Register, generation: int, why: Quarantine) -> AcceptorStep:
    """Return the step that takes a head out of the shipping queue, because the origin refuses it.

    The step is not taken if the head no longer has `generation`, or is already shipped and `why` is not a conflict. The
    spec has no such action: the step records no shipment, so it allows neither eviction nor the collection of a
    tombstone.
    """
    is_held = register.archived >= register.generation and not why.is_conflict
    if register.generation != generation or is_held or register.quarantined == why:
        return AcceptorStep(register, False, None)
    return AcceptorStep(msgspec.structs.replace(register, quarantined=why), True, None)


def on_conflict_over(register: Register, generation: int) -> AcceptorStep:
    """Return the step that clears a head's conflict, once the origin holds the head's object again.

    The step is taken only if the head still has `generation` and is quarantined for a conflict. The spec has no such
    action.
    """
    if register.generation != generation or register.quarantined is None or not register.quarantined.is_conflict:
        return AcceptorStep(register, False, None)
    return AcceptorStep(msgspec.structs.replace(register, quarantined=None), True, None)


def may_evict(register: Register) -> bool:
    """Return whether the local parts of a register's current version may be deleted (spec: Evict).

    The origin must hold the version. If the same bytes were there before, the shipment must also be finalized. The
    result is false for a versioned or locked object, because the next shipment would replace a version that must be
    kept. Such a version is evicted from its own version register.
    """
    if register.head is None or has_history(register.head):
        return False
    is_safe = register.is_finalized or not lineage_of(register.head).has_returned
    return 0 < register.generation <= register.archived and is_safe


def eviction_of(path: str, register: Register, is_uploading: bool) -> events.Evict:
    """Return the trace event for evicting a register's current version.

    `is_uploading` states whether an unfinished upload refers to one of the version's parts.
    """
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
    """Return the Unix time from which a transitioned version is evicted even if there is free space.

    The result is None if no lifecycle rule has transitioned the version, and 0 if the version has never been restored.
    """
    text = attribute(attributes, EVICT_AFTER)
    return int(text) if text else None
