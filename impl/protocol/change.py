"""The change function, which computes a path's new head from an operation (spec: `Apply` of Heads.tla).

Preconditions, idempotency, generations and object lock are enforced here, once for all APIs. The module is pure, so the
caller supplies the time.
"""

from typing import TypedDict
from zlib import crc32

import msgspec

from impl.base.model import (
    NULL_VERSION,
    ORIGIN_ETAG,
    RECENT_WRITES_MAX,
    WHOLE_OBJECT,
    Applied,
    Head,
    PartRef,
    Version,
    attribute,
    head_of,
)
from impl.protocol import order, origin_fields
from impl.protocol.etags import legacy_etag, md5_etag
from impl.protocol.events import ConditionKind, Operation, Outcome
from impl.protocol.operations import (
    NO_CONDITION,
    Admit,
    Amend,
    Assign,
    Change,
    Delete,
    DropKept,
    Evict,
    Forget,
    Import,
    Mark,
    Put,
    Rearrangement,
    Recode,
    Release,
    ReleaseKept,
    Rewrite,
    Seal,
    Spill,
    Write,
)
from impl.protocol.retention import NO_LOCK, ObjectLock, lock_of, may_relock, may_remove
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
from impl.protocol.write_ids import remember


class Result(msgspec.Struct, frozen=True):
    """The head that a change produces, and the outcome that the operation has once that head is chosen.

    Attributes:
        applied: The record of the write, or of its first execution if it was replayed. None if nothing was written.
        lock: The object lock that the change was checked against.
        is_forbidden: Whether that lock forbids the change, which is then proposed as a read.
    """

    head: Head | None
    outcome: Outcome
    applied: Applied | None
    lock: ObjectLock = NO_LOCK
    is_forbidden: bool = False


def apply(change: Change, found: Head | None) -> Result:
    """Apply a change to the head `found`, and return the head to propose and the outcome (spec: Apply, Outcome).

    `found` is the head that a quorum reported, or None if the path was never written. The outcome is one of:

    - "applied": a write has made the next generation.
    - "replayed": the head already records a write with the same id.
    - "refused": the precondition is false.
    - "unchanged": the change is not a write, the version that it names does not exist, or an object lock forbids it.

    In the last three cases the head keeps its generation. It is proposed anyway, because that makes the response final.
    """
    if not isinstance(change, Write):
        return Result(found and _rearranged(change, found), "unchanged", None)
    if found is not None and change.load is not None:
        found = loaded(found, change.load)
    change = resolved(change, found)
    earlier = recorded(found, change.write_id)
    if earlier is not None:
        return Result(found, "replayed", earlier)
    if not holds(change, found):
        return Result(found, "refused", None)
    if isinstance(change, Delete | Amend) and _named(found, change.version) is None:
        return Result(found, "unchanged", None)
    lock = _lock_at_stake(change, found)
    if lock is not NO_LOCK and not _passes(change, lock):
        return Result(found, "unchanged", None, lock, is_forbidden=True)
    head = _with_origin_fields(change, found, _written(change, found))
    assert head.generation == (found.generation if found else 0) + 1, "each change makes the next generation"
    assert 0 < len(head.recent) <= RECENT_WRITES_MAX, "a head remembers its last writes, and no more"
    return Result(head, "applied", head.recent[-1], lock)


def resolved(change: Write, head: Head | None) -> Write:
    """Turn a delete of WHOLE_OBJECT into a concrete write, and return any other write unchanged.

    The result deletes the null version if the object has no other version, and otherwise writes a delete marker. `head`
    may be the head before or after the write.
    """
    if not isinstance(change, Delete) or change.version != WHOLE_OBJECT:
        return change
    if head is None or all(version == NULL_VERSION for version in head.version_ids):
        return msgspec.structs.replace(change, version=NULL_VERSION)
    return Mark(**{name: value for name, value in msgspec.structs.asdict(change).items() if name != "version"})


def named_version(change: Write) -> int:
    """Return the id of the version that a delete or an amend names, or the id of the null version for other writes."""
    return change.version if isinstance(change, Delete | Amend) else NULL_VERSION


def adds_version(change: Write) -> bool:
    """Return whether a write keeps all versions that it finds, and adds one."""
    return isinstance(change, Put | Mark) and change.versioned


def target_of(change: Write) -> int | None:
    """Return the id of the version that a write would delete, replace or amend, or None if it only adds one."""
    return None if adds_version(change) else named_version(change)


def removes_current(change: Write, head: Head) -> bool:
    """Return whether a write deletes the current version of this head."""
    return isinstance(change, Delete) and change.version == head.version


def is_overwrite(change: Write) -> bool:
    """Return whether a write is a put without a condition."""
    return isinstance(change, Put) and change.condition.kind == "none"


def needs_exact_stamp(change: Write, terms: order.Queueing) -> bool:
    """Return whether a write in write-back mode must ask the nodes for its stamp (order.py).

    That is so if it may be a new key that waits. A deletion asks for the sake of a put that may follow it.
    """
    if isinstance(change, Delete | Mark):
        return True
    may_create = change.condition.kind in ("absent", "etag_is_not", "generation_is")
    return type(change) is Put and (may_create or terms.is_copy or terms.is_log_entry)


