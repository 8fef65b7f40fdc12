"""Checks the promises of shared buckets (docs/operate/cache.md) against the log of their origin.

The origin has ordered the versions of each key, so nothing is searched. A response may fit several versions, as a 404
does. It gets the oldest one that the promises allow, which leaves the most freedom to later responses.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

from checker.history.amberio import claims
from checker.history.model import Model, TracedRun
from checker.operations import Operation
from checker.verdict import Anomaly, Check

VERSION: Final = "version"
"""The function name of an operation that records a change in the origin's log. Such a change is instant."""
WRITES: Final = ("put", "copy", "delete")


class Access(msgspec.Struct, frozen=True):
    """The argument and the result of an operation on a shared bucket, decoded into one record.

    The operation's function is "read", "list", "put", "copy", "delete", or "version" for a change at the origin.
    """

    site: str = ""
    stamp: int | None = None
    """The unique number of a put or copy, which is stored in the object's metadata. A list does not show it."""
    etag: str = ""
    """The object's ETag, or "" if there is no object."""
    expected: str | None = None
    """The ETag that a conditional write is to replace."""
    ttl_us: int = 0
    may_be_stale: bool = False
    is_stale: bool = False


class _Shown(NamedTuple):
    version: int
    by: Operation


class SharedCache(Model):
    """The model for caches of a shared bucket: responses never go back, and lag by less than the TTL.

    Conditional writes must be exact. The order of responses is checked for each site, meaning one attachment of the
    origin.
    """

    name = "shared-cache"
    promise = "A site's responses never go back, and lag the origin by less than the TTL; conditions are exact."

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        origin = _Origin([each for each in operations if each.function == VERSION])
        shown = defaultdict[str, list[_Shown]](list)
        for each in (each for each in operations if each.function != VERSION):
            access = _access(each)
            if each.function in WRITES and access.stamp and (wrong := origin.wrong_effect(each, access)):
                yield Anomaly("wrong-effect", f"{each} {wrong}", (each,))
            elif access.is_stale and not access.may_be_stale:
                yield Anomaly("stale-unasked", f"{each} is stale, which its request does not allow", (each,))
            elif each.outcome == "ok" or (each.outcome == "failed" and not each.error):
                found = origin.version_of(each, access, shown[access.site])
                if isinstance(found, Anomaly):
                    yield found
                elif each.function != "list" or access.etag:  # an object can be read after a list has omitted it
                    shown[access.site].append(_Shown(found, each))

    def check_run(self, run: TracedRun) -> list[Check]:
        return [*super().check_run(run), claims.check(run)]

    def left_unchecked(self, run: TracedRun) -> list[str]:
        return claims.not_compared(run)

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function == "read" and _access(operation).stamp is not None


class _Origin:
    """The successive versions of one key at the origin. In version 0, there is no object."""

    def __init__(self, log: Sequence[Operation]) -> None:
        self._versions = [Access(), *map(_access, log)]
        self._times_us = [each.invoke_us for each in log]
        self._stamps = Counter(each.stamp for each in self._versions)
        self._replaced = {new.stamp: old.etag for old, new in pairwise(self._versions)}

    def wrong_effect(self, write: Operation, access: Access) -> str:
        if (times := self._stamps[access.stamp]) > (write.outcome != "failed"):
            return f"has taken effect {times} times"
        if times and access.expected not in (None, self._replaced[access.stamp]):
            return f"has replaced the ETag {self._replaced[access.stamp]!r}"
        return ""

    def version_of(self, operation: Operation, access: Access, shown: Sequence[_Shown]) -> int | Anomaly:
        existed = range(bisect_right(self._times_us, operation.latest_us) + 1)
        fitting = [number for number in existed if _fits(operation, access, self._versions[number])]
        if not fitting:
            return Anomaly("no-such-version", f"{operation} fits nothing that the origin has had", (operation,))
        oldest = 0 if access.is_stale else bisect_left(self._times_us, operation.invoke_us - access.ttl_us)
        if not (fitting := [number for number in fitting if number >= oldest]):
            return Anomaly("expired", f"{operation} shows what was replaced more than its TTL before", (operation,))
        for version, earlier in shown:
            is_write = earlier.function in WRITES and earlier.outcome == "ok"
            if earlier.latest_us >= operation.invoke_us or (access.is_stale and not is_write):
                continue
            if earlier.function == "list" and self._versions[version].etag == access.etag:
                continue
            if not (fitting := [number for number in fitting if number >= version]):
                name = "own-write-missed" if is_write else "goes-back"
                return Anomaly(name, f"{operation} shows an older version than {earlier}", (earlier, operation))
        return fitting[0]


def _access(operation: Operation) -> Access:
    return operation.decode(Access, operation.argument, operation.result)


def _fits(operation: Operation, access: Access, version: Access) -> bool:
    if operation.outcome == "failed":
        return version.etag != access.expected
    return version.etag == access.etag and (operation.function == "list" or version.stamp == access.stamp)
