"""Checks the promises of shared buckets (docs/operate/cache.md) against the log of their origin.

The origin has ordered the versions of each key, so nothing is searched. A response may fit several versions, as a 404
does. It gets the oldest one that the promises allow, which leaves the most freedom to later responses.

A list is not a snapshot, so the history has one operation for each key that a page shows or omits, and one for each
common prefix. A list cannot tell two versions apart that have the same ETag and Last-Modified.

A page that follows a continuation token is invoked together with its list's first page.

A list shows no headers. So in an outage, a read may get earlier headers of the bytes that a list has shown, with the
list's time. Such a read counts as showing the earlier version.
"""

import math
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

from checker.history.model import ModelOfOneRelease, TracedRun
from checker.operations import Operation
from checker.systems.amberio import claims
from checker.verdict import Anomaly, Check

VERSION: Final = "version"
"""The function name of an operation that records a change in the origin's log. Such a change is instant."""
FOLDER: Final = "folder"
"""The function name of an operation that records whether a list shows the common prefix in the operation's key."""
RENEW: Final = "renew"
"""The function name of an operation in which the cluster may have listed the key at the origin.

Its outcome is unknown if that list may have outlasted the client's request, as after an error or a stale response.
"""
EVENT: Final = "event"
"""The function name of an operation in which a site acknowledges an event notification about the key."""
WRITES: Final = ("put", "copy", "delete")
SOME_OBJECT: Final = "*"
"""The ETag of a response that shows only that an object exists, as its tags or a common prefix do."""


class Access(msgspec.Struct, frozen=True):
    """The argument and the result of an operation on a shared bucket, decoded into one record.

    The operation's function is "read", "list", one of `WRITES`, `FOLDER`, `RENEW`, `EVENT` or `VERSION`.
    """

    site: str = ""
    stamp: int | None = None
    """The unique number of a put or copy, which is stored in the object's metadata. A list does not show it."""
    etag: str = ""
    """The object's ETag, `SOME_OBJECT`, or "" if there is no object."""
    modified_s: int = 0
    """The object's Last-Modified, or 0 if the response has none."""
    expected: str | None = None
    """The ETag that a conditional write is to replace."""
    ttl_us: int = 0
    may_be_stale: bool = False
    is_stale: bool = False
    is_origin_reachable: bool = False
    """Whether the nodes could certainly reach the origin. Otherwise they may respond as if there had been no events."""
    may_hide_keys: bool = False
    """Whether the origin may omit keys from its lists. In an outage, such a gap does not bind later responses."""


class _Shown(NamedTuple):
    version: int
    by: Operation


class SharedCache(ModelOfOneRelease):
    """The model for caches of a shared bucket: responses never go back, and lag by less than the TTL.

    Conditional writes must be exact. While the origin is reachable, a response must also reflect each change that
    preceded an acknowledged event. Responses are checked for each site, meaning one attachment of the origin.
    """

    name = "shared-cache"
    promise = "A site's responses never go back, and lag the origin by less than the TTL; conditions are exact."
    per_key = False  # A common prefix depends on all keys below it.

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        by_key, folders = defaultdict[str, list[Operation]](list), list[Operation]()
        for each in operations:
            (folders if each.function == FOLDER else by_key[each.key]).append(each)
            if (access := _access(each)).is_stale and not access.may_be_stale:
                yield _anomaly("stale-unasked", each, "is stale, which its request does not allow")
        keys = {name: _Key(own) for name, own in by_key.items()}
        for key in keys.values():
            yield from key.check()
        yield from _check_folders(folders, keys)

    def check_run(self, run: TracedRun) -> list[Check]:
        return [*super().check_run(run), claims.check(run)]

    def left_unchecked(self, run: TracedRun) -> list[str]:
        return claims.not_compared(run)

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function == "read" and _access(operation).stamp is not None


MODEL: Final = SharedCache()


