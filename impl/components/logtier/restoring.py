"""Computes the heads that restore a path to an earlier state. No I/O.

A head without a version index is simply replaced. Otherwise the versions that differ pass through the head in batches,
and are pending there like those of any write (impl/protocol/versions.py).
"""

from collections.abc import Iterator, Sequence
from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from impl.base.model import NULL_VERSION, Head, Pending, Version, VersionIndex, head_of
from impl.protocol.retention import NO_CLEARANCE, lock_of, may_remove
from impl.protocol.versions import position_of, with_index, without_body

BATCH_VERSIONS: Final = 32
"""The maximum number of versions that one log entry restores or removes."""

Outcome = Literal["restored", "deleted", "unchanged", "locked"]


class AllVersions(NamedTuple):
    """The versions of a path, oldest first, and the position of the null version."""

    versions: tuple[Version, ...] = ()
    null_position: int = 0

    def position(self, version: Version) -> int:
        return self.null_position if version.id == NULL_VERSION else version.id


class Batch(NamedTuple):
    """A step of one path's restore: the versions to put back, the ids to remove, and the current version afterwards."""

    restored: Sequence[Version]
    removed: Sequence[int]
    current: Version | None


def in_head(head: Head | None) -> AllVersions:
    """Return the versions that are stored in a head itself, without those that have moved to version registers."""
    return AllVersions(head.versions, position_of(head, NULL_VERSION)) if head else AllVersions()


def outcome_of(wanted: AllVersions, there: AllVersions) -> Outcome:
    """Classify a restore that would replace a path's current versions, `there`, by the versions `wanted`.

    The result is "unchanged" if both are equal, and "locked" if an object lock protects a version that would be
    removed. Otherwise it is "restored", or "deleted" if no version is wanted.
    """
    old, new = (list(map(without_body, each.versions)) for each in (wanted, there))
    if old == new:
        return "unchanged"
    if not all(may_remove(lock_of(version.attributes), NO_CLEARANCE) for version in set(new).difference(old)):
        return "locked"
    return "restored" if old else "deleted"


def batches(wanted: AllVersions, there: AllVersions) -> Iterator[Batch]:
    """Yield the batches of changes that turn a path's current versions, `there`, into the versions `wanted`.

    The null version comes first, because its position may change. The versions to restore follow, newest first, and
    then the versions to remove, oldest first.
    """
    same = {(there.position(each), without_body(each)) for each in there.versions}
    kept = {each.id for each in wanted.versions}
    changes = [each for each in reversed(wanted.versions) if (wanted.position(each), without_body(each)) not in same]
    changes += (each for each in there.versions if each.id not in kept)
    changes.sort(key=lambda each: each.id != NULL_VERSION)
    for first in range(0, len(changes), BATCH_VERSIONS):
        own = changes[first : first + BATCH_VERSIONS]
        last = () if own[-1] is changes[-1] else (changes[-1],)
        current = max((*wanted.versions[-1:], *last), key=wanted.position, default=None)
        yield Batch(
            [each for each in own if each.id in kept], [each.id for each in own if each.id not in kept], current
        )


def after_batch(batch: Batch, wanted: AllVersions, found: Head, now_ms: int) -> Head:
    """Return the head that results from applying one batch of a restore to the head `found`.

    The versions in `batch.restored` must include their bodies. The result has no record of recent writes.
    """
    stamp = found.generation + 1
    held = {batch.current.id: without_body(batch.current)} if batch.current else {}
    held |= {each.id: each for each in (*found.versions, *batch.restored) if each.id not in batch.removed}
    versions = tuple(sorted(held.values(), key=wanted.position))
    changed = (*batch.removed, *(each.id for each in batch.restored))
    before = with_index(found, stamp).index
    pending = [each for each in (before.pending if before else ()) if each.id not in changed]
    pending += (Pending(version_id, stamp) for version_id in changed)
    boundary = wanted.position(versions[-1]) if versions else 0
    index = VersionIndex(stamp, stamp, boundary, wanted.null_position, tuple(pending))
    return replace(head_of(stamp, versions, (), now_ms), index=index)
