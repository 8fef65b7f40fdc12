"""The pure rules of pins: which keys a pin covers, and on which of them the replicas of the index agree.

A read needs a majority of the replicas to agree. A pin must survive the loss of any one replica, so it is ready only
where all of them agree (spec/pin/Pin.tla).
"""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from impl.protocol.cache import NO_INSTALLER, Description, Entry, presumed_by
from impl.protocol.key_ranges import KeyRange, below, next_key, only, union


class Agreement(NamedTuple):
    """What the replicas of the index know of a range of keys.

    Attributes:
        objects: The objects on whose bytes a majority agrees. A description has headers only if all replicas that know
            these bytes have them.
        unknown: The keys on which no majority agrees.
        disputed: The keys on which not all replicas agree. They include the unknown ones.
        suspect: The keys whose entries serve in an outage, but should be confirmed by the origin.
    """

    objects: dict[str, Description]
    unknown: list[KeyRange]
    disputed: list[KeyRange]
    suspect: list[str]


@lru_cache(maxsize=4096)
def keys_of(prefix: str) -> tuple[KeyRange, ...]:
    """Return the ranges of keys that the pin of a prefix covers, in order.

    The pin `a/` also covers the key `a`, because clients such as PyArrow read that key before they list the folder.
    """
    folder = prefix.removesuffix("/")
    return (only(folder), below(prefix)) if folder and folder != prefix else (below(prefix),)


def covers(prefix: str, keys: KeyRange) -> bool:
    """Return whether the pin of a prefix covers any of these keys."""
    return any(each.overlaps(keys) for each in keys_of(prefix))


def agreement(keys: KeyRange, replicas: Sequence[Sequence[Entry]], majority: int) -> Agreement:
    """Compare the entries of several replicas in a range of keys. Each replica's entries must be in order."""
    entries = [entry for each in replicas for entry in each]
    borders = {border for entry in entries for border in (entry.start, entry.stop)}
    borders |= {next_key(entry.start) for entry in entries if entry.description.etag is not None}
    starts = sorted({keys.start, *(border for border in borders if border in keys)})
    objects, unknown, disputed = {}, [], []
    for ends, *states in zip(
        pairwise((*starts, keys.stop)), *(states_at(each, starts) for each in replicas), strict=True
    ):
        known, piece = [each for each in states if each], KeyRange(*ends)
        if (state := presumed_by(known, majority)) is None:
            unknown.append(piece)
        elif state.etag is not None:
            objects[piece.start] = state
        if state is None or sum(each.content == state.content for each in known) < len(replicas):
            disputed.append(piece)
    single = (entry for entry in entries if entry.start in keys and (entry.description.etag or entry.is_one_key))
    suspect = {entry.start for entry in single if entry.suspicion or entry.description.presumed}
    return Agreement(objects, union(unknown), union(disputed), sorted(suspect))


def merged(entry: Entry, following: Entry) -> Entry | None:
    """Return one entry that says the same as an entry and the absence that follows it, or None if there is none.

    The result is as old and as suspect as the worse of the two, so no reader trusts a key more than before. For the
    same reason, it has an installer only if both have the same one.
    """
    if following.description.etag is not None or (entry.stop, entry.note.term) != (
        following.start,
        following.note.term,
    ):
        return None
    older = min(entry.note, following.note, key=lambda note: note.wall_ms)
    if entry.note.process == following.note.process:
        older = replace(older, monotonic_s=min(entry.note.monotonic_s, following.note.monotonic_s))
    suspicion = max(entry.suspicion, following.suspicion)
    installer = entry.installer if entry.installer == following.installer else NO_INSTALLER
    return replace(entry, stop=following.stop, note=older, suspicion=suspicion, installer=installer)


def states_at(entries: Sequence[Entry], keys: Sequence[str]) -> Iterator[Description | None]:
    """Yield what one replica's entries say of each of some sorted keys, or None for a key that it does not know."""
    at = 0
    for key in keys:
        while at < len(entries) and entries[at].stop <= key:
            at += 1
        yield entries[at].at(key) if at < len(entries) and key in entries[at] else None
