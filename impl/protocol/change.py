"""The change function: applies an operation to the head that it finds. Spec: the operator `Apply` of Heads.tla.

Preconditions, idempotency, generations and object lock are enforced here, once for every API. Pure: the caller passes
the time.
"""

import hashlib
from typing import TypedDict
from zlib import crc32

import msgspec

from impl.model import (
    ARCHIVED_ETAG,
    NULL_VERSION,
    RECENT_WRITES_MAX,
    WHOLE_OBJECT,
    Applied,
    Attributes,
    Head,
    PartRef,
    Pending,
    Version,
    VersionIndex,
    attribute,
    head_of,
)
from impl.protocol.events import ConditionKind, Operation, Outcome
from impl.protocol.lineage import admitting, following
from impl.protocol.retention import NO_CLEARANCE, NO_LOCK, Clearance, ObjectLock, lock_of, may_relock, may_remove
from impl.protocol.versions import (
    Load,
    after_write,
    is_current,
    is_in_register,
    lacks_predecessor,
    loaded,
    released,
    with_index,
    without_body,
)
from impl.protocol.write_ids import Attempt, remember


class Condition(msgspec.Struct, frozen=True):
    """A precondition on the current version, or on the version that a delete or an amend names.

    absent: `If-None-Match: *`; exists: `If-Match: *`; etag_is / etag_is_not: one ETag, unquoted; generation_is: the
    expected generation (0: never written).
    """

    kind: ConditionKind = "none"
    etag: str | None = None
    generation: int = 0


NO_CONDITION = Condition()


class Change(msgspec.Struct, frozen=True):
    """One operation on a path, as requested. `read` proposes the head unchanged.

    For a put, either `body` (inline) or `parts` holds the bytes. `write_id` is set for everything but a read. A put, or
    a mark, which writes a delete marker, creates a new version if `versioned`, and otherwise replaces the null version.
    A delete removes `version`; an amend replaces its `attributes`. A put that `is_imported` has no parts:
    its body is at the origin, where a lookup has found it. One that `is_rewrite` stores the null version
    again as it is, and so removes nothing. A read with `parts` puts them in the place of those with the same bytes: it
    changes how a body is coded, and nothing that a client can see. `attempt` is set if a client may repeat the write.

    `origin` becomes that of a head which has none (`_with_origin`). A change that `reassigns` the generation
    that it finds replaces the head's origin.

    `origin_etag` replaces that of the head; a read sets it, too, if its condition holds. A put or an import `is_blind`
    if no client has seen what the origin has. A read that `evicts` leaves an inline body or a deletion to the
    origin, and such a delete the whole object; the caller has checked that for the generation in its condition.

    The rest is for the index of versions (versions.py). Any change may bring a `load`. A read with `flushed` releases
    these entries, and begins an index if there is none. A change that `is_flush` only repeats in a version's register
    what its head has decided, so no lock applies. `id_base` is added to the generation for ids and stamps.
    A put or a mark that `restores` an index makes the current `version` of a path whose records are at its origin.
    """

    operation: Operation
    write_id: str | None = None
    condition: Condition = NO_CONDITION
    etag: str | None = None
    size_bytes: int = 0
    content_type: str = ""
    updated_at_ms: int = 0
    body: bytes | None = None
    parts: tuple[PartRef, ...] = ()
    attributes: Attributes = ()
    versioned: bool = False
    version: int = NULL_VERSION
    is_imported: bool = False
    is_rewrite: bool = False
    clearance: Clearance = NO_CLEARANCE
    attempt: Attempt | None = None
    origin: str = ""
    reassigns: int = 0
    origin_etag: str = ""
    is_blind: bool = False
    evicts: bool = False
    load: Load | None = None
    flushed: tuple[Pending, ...] | None = None
    is_flush: bool = False
    id_base: int = 0
    restores: VersionIndex | None = None

    @property
    def admits(self) -> str:
        """The etag of the origin's object that it records in the head, or ""."""
        if self.is_imported and not self.origin_etag:
            return attribute(self.attributes, ARCHIVED_ETAG) or self.etag or ""
        return self.origin_etag

    @property
    def is_overwrite(self) -> bool:
        """Is it a put without a condition?"""
        return self.operation == "put" and self.condition.kind == "none"

    @property
    def makes(self) -> bool:
        """Does it create a version?"""
        return self.operation in ("put", "mark")

    @property
    def keeps_version(self) -> bool:
        """Does it leave a version's content as it is, and at most change its attributes?"""
        return self.operation == "amend" or self.is_rewrite

    @property
    def target(self) -> int | None:
        """The id of the version that it would delete, replace or amend, if any."""
        if self.operation == "read" or (self.makes and self.versioned):
            return None
        return NULL_VERSION if self.makes else self.version

    def removes_current(self, head: Head) -> bool:
        """Is it a delete of this head's current version?"""
        return self.operation == "delete" and self.version == head.version


