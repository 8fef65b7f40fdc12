"""The pure rules of the version index, which keeps a head small by moving versions out (spec/versions/Versions.tla).

A version that leaves the head has its own *version register*. The head still decides every change in one step, and
takes precedence over the registers for the versions that it contains or lists as pending:

    a write     creates, amends or removes a version in the head, and lists the version as *pending*
    a flush     brings the version's register up to date, unless the register has a later stamp
    a release   drops flushed entries and their versions from the head; the current version stays, without its body
    a load      brings a version back into the head, without its body, as part of the change that needs it

A *stamp* numbers a change of the object, and increases with the generation. A version's *position* orders it among the
other versions. The position equals the version's id, except for the null version.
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
"""The total size above which older versions are moved out of a head, however few they are."""
PART_REF_BYTES: Final = 80
ENTRY: Final = STATE_START + "version"
"""The name of the attribute that marks a version register.

Its value is the position, the stamp, and `marker` or `object`, as in "7 9 object".
"""
_REMOVAL: Final = "removed "
"""The prefix of the write id that deletes a version register. The stamp of the removal follows the prefix."""


class Load(msgspec.Struct, frozen=True):
    """Older versions that were read from their own registers, because a write to the object's head needs them.

    Attributes:
        stamp: The stamp (change number) of the head that was read before the versions.
        wanted: A version id that was looked up, or None. That version is in `versions` if it exists.
        down_to: The inclusive start of a range of positions in which every existing version was read.
        up_to: The exclusive end of that range.
    """

    stamp: int
    versions: tuple[Version, ...] = ()
    wanted: int | None = None
    down_to: int = 0
    up_to: int = 0


# -- the head


def position_of(head: Head, version_id: int) -> int:
    """Return the number that orders a version among an object's versions, with higher numbers for newer versions.

    The position is the version's id, whether or not the version exists. The null version is the exception: its position
    depends on when it was written, and is 0 if there is no null version.
    """
    if version_id != NULL_VERSION:
        return version_id
    if head.index is not None:
        return head.index.null_position
    if NULL_VERSION not in (ids := head.version_ids):
        return 0
    # it was made after all older versions, and before the next one
    return max(head.generation, max(ids) + 1) if ids[-1] == NULL_VERSION else ids[ids.index(NULL_VERSION) + 1] - 1


def has_history(head: Head) -> bool:
    """Return whether a head has versions, a delete marker or an object lock, which a plain object cannot represent.

    The origin then gets a record of each version (Records.tla). A lock counts because the origin's own object lock is
    set with a record. The result is false for the head of a version register.
    """
    has_versions = bool(head.index or head.older or head.marker or head.version != NULL_VERSION)
    is_locked = not head.is_imported and lock_of(head.attributes) is not NO_LOCK
    return (has_versions or is_locked) and not is_register(head)


def is_flushed(head: Head) -> bool:
    """Return whether the registers of all versions of a head are up to date, or the head needs no such registers."""
    return not has_history(head) or (head.index is not None and not head.index.pending)


def decided_ids(head: Head) -> set[int]:
    """Return the ids of the versions for which the head takes precedence over the version registers.

    These are the versions in the head, and the versions with a pending change, including removed ones.
    """
    return {*head.version_ids, *(each.id for each in (head.index.pending if head.index else ()))}


def is_in_register(head: Head, version_id: int) -> bool:
    """Return whether a version's own register must be read to learn if the version exists, as the head cannot tell."""
    if head.index is None or not 0 < position_of(head, version_id) < head.index.boundary:
        return False
    return version_id not in decided_ids(head)


def lacks_predecessor(head: Head) -> bool:
    """Return whether the version just before the current one may have moved out of the head to its own register."""
    boundary = head.index.boundary if head.index else 0
    return boundary > (position_of(head, head.older[-1].id) if head.older else 0)


def is_current(load: Load, head: Head) -> bool:
    """Return whether the versions in `load` are recent enough to be merged into a head.

    This is so if every amendment or removal since they were read is still listed as pending in the head.
    """
    return head.index is not None and head.index.released <= load.stamp


def loaded(head: Head, load: Load) -> Head:
    """Return the head with the versions in `load` added without their bodies (spec: Load).

    The head is returned unchanged if those versions may be out of date.
    """
    if (index := head.index) is None or not is_current(load, head):
        return head
    new = (without_body(version) for version in load.versions if is_in_register(head, version.id))
    older = sorted((*head.older, *new), key=lambda version: position_of(head, version.id))
    boundary = min(index.boundary, load.down_to) if index.boundary <= load.up_to else index.boundary
    return replace(head, older=tuple(older), index=replace(index, boundary=boundary))


