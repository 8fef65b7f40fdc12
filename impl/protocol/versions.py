"""The index of a path's versions, which keeps its head small. Pure; spec/versions/Versions.tla.

A version that leaves the head has a register of its own. The head still decides every change, in one step, and
overrides the registers for the versions that it has and for those that it lists as pending:

    a write     makes, amends or removes a version in the head, which is then *pending*
    a flush     brings the version's register up to date; it never replaces a later *stamp*
    a release   drops flushed entries from the head, with their versions; the current one stays, without its body
    a load      brings a version back into the head, without its body, as part of the change that needs it

A version's *position* orders it among the others. That is its id, except for the null version.
"""

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.model import (
    NULL_VERSION,
    STATE_START,
    Attributes,
    Head,
    Pending,
    Version,
    VersionIndex,
    attribute,
    with_attribute,
)
from impl.protocol.retention import NO_LOCK, lock_of

OLDER_BYTES_MAX: Final = 32 * 1024
"""Older versions leave the head at this size, however few they are."""
PART_REF_BYTES: Final = 80
ENTRY: Final = STATE_START + "version"
"""The attribute of a version register: the position, the stamp, and `marker` or `object`."""
_REMOVAL: Final = "removed "
"""Followed by the stamp, the write id that leaves the tombstone of a version register."""


class Load(msgspec.Struct, frozen=True):
    """`versions` were read from their registers after a head with this `stamp`.

    The id `wanted` is among them if it exists, and so is each version at a position from `down_to` to below `up_to`.
    """

    stamp: int
    versions: tuple[Version, ...] = ()
    wanted: int | None = None
    down_to: int = 0
    up_to: int = 0


# -- the head


def position_of(head: Head, version_id: int) -> int:
    """The position of a version, which need not exist; 0 for a null version that does not."""
    if version_id != NULL_VERSION:
        return version_id
    if head.index is not None:
        return head.index.null_position
    if NULL_VERSION not in (ids := head.version_ids):
        return 0
    # it was made after all older versions, and before the next one
    return max(head.generation, max(ids) + 1) if ids[-1] == NULL_VERSION else ids[ids.index(NULL_VERSION) + 1] - 1


def has_history(head: Head) -> bool:
    """Does it have more than a plain object can say? Then its origin gets a record of each version (Records.tla).

    A lock counts, too: the origin's own object lock is set with a record.
    """
    has_versions = bool(head.index or head.older or head.marker or head.version != NULL_VERSION)
    is_locked = not head.is_imported and lock_of(head.attributes) is not NO_LOCK
    return (has_versions or is_locked) and not is_register(head)


def is_flushed(head: Head) -> bool:
    """Are the registers of all its versions up to date, if it has a history?"""
    return not has_history(head) or (head.index is not None and not head.index.pending)


def decided_ids(head: Head) -> set[int]:
    """The ids for which the head overrides the registers."""
    return {*head.version_ids, *(each.id for each in (head.index.pending if head.index else ()))}


def is_in_register(head: Head, version_id: int) -> bool:
    """Does only its register say whether there is such a version?"""
    if head.index is None or not 0 < position_of(head, version_id) < head.index.boundary:
        return False
    return version_id not in decided_ids(head)


def lacks_predecessor(head: Head) -> bool:
    """May the version before the current one be outside the head?"""
    boundary = head.index.boundary if head.index else 0
    return boundary > (position_of(head, head.older[-1].id) if head.older else 0)


def is_current(load: Load, head: Head) -> bool:
    """Is every change of the loaded versions since they were read still pending in this head?"""
    return head.index is not None and head.index.released <= load.stamp


def loaded(head: Head, load: Load) -> Head:
    """The head with the loaded versions; unchanged if they may be out of date (spec: Load)."""
    if (index := head.index) is None or not is_current(load, head):
        return head
    new = (without_body(version) for version in load.versions if is_in_register(head, version.id))
    older = sorted((*head.older, *new), key=lambda version: position_of(head, version.id))
    boundary = min(index.boundary, load.down_to) if index.boundary <= load.up_to else index.boundary
    return replace(head, older=tuple(older), index=replace(index, boundary=boundary))


def with_index(head: Head, stamp: int) -> Head:
    """The head with an index. In a new one, all versions are pending."""
    if head.index is not None or not head.version_ids:
        return head
    pending = tuple(Pending(version_id, stamp) for version_id in head.version_ids)
    return replace(head, index=VersionIndex(stamp, stamp, 0, position_of(head, NULL_VERSION), pending))