READ = Change(operation="read")


class Result(msgspec.Struct, frozen=True):
    """The head to propose, and the operation's outcome once it is chosen.

    `applied` is the record of this write, for a replay that of the first time; None for reads and refusals. `lock` is
    the one that the change had to pass. If it `is_forbidden` by that, the register takes it as a read.
    """

    head: Head | None
    outcome: Outcome
    applied: Applied | None
    lock: ObjectLock = NO_LOCK
    is_forbidden: bool = False


def resolved(change: Change, head: Head | None) -> Change:
    """The delete or mark that a delete of WHOLE_OBJECT is, given the head before or after it; any other as it is."""
    if change.version != WHOLE_OBJECT:
        return change
    has_others = head is not None and any(version != NULL_VERSION for version in head.version_ids)
    return msgspec.structs.replace(change, operation="mark" if has_others else "delete", version=NULL_VERSION)


def lacks_version(change: Change, found: Head | None) -> bool:
    """Does the change depend on a version that neither the head nor its load has? Then it must not be applied."""
    if found is None or found.index is None or recorded(found, change.write_id) is not None:
        return False
    load = change.load if change.load is not None and is_current(change.load, found) else Load(found.index.stamp)
    change = resolved(change, head := loaded(found, load))
    if change.target is not None and is_in_register(head, change.target):
        return change.target != load.wanted
    return change.removes_current(head) and lacks_predecessor(head)


def rearranged(change: Change, found: Head) -> Head:
    """The head after the change's load or release. The path has the same versions as before."""
    if change.flushed is not None:
        return released(with_index(found, change.id_base + found.generation), change.flushed)
    return found if change.load is None else loaded(found, change.load)


def apply(change: Change, found: Head | None) -> Result:
    """Apply `change` to the head it found (None: never written)."""
    found = found and rearranged(change, found)
    change = resolved(change, found)
    if change.operation == "read":
        if (change.origin_etag or change.evicts) and found and not found.is_vacant and holds(change, found):
            found = _evicted(found) if change.evicts else _admitted(change, found)
        return Result(_reassigned(change, _recoded(found, change.parts)), "unchanged", None)
    earlier = recorded(found, change.write_id)
    if earlier is not None:
        return Result(found, "replayed", earlier)
    if not holds(change, found):
        return Result(found, "refused", None)
    if not change.makes and _named(found, change.version) is None:
        return Result(found, "unchanged", None)
    lock = _lock_at_stake(change, found)
    if lock is not NO_LOCK and not _passes(change, lock):
        return Result(found, "unchanged", None, lock, is_forbidden=True)
    head = _with_origin(change, found, _written(change, found))
    head = _with_admitted(change, found, head)
    if change.evicts:
        head = _dropped(head)
    else:
        head = admitting(following(found, head)) if change.origin_etag else following(found, head)
    assert head.generation == (found.generation if found else 0) + 1, "each change makes the next generation"
    assert 0 < len(head.recent) <= RECENT_WRITES_MAX, "a head remembers its last writes, and no more"
    return Result(head, "applied", head.recent[-1], lock)


class Described(TypedDict):
    """The fields of a trace event that describe a change and its result; shared by Propose and Claim."""

    operation: Operation
    condition: ConditionKind
    condition_etag: str | None
    condition_generation: int
    write_id: str | None
    versioned: bool
    version: int
    id_base: int
    imports: bool
    size_bytes: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    generation: int
    outcome: Outcome