def admitted_etag(change: Change) -> str:
    """Return the ETag of the origin's object that a change allows later shipments to replace, or "" if none."""
    if isinstance(change, Import):
        return change.terms.origin_etag or attribute(change.attributes, ORIGIN_ETAG) or change.etag or ""
    if isinstance(change, Write):
        return change.terms.origin_etag
    return change.etag if isinstance(change, Admit) else ""


def lacks_version(change: Write, found: Head | None) -> bool:
    """Return whether a write depends on an older version that is neither in the head nor in `change.load`.

    If so, the write must not be applied until that version has been loaded from its own register.
    """
    if found is None or found.index is None or recorded(found, change.write_id) is not None:
        return False
    load = change.load if change.load is not None and is_current(change.load, found) else Load(found.index.stamp)
    change = resolved(change, head := loaded(found, load))
    if (target := target_of(change)) is not None and is_in_register(head, target):
        return target != load.wanted
    return removes_current(change, head) and lacks_predecessor(head)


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
    """Return the fields that describe a change and its result in the trace events Propose and Claim.

    `etag`, `deleted`, `versions` and `generation` describe the new head. A change that is not a write, or that an
    object lock forbids, is described as a read.
    """
    write = resolved(change, result.head) if isinstance(change, Write) and not result.is_forbidden else None
    condition = write.condition if write else NO_CONDITION
    return Described(
        operation=write.operation if write else "read",
        condition=condition.kind,
        condition_etag=condition.etag,
        condition_generation=condition.generation,
        write_id=write.write_id if write else None,
        versioned=write is not None and adds_version(write),
        version=named_version(write) if write else NULL_VERSION,
        id_base=write.id_base if write and adds_version(write) else 0,
        imports=isinstance(write, Put | Mark) and write.restores is not None,
        size_bytes=write.size_bytes if isinstance(write, Put) else 0,
        etag=result.head.etag if result.head else None,
        deleted=result.head.deleted if result.head else False,
        versions=result.head.version_ids if result.head else (),
        generation=result.head.generation if result.head else 0,
        outcome=result.outcome,
    )


def recorded(found: Head | None, write_id: str | None) -> Applied | None:
    """Return the record of the write with this id among a head's recent writes, or None if there is none."""
    if found is None or write_id is None:
        return None
    return next((applied for applied in found.recent if applied.write_id == write_id), None)


def is_attempt_of(change: Write, applied: Applied) -> bool:
    """Return whether `change` is a retry of the write recorded in `applied`, not another write with the same id."""
    if isinstance(change, Put):
        is_same_type = applied.content_type_crc32 in (0, crc32(change.content_type.encode()))
        etags = {change.etag}
        if change.body is not None:  # The first attempt may have been made in another cluster version.
            etags |= {md5_etag(change.body), legacy_etag(change.body)}
        is_same_body = applied.etag in etags and change.size_bytes == applied.size_bytes
        return not applied.deleted and is_same_body and is_same_type
    if isinstance(change, Delete):
        return applied.deleted and change.version == applied.version
    return applied.deleted == (change.operation == "mark")


def buries_import(change: Write, found: Head | None) -> bool:
    """Return whether a write would add a version on top of an object whose body exists only at the origin.

    Such a write must not be applied, because shipping the new version would overwrite the only copy of the older one.
    """
    return adds_version(change) and found is not None and found.is_only_at_origin and not found.deleted


def _named(found: Head | None, version_id: int) -> Version | None:
    """Return the version with this id in a head, or None if the head does not contain it (spec: Named)."""
    if found is None:
        return None
    return next((version for version in found.versions if version.id == version_id), None)


def holds(change: Write, found: Head | None) -> bool:
    """Return whether the head `found` satisfies the precondition of a write (spec: Holds, About).

    A put or a mark tests the current version, and a delete or an amend tests the version that it names. A delete marker
    and a tombstone both count as absent, but still have a generation that `generation_is` compares.
    """
    condition = change.condition
    if condition.kind == "none":
        return True
    if condition.kind == "generation_is":
        return (found.generation if found and not found.is_vacant else 0) == condition.generation
    if isinstance(change, Put | Mark):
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


def _rearranged(change: Rearrangement, found: Head) -> Head:
    generation = 0 if found.is_vacant else found.generation
    match change:
        case Recode():
            return _recoded(found, change.parts)
        case Release():
            return released(with_index(found, change.id_base + found.generation), change.flushed)
        case Admit() if generation and change.etag:
            is_meant = not found.is_imported if change.generation is None else change.generation == generation
            if is_meant and (ordered := order.replacing(found, change.precedes) if change.precedes else found):
                return origin_fields.admitted(ordered, change.etag)
        case Assign() if 0 < generation == change.generation:
            return order.assigned(origin_fields.assigned(found, change.origin), change.is_write_back)
        case Seal():
            return order.sealed(found)
        case ReleaseKept():
            return order.without_kept(found, change.generation, change.successor)
        case DropKept() if generation == change.generation:
            return msgspec.structs.replace(found, kept=())
        case Spill():
            return order.spilled(found, change.generation)
        case Evict() if 0 < generation == change.generation:
            return origin_fields.evicted(found)
    return found