class _Key:
    """The successive versions of one key at the origin, and the requests for it. In version 0, there is no object."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        log = [each for each in operations if each.function == VERSION]
        self._requests = [each for each in operations if each.function not in (VERSION, RENEW, EVENT)]
        self._versions = [Access(), *map(_access, log)]
        self._times_us = [each.invoke_us for each in log]
        self._stamps = Counter(each.stamp for each in self._versions)
        self._replaced = {new.stamp: old.etag for old, new in pairwise(self._versions)}
        self._shown = defaultdict[str, list[_Shown]](list)
        self._renewals = [(_access(each).site, each) for each in operations if each.function == RENEW]
        self._events = [(_access(each).site, each) for each in operations if each.function == EVENT]

    def check(self) -> Iterator[Anomaly]:
        """Yield the anomalies among the requests, and remember the version that each response has shown."""
        for each in self._requests:
            access = _access(each)
            if each.function in WRITES and access.stamp and (wrong := self._wrong_effect(each, access)):
                yield _anomaly("wrong-effect", each, wrong)
            elif each.outcome == "ok" or (each.outcome == "failed" and not each.error):
                found = self.version_of(each, access)
                if isinstance(found, Anomaly):
                    yield found
                else:
                    self._shown[access.site].append(_Shown(found, each))

    def version_of(self, operation: Operation, access: Access) -> int | Anomaly:
        """Return the oldest version that a response may have shown, or the anomaly if the promises allow none."""
        existed = range(self._during(operation).stop)
        if self._is_retimed(operation, access):
            access = msgspec.structs.replace(access, modified_s=0)
        if not (fitting := [number for number in existed if _fits(operation, access, self._versions[number])]):
            return _anomaly("no-such-version", operation, "fits nothing that the origin has had")
        recent = existed if access.is_stale else self._during(operation, access.ttl_us)
        if not (fitting := [each for each in fitting if each in recent or self._is_renewed(operation, access)]):
            return _anomaly("expired", operation, "shows what was replaced more than its TTL before")
        for event in self._events_before(operation, access):
            if not (fitting := [number for number in fitting if number >= self._during(event).start]):
                return _anomaly("event-missed", operation, f"shows what was replaced before {event}", event)
        for version, earlier in self._shown[access.site]:
            is_write = earlier.function in WRITES and earlier.outcome == "ok"
            if earlier.latest_us >= operation.invoke_us or (operation.function == FOLDER and not is_write):
                continue
            if earlier.function == "list" and _is_listed_alike(access, self._versions[version]):
                continue
            if earlier.function == "list" and _is_unproven(access, self._versions[version]):
                continue
            if not (fitting := [number for number in fitting if number >= version]):
                name = "own-write-missed" if is_write else "goes-back"
                return _anomaly(name, operation, f"shows an older version than {earlier}", earlier)
        return fitting[0]

    def deleted_us(self, version: int) -> float:
        """Return the time of the first deletion after a version, or infinity if there is none."""
        later = zip(self._times_us[version:], self._versions[version + 1 :], strict=True)
        return next((at_us for at_us, each in later if not each.etag), math.inf)

    def _during(self, operation: Operation, before_us: int = 0) -> range:
        """Return the versions that the origin held during an operation, or up to `before_us` earlier."""
        first = bisect_left(self._times_us, operation.invoke_us - before_us)
        return range(first, bisect_right(self._times_us, operation.latest_us) + 1)

    def _events_before(self, operation: Operation, access: Access) -> list[Operation]:
        """Return the events that a response must reflect: those that its site had acknowledged before the request."""
        events = self._events if access.is_origin_reachable else ()
        return [each for site, each in events if site == access.site and each.latest_us < operation.invoke_us]

    def _is_renewed(self, read: Operation, access: Access) -> bool:
        """Return whether a read in an outage may rest on a list that has shown a like version within the TTL."""
        recent = self._during(read, access.ttl_us)
        may_use_list = bool(access.stamp and access.ttl_us) and not access.is_origin_reachable
        return may_use_list and self._may_have_listed(read, access, recent)

    def _is_retimed(self, read: Operation, access: Access) -> bool:
        """Return whether a read may combine one version's headers with the Last-Modified of a later version.

        That is allowed only in an outage, and only if the read accepts a cached response. Both versions must have the
        same ETag, and the site must have had the chance to list the later one.
        """
        if not (access.stamp and (access.ttl_us or access.may_be_stale)) or access.is_origin_reachable:
            return False
        return any(
            self._may_have_listed(read, access, range(number + 1, len(self._versions)))
            for number, version in enumerate(self._versions)
            if version.stamp == access.stamp and not _is_listed_alike(access, version)
        )

    def _may_have_listed(self, read: Operation, access: Access, versions: range) -> bool:
        """Return whether a list may have shown the read's ETag and Last-Modified to its site before the read ended.

        Only the versions whose numbers are in `versions` are considered.
        """
        return any(
            site == access.site and renewal.invoke_us <= read.latest_us and number in self._during(renewal)
            for number in versions
            if _is_listed_alike(access, self._versions[number])
            for site, renewal in self._renewals
        )

    def _wrong_effect(self, write: Operation, access: Access) -> str:
        if (times := self._stamps[access.stamp]) > (write.outcome != "failed"):
            return f"has taken effect {times} times"
        if times and access.expected not in (None, self._replaced[access.stamp]):
            return f"has replaced the ETag {self._replaced[access.stamp]!r}"
        return ""


def _check_folders(folders: Sequence[Operation], keys: Mapping[str, _Key]) -> Iterator[Anomaly]:
    """Check that an object explains each common prefix, and that the prefix stays until such an object is deleted."""
    shown = defaultdict[tuple[str, str], list[tuple[Operation, float]]](list)
    for each in folders:
        if (access := _access(each)).etag:
            below = [(key, key.version_of(each, access)) for name, key in keys.items() if name.startswith(each.key)]
            if ends_us := [key.deleted_us(found) for key, found in below if isinstance(found, int)]:
                shown[access.site, each.key].append((each, min(ends_us)))
            else:
                yield _anomaly("empty-folder", each, "shows a common prefix whose objects have expired or are deleted")
            continue
        for earlier, end_us in shown[access.site, each.key]:
            if earlier.latest_us < each.invoke_us and each.latest_us < end_us:
                yield _anomaly("goes-back", each, f"omits the common prefix of {earlier}", earlier)
                break


def _anomaly(name: str, operation: Operation, text: str, *earlier: Operation) -> Anomaly:
    return Anomaly(name, f"{operation} {text}", (*earlier, operation), key=operation.key)


def _access(operation: Operation) -> Access:
    return operation.decode(Access, operation.argument, operation.result)


def _fits(operation: Operation, access: Access, version: Access) -> bool:
    if operation.outcome == "failed":
        return version.etag != access.expected
    shows_no_stamp = operation.function == "list" or access.etag == SOME_OBJECT
    return _is_listed_alike(access, version) and (shows_no_stamp or version.stamp == access.stamp)


def _is_unproven(access: Access, listed: Access) -> bool:
    return access.may_hide_keys and not access.is_origin_reachable and not listed.etag


def _is_listed_alike(access: Access, version: Access) -> bool:
    if access.etag == SOME_OBJECT:
        return bool(version.etag)
    return version.etag == access.etag and access.modified_s in (0, version.modified_s)