def described(change: Change, result: Result) -> Described:
    """The trace fields of a change and its result; etag, deleted, versions and generation are those of the new head."""
    change = resolved(change, result.head)
    if result.is_forbidden or change.operation == "read":
        change = READ
    return Described(
        operation=change.operation,
        condition=change.condition.kind,
        condition_etag=change.condition.etag,
        condition_generation=change.condition.generation,
        write_id=change.write_id,
        versioned=change.versioned,
        version=change.version if change.restores is None else NULL_VERSION,
        id_base=change.id_base if change.versioned else 0,
        imports=change.restores is not None,
        size_bytes=change.size_bytes,
        etag=result.head.etag if result.head else None,
        deleted=result.head.deleted if result.head else False,
        versions=result.head.version_ids if result.head else (),
        generation=result.head.generation if result.head else 0,
        outcome=result.outcome,
    )


def recorded(found: Head | None, write_id: str | None) -> Applied | None:
    """The record of an earlier write with this id, if it is among the head's recent writes."""
    if found is None or write_id is None:
        return None
    return next((applied for applied in found.recent if applied.write_id == write_id), None)


def is_attempt_of(change: Change, applied: Applied) -> bool:
    """Is `change` a retry of the write that `applied` records, and not a different write with the same id?"""
    if change.operation == "put":
        is_same_type = applied.content_type_crc32 in (0, crc32(change.content_type.encode()))
        is_same_body = (change.etag, change.size_bytes) == (applied.etag, applied.size_bytes)
        return not applied.deleted and is_same_body and is_same_type
    if change.operation == "delete":
        return applied.deleted and change.version == applied.version
    return applied.deleted == (change.operation == "mark")


def buries_import(change: Change, found: Head | None) -> bool:
    """Would it make an older version of a body that only the origin has, where the next shipment replaces it?"""
    return change.versioned and found is not None and found.is_only_at_origin and not found.deleted


def inline_part(body: bytes) -> PartRef:
    """The part that an inline body becomes when it is evicted."""
    return PartRef(hashlib.sha256(body).hexdigest(), len(body))


def _named(found: Head | None, version_id: int) -> Version | None:
    """The version with this id (spec: Named)."""
    if found is None:
        return None
    return next((version for version in found.versions if version.id == version_id), None)


def holds(change: Change, found: Head | None) -> bool:
    """Does the version that the change refers to satisfy its precondition? (spec: Holds, About)

    A delete marker counts as absent, as a tombstone does; but its generation counts.
    """
    condition = change.condition
    if condition.kind == "none":
        return True
    if condition.kind == "generation_is":
        return (found.generation if found and not found.is_vacant else 0) == condition.generation
    if change.makes:
        about = found.current if found is not None else None
    else:
        about = _named(found, change.version)
    live = about is not None and not about.marker
    etag = about.etag if about is not None else None
    match condition.kind:
        case "absent":
            return not live
        case "exists":
            return live
        case "etag_is":
            return live and etag == condition.etag
        case "etag_is_not":
            return not live or etag != condition.etag


def _recoded(found: Head | None, parts: tuple[PartRef, ...]) -> Head | None:
    if found is None or not parts:
        return found
    by_digest = {ref.digest: ref for ref in parts}

    def recoded(refs: tuple[PartRef, ...]) -> tuple[PartRef, ...]:
        return tuple(by_digest.get(ref.digest, ref) for ref in refs)

    older = tuple(msgspec.structs.replace(version, parts=recoded(version.parts)) for version in found.older)
    return msgspec.structs.replace(found, parts=recoded(found.parts), older=older)


def _evicted(found: Head) -> Head:
    """A body of our own becomes a part, so that it is verified when it is fetched, and brought back when needed."""
    if not found.version_ids:
        return _dropped(found)
    if not found.body:
        return found
    parts = () if found.is_imported else (inline_part(found.body),)
    return msgspec.structs.replace(found, body=None, parts=parts)


def _dropped(tombstone: Head) -> Head:
    return msgspec.structs.replace(tombstone, is_imported=True, origin="", lineage=None)


def _admitted(change: Change, found: Head) -> Head:
    if found.is_imported and change.condition.kind == "none":
        return found  # it is meant for the shipment of an earlier head
    head = _with_admitted(change, found, found)
    return head if found.is_unread else admitting(head)


def _with_admitted(change: Change, found: Head | None, head: Head) -> Head:
    """The head with what it may replace at the origin."""
    is_inherited = found is not None and (head.is_imported or not found.is_unread)
    etag = change.admits or (found.origin_etag if found and is_inherited else "")
    since = _blind_since(change, found, head)
    return msgspec.structs.replace(head, origin_etag=etag, blind_since=since) if etag or since else head