def _with_origin_fields(change: Write, found: Head | None, head: Head) -> Head:
    before = origin_fields.without_former_origin(change.terms, found) if isinstance(change, Put) else found
    head = origin_fields.with_origin(change.terms, before, head, is_import=isinstance(change, Import))
    head = origin_fields.with_admitted(change.terms, admitted_etag(change), before, head)
    head = origin_fields.with_hidden(change.terms, head)
    if isinstance(change, Forget):
        return origin_fields.dropped(head)
    head = origin_fields.with_lineage(change.terms, found, head)
    if change.is_flush or not head.origin:
        return head
    return order.queued(change.terms.queueing, _kind(change, found), before, head)


def _kind(change: Write, found: Head | None) -> order.Kind:
    if isinstance(change, Amend | Rewrite):
        return "amendment"
    if isinstance(change, Put):
        return "put" if change.condition.kind == "none" else "conditional"
    return "removal" if isinstance(change, Mark) or found is None or removes_current(change, found) else "amendment"


def _recoded(found: Head, parts: tuple[PartRef, ...]) -> Head:
    by_digest = {ref.digest: ref for ref in parts}

    def recoded(refs: tuple[PartRef, ...]) -> tuple[PartRef, ...]:
        return tuple(by_digest.get(ref.digest, ref) for ref in refs)

    older = tuple(msgspec.structs.replace(version, parts=recoded(version.parts)) for version in found.older)
    kept = tuple(msgspec.structs.replace(head, parts=recoded(head.parts)) for head in found.kept)
    return msgspec.structs.replace(found, parts=recoded(found.parts), older=older, kept=kept)


def _lock_at_stake(change: Write, found: Head | None) -> ObjectLock:
    """Return the object lock of the version that a write would delete, replace or amend, or NO_LOCK."""
    if found is None or (version_id := target_of(change)) is None or change.is_flush:
        return NO_LOCK
    version = found if found.version == version_id else _named(found, version_id)
    return NO_LOCK if version is None else lock_of(version.attributes)


def _passes(change: Write, lock: ObjectLock) -> bool:
    if isinstance(change, Amend | Rewrite):
        return may_relock(lock, lock_of(change.attributes), change.clearance)
    return may_remove(lock, change.clearance)


def _written(change: Write, found: Head | None) -> Head:
    generation = _generation_after(found)
    about = _made(change, generation) if isinstance(change, Put | Mark) else _named(found, change.version)
    applied = Applied(
        write_id=change.write_id or "",
        generation=generation,
        etag=None if about is None or change.operation == "delete" else about.etag,
        size_bytes=0 if about is None or change.operation == "delete" else about.size_bytes,
        deleted=change.operation in ("delete", "mark"),
        version=named_version(change) if about is None else about.id,
        marker=about is not None and about.marker,
        content_type_crc32=crc32(change.content_type.encode()) if isinstance(change, Put) else 0,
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
    if isinstance(change, Put | Mark) and (restored := change.restores):
        return msgspec.structs.replace(head, index=restored.index, is_indexed=not restored.index.pending)
    if found is None or found.index is None:
        return head
    index = after_write(found.index, applied.version, change.id_base + generation, change.operation)
    return msgspec.structs.replace(head, index=index)


def _made(change: Put | Mark, generation: int) -> Version:
    """Return the version that a put or a mark creates (spec: Made)."""
    new_id = change.id_base + generation if change.versioned else NULL_VERSION
    if change.restores is not None:
        new_id = change.restores.version
    if isinstance(change, Mark):
        return Version(new_id, True, None, 0, "", change.updated_at_ms, None, (), change.attributes)
    return Version(
        id=new_id,
        marker=False,
        etag=change.etag,
        size_bytes=change.size_bytes,
        content_type=change.content_type,
        updated_at_ms=change.updated_at_ms,
        body=change.body,
        parts=change.parts,
        attributes=change.attributes,
        is_imported=isinstance(change, Import),
    )


def _versions_after(change: Write, versions: tuple[Version, ...], about: Version | None) -> tuple[Version, ...]:
    """Return the versions after a write that creates, amends or deletes the version `about` (spec: VersionsAfter)."""
    if about is None:
        return versions
    if isinstance(change, Amend):
        amended = msgspec.structs.replace(about, attributes=change.attributes)
        return tuple(amended if version.id == about.id else version for version in versions)
    if isinstance(change, Delete):
        return tuple(version for version in versions if version.id != about.id)
    if change.versioned:
        return (*versions, about)
    return (*(version for version in versions if version.id != NULL_VERSION), about)


def _generation_after(found: Head | None) -> int:
    return 1 if found is None else found.generation + 1