def with_index(head: Head, stamp: int) -> Head:
    """Return the head with a new version index, in which all its versions are pending at `stamp`.

    A head that already has an index, or has no versions, is returned unchanged.
    """
    if head.index is not None or not head.version_ids:
        return head
    pending = tuple(Pending(version_id, stamp) for version_id in head.version_ids)
    return replace(head, index=VersionIndex(stamp, stamp, 0, position_of(head, NULL_VERSION), pending))


def after_write(index: VersionIndex, version_id: int, stamp: int, operation: str) -> VersionIndex:
    """Return the version index after a write has created, amended or removed a version (spec: Write).

    The version becomes pending, meaning that its register must be updated.

    Args:
        stamp: The number of this change, which must exceed `index.stamp`.
        operation: "put", "mark", "amend" or "delete".
    """
    assert stamp > index.stamp, "stamps grow with generations"
    null_position = index.null_position
    if version_id == NULL_VERSION and operation != "amend":
        null_position = 0 if operation == "delete" else stamp
    pending = (*(each for each in index.pending if each.id != version_id), Pending(version_id, stamp))
    return replace(index, stamp=stamp, null_position=null_position, pending=pending)


def released(head: Head, flushed: Iterable[Pending]) -> Head:
    """Return the head without the pending entries in `flushed`, whose version registers are now up to date.

    Older versions that are no longer pending leave the head. The current version stays, but loses its body unless it is
    still pending. Spec: Release.
    """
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
    """Return whether a head's older versions should move to their own registers, because of their number or size."""
    return len(head.older) >= versions_max or sum(map(_encoded_bytes, head.older)) > OLDER_BYTES_MAX


def due(head: Head, versions_max: int) -> list[Pending]:
    """Return the pending changes of a head that should be written to their version registers now.

    New versions wait until the head is too large (`is_too_large`), so that one release removes many of them. A new
    current version waits even then.
    """
    waiting = head.versions[-1:] if is_too_large(head, versions_max) else head.versions
    new = {version.id for version in waiting if not version.is_indexed}
    return [each for each in flushable(head) if each.id not in new]


def flushable(head: Head) -> list[Pending]:
    """Return a head's pending changes, except those of a register that has the body of a kept head (order.py)."""
    needed = {each.version for each in head.kept if each.is_indexed}
    return [each for each in head.index.pending if each.id not in needed] if head.index else []


def has_only_grown(head: Head, since_generation: int) -> bool:
    """Return whether it is certain that no version was amended, replaced or removed after `since_generation`."""
    if (index := head.index) is None:
        return head.generation == since_generation
    return index.stamp - _last_edit(index.released, index.pending) >= head.generation - since_generation


def without_body(version: Version) -> Version:
    """Return a version without its body and parts, marked as having its body in its own register."""
    return replace(version, body=None, parts=(), is_imported=False, is_indexed=True)


# -- a version's register


def is_register(head: Head) -> bool:
    """Return whether a head belongs to an undeleted version register, which stores one version of an object."""
    return bool(attribute(head.attributes, ENTRY))


def attributes_of(version: Version, position: int, stamp: int) -> Attributes:
    """Return the attributes to store in a version's register: the version's own, plus its position, stamp and kind."""
    return (*version.attributes, (ENTRY, f"{position} {stamp} {'marker' if version.marker else 'object'}"))


def removal_id(stamp: int, after: Head | None = None) -> str:
    """Return the write id for deleting the register of a version that was removed at `stamp`, such as "removed 12".

    If the head `after` already records that id, leading zeros are added, so that the write is not taken for a retry.
    """
    digits = str(stamp)
    while after is not None and any(each.write_id == _REMOVAL + digits for each in after.recent):
        digits = f"0{digits}"
    return _REMOVAL + digits


def position_in(register: Head | None) -> int:
    """Return the sort position of the version in a version register, or 0 if the register is missing or deleted."""
    return 0 if register is None or register.deleted else int(attribute(register.attributes, ENTRY).split()[0])


def stamp_in(register: Head | None) -> int:
    """Return the stamp (change number) last written to a version register, even by a removal, or 0 if there is none."""
    if register is None:
        return 0
    if register.version_ids:
        return int(attribute(register.attributes, ENTRY).split()[1])
    write_id = register.last_write_id or ""
    return int(write_id.removeprefix(_REMOVAL)) if write_id.startswith(_REMOVAL) else 0


def version_in(register: Head, version_id: int) -> Version:
    """Return the version that a version register stores, without its body. The register must not be deleted."""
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
    """Return the highest of `stamp` and the stamps of the entries that amended, replaced or removed a version.

    An entry whose stamp equals its id only created that version, and is ignored.
    """
    return max([stamp, *(each.stamp for each in entries if each.stamp != each.id)])


def _encoded_bytes(version: Version) -> int:
    attribute_bytes = sum(len(name) + len(value) for name, value in version.attributes)
    return attribute_bytes + len(version.body or b"") + PART_REF_BYTES * len(version.parts)