def _blind_since(change: Change, found: Head | None, head: Head) -> int:
    if change.reassigns:  # a key that another origin has, too, is a conflict
        return 0
    if found is None or change.admits or not (found.version_ids or found.origin):
        return head.generation if change.is_blind else 0
    return found.blind_since


def _reassigned(change: Change, found: Head | None) -> Head | None:
    """A read keeps the generation, so it must not move an object: the record of its former origin would still count."""
    if found is None or found.generation != change.reassigns or found.is_vacant or (found.origin and not found.deleted):
        return found
    return msgspec.structs.replace(found, origin=change.origin)


def _with_origin(change: Change, found: Head | None, head: Head) -> Head:
    """A path keeps the origin that it was shipped to, which would otherwise go on showing a replaced object.

    So a write that began before its bucket's origin was changed does not undo the move of its path.
    """
    origin = change.origin
    if found is not None and found.origin and found.generation != change.reassigns and not change.is_imported:
        origin = origin if found.is_imported and not head.is_imported else found.origin
    return msgspec.structs.replace(head, origin=origin) if origin else head


def _lock_at_stake(change: Change, found: Head | None) -> ObjectLock:
    """The lock of the version that the change would delete, replace or amend."""
    if found is None or (version_id := change.target) is None or change.is_flush:
        return NO_LOCK
    version = found if found.version == version_id else _named(found, version_id)
    return NO_LOCK if version is None else lock_of(version.attributes)


def _passes(change: Change, lock: ObjectLock) -> bool:
    if change.keeps_version:
        return may_relock(lock, lock_of(change.attributes), change.clearance)
    return may_remove(lock, change.clearance)


def _written(change: Change, found: Head | None) -> Head:
    generation = _generation_after(found)
    about = _made(change, generation) if change.makes else _named(found, change.version)
    applied = Applied(
        write_id=change.write_id or "",
        generation=generation,
        etag=None if about is None or change.operation == "delete" else about.etag,
        size_bytes=0 if about is None or change.operation == "delete" else about.size_bytes,
        deleted=change.operation in ("delete", "mark"),
        version=change.version if about is None else about.id,
        marker=about is not None and about.marker,
        content_type_crc32=crc32(change.content_type.encode()) if change.operation == "put" else 0,
        at_ms=max(change.updated_at_ms, found.recent[-1].at_ms if found and found.recent else 0),
    )
    recent = (*(found.recent if found else ()), applied)[-RECENT_WRITES_MAX:]
    versions = _versions_after(change, found.versions if found else (), about)
    if found is not None and found.is_imported:  # the register has the body, so the new head can be shipped
        versions = tuple(without_body(version) if version.is_indexed else version for version in versions)
    write_ids = found.write_ids if found else None
    if change.attempt is not None:
        write_ids = remember(write_ids, change.attempt, applied.at_ms)
    head = head_of(generation, versions, recent, change.updated_at_ms, write_ids)
    if change.restores is not None:
        return msgspec.structs.replace(head, index=change.restores, is_indexed=not change.restores.pending)
    if found is None or found.index is None:
        return head
    index = after_write(found.index, applied.version, change.id_base + generation, change.operation)
    return msgspec.structs.replace(head, index=index)


def _made(change: Change, generation: int) -> Version:
    """The version that a put or a mark creates (spec: Made)."""
    new_id = change.id_base + generation if change.versioned else NULL_VERSION
    return Version(
        id=new_id if change.restores is None else change.version,
        marker=change.operation == "mark",
        etag=change.etag,
        size_bytes=change.size_bytes,
        content_type=change.content_type,
        updated_at_ms=change.updated_at_ms,
        body=change.body,
        parts=change.parts,
        attributes=change.attributes,
        is_imported=change.is_imported,
    )


def _versions_after(change: Change, versions: tuple[Version, ...], about: Version | None) -> tuple[Version, ...]:
    """The versions after the change (spec: VersionsAfter)."""
    if about is None:
        return versions
    if change.operation == "amend":
        amended = msgspec.structs.replace(about, attributes=change.attributes)
        return tuple(amended if version.id == about.id else version for version in versions)
    if change.operation == "delete":
        return tuple(version for version in versions if version.id != about.id)
    if change.versioned:
        return (*versions, about)
    return (*(version for version in versions if version.id != NULL_VERSION), about)


def _generation_after(found: Head | None) -> int:
    return 1 if found is None else found.generation + 1