def after_write(index: VersionIndex, version_id: int, stamp: int, operation: str) -> VersionIndex:
    """The index after an operation has made, amended or removed a version (spec: Write)."""
    assert stamp > index.stamp, "stamps grow with generations"
    null_position = index.null_position
    if version_id == NULL_VERSION and operation != "amend":
        null_position = 0 if operation == "delete" else stamp
    pending = (*(each for each in index.pending if each.id != version_id), Pending(version_id, stamp))
    return replace(index, stamp=stamp, null_position=null_position, pending=pending)


def released(head: Head, flushed: Iterable[Pending]) -> Head:
    """The head without these entries, and without what only the registers need to have (spec: Release)."""
    if (index := head.index) is None:
        return head
    done = set(flushed).intersection(index.pending)
    pending = tuple(each for each in index.pending if each not in done)
    if not pending and not head.version_ids:
        return replace(head, index=None)
    staying = {each.id for each in pending}
    ends = [position_of(head, version.id) + 1 for version in head.older if version.id not in staying]
    index = replace(
        index, released=_last_edit(index.released, done), boundary=max([index.boundary, *ends]), pending=pending
    )
    head = replace(head, older=tuple(version for version in head.older if version.id in staying), index=index)
    if head.version_ids and head.version not in staying:
        return replace(head, body=None, parts=(), is_indexed=True)
    return head


def is_too_large(head: Head, versions_max: int) -> bool:
    """Should its older versions leave the head?"""
    return len(head.older) >= versions_max or sum(map(_encoded_bytes, head.older)) > OLDER_BYTES_MAX


def due(head: Head, versions_max: int) -> list[Pending]:
    """The entries to flush now. New versions wait until the head is too large, so that they share one release."""
    waiting = head.versions[-1:] if is_too_large(head, versions_max) else head.versions
    new = {version.id for version in waiting if not version.is_indexed}
    return [each for each in head.index.pending if each.id not in new] if head.index else []


def has_only_grown(head: Head, since_generation: int) -> bool:
    """Is it certain that no version was amended, replaced or removed after this generation?"""
    if (index := head.index) is None:
        return head.generation == since_generation
    return index.stamp - _last_edit(index.released, index.pending) >= head.generation - since_generation


def without_body(version: Version) -> Version:
    """A version whose register has its body."""
    return replace(version, body=None, parts=(), is_imported=False, is_indexed=True)


# -- a version's register


def is_register(head: Head) -> bool:
    """Is this the head of a version's register, and no tombstone?"""
    return bool(attribute(head.attributes, ENTRY))


def attributes_of(version: Version, position: int, stamp: int) -> Attributes:
    """The attributes of the register of a version."""
    return (*version.attributes, (ENTRY, f"{position} {stamp} {'marker' if version.marker else 'object'}"))


def removal_id(stamp: int, after: Head | None = None) -> str:
    """The write id that deletes the register of a removed version; leading zeros make it new `after` this head."""
    digits = str(stamp)
    while after is not None and any(each.write_id == _REMOVAL + digits for each in after.recent):
        digits = f"0{digits}"
    return _REMOVAL + digits


def position_in(register: Head | None) -> int:
    """The position of the version in a register; 0 if it has none."""
    return 0 if register is None or register.deleted else int(attribute(register.attributes, ENTRY).split()[0])


def stamp_in(register: Head | None) -> int:
    """The stamp of the last flush that a register has taken; 0 for none."""
    if register is None:
        return 0
    if register.version_ids:
        return int(attribute(register.attributes, ENTRY).split()[1])
    write_id = register.last_write_id or ""
    return int(write_id.removeprefix(_REMOVAL)) if write_id.startswith(_REMOVAL) else 0


def version_in(register: Head, version_id: int) -> Version:
    """The version in a register that is not deleted, without its body."""
    is_marker = attribute(register.attributes, ENTRY).endswith("marker")
    return Version(
        id=version_id,
        marker=is_marker,
        etag=None if is_marker else register.etag,
        size_bytes=register.size_bytes,
        content_type=register.content_type,
        updated_at_ms=register.updated_at_ms,
        body=None,
        parts=(),
        attributes=with_attribute(register.attributes, ENTRY, ""),
        is_indexed=True,
    )


def _last_edit(stamp: int, entries: Iterable[Pending]) -> int:
    """The stamp that made a version is its id, and that changed no other."""
    return max([stamp, *(each.stamp for each in entries if each.stamp != each.id)])


def _encoded_bytes(version: Version) -> int:
    attribute_bytes = sum(len(name) + len(value) for name, value in version.attributes)
    return attribute_bytes + len(version.body or b"") + PART_REF_BYTES * len(version.parts)
