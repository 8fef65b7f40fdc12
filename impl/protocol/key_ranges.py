"""Ranges of keys, and the arithmetic of prefixes and folders. Pure.

Python orders strings by code point, which is the order of their UTF-8 bytes, as in S3. A *folder* is a prefix that ends
with a slash.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Final

import msgspec

HIGHEST: Final = "\U0010ffff"
END: Final = HIGHEST * 257
"""A string that sorts after every key, because a key has at most 1,024 bytes."""
_borders: Final = attrgetter("start", "stop")


class KeyRange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """All keys from `start` up to, but not including, `stop`."""

    start: str
    stop: str

    def __contains__(self, key: str) -> bool:
        return self.start <= key < self.stop

    @property
    def is_one_key(self) -> bool:
        return self.stop == next_key(self.start)

    def overlaps(self, other: "KeyRange") -> bool:
        return self.start < other.stop and other.start < self.stop


def next_key(key: str) -> str:
    """Return the first string that sorts after a key."""
    return key + "\0"


def only(key: str) -> KeyRange:
    """Return the range that contains one key and no other."""
    return KeyRange(key, next_key(key))


def below(prefix: str) -> KeyRange:
    """Return the range of all keys that have a prefix. For example, `a/` gives the range from `a/` to `a0`."""
    if not (stem := prefix.rstrip(HIGHEST)):
        return KeyRange(prefix, END)
    return KeyRange(prefix, stem[:-1] + ("\ue000" if stem[-1] == "\ud7ff" else chr(ord(stem[-1]) + 1)))


def union(ranges: Iterable[KeyRange]) -> list[KeyRange]:
    """Return the fewest ranges that contain the same keys as the given ones, in order."""
    starts: list[str] = []
    stops: list[str] = []
    for start, stop in sorted(map(_borders, ranges)):
        if not stops or start > stops[-1]:
            starts.append(start)
            stops.append(stop)
        elif stop > stops[-1]:
            stops[-1] = stop
    return list(map(KeyRange, starts, stops))


def is_within(key: str, ranges: Sequence[KeyRange]) -> bool:
    """Return whether a key is in one of some ranges, which must be disjoint and in order."""
    return bool(at := bisect_right(ranges, key, key=lambda each: each.start)) and key in ranges[at - 1]


def first_overlap(keys: KeyRange, ranges: Sequence[KeyRange]) -> KeyRange | None:
    """Return the first of some ranges that overlaps `keys`, or None. The ranges must be disjoint and in order."""
    at = bisect_right(ranges, keys.start, key=lambda each: each.stop)
    return ranges[at] if at < len(ranges) and ranges[at].overlaps(keys) else None


def is_covered(keys: KeyRange, ranges: Sequence[KeyRange]) -> bool:
    """Return whether one of some sorted, disjoint ranges contains all these keys."""
    return (first := first_overlap(keys, ranges)) is not None and first.start <= keys.start and keys.stop <= first.stop
