"""The pure rules of the index, in which the cluster caches what an origin has under its keys (spec/cache/Cache.tla).

The index consists of entries for disjoint ranges of keys. An entry describes the first key of its range, and says that
all other keys in the range have no object. A list of `a` and `c` thus leaves an entry from `a` to `c`, which also shows
that `b` is absent. Keys outside all entries are unknown, so any entry can be evicted by itself.

The origin orders all writes, so the cluster only has to ensure that no response is older than an earlier response. A
few nodes are the replicas of the index, and a miss, a list and a write all take the same steps:

    Note      record each replica's generation
    Dispatch  send the request to the origin
    Ask       receive its response
    Publish   at a majority of the replicas, install the response for the keys whose generation is unchanged, and for
              the others keep only what the response does not contradict; in both cases, raise the generation

Only then does the client get its response. A later request uses the index only where a majority of the replicas agree.

Replicas may agree by coincidence, because a key can return to an earlier state: one replica has missed the creation of
an object, and another already has its deletion. Each entry therefore names its *installer*, the exchange that installed
it. Unless a majority names the same installer, the reader first *writes back* its answer, as in an ABD register: it
publishes the answer without notes. That raises the generations, so the slow creation can no longer reach a majority.

A later page of a list is published under the notes of its first page, because the origin may serve both from one
snapshot. A list shows neither headers nor whether an object may still be read, so an entry has a second age for reads,
which no list renews.

No client sees the response to a *background* request, so that response need not remove anything. A replica ignores it
for the keys that have changed or are being written, as if the call had been lost. It thus never makes a key unknown.
"""

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from email.utils import format_datetime
from enum import IntEnum
from functools import lru_cache, reduce
from itertools import pairwise
from typing import Final, Literal

import msgspec
import xxhash
from msgspec.structs import replace

from impl.base.summary import RESTORE, attributes_in
from impl.protocol.key_ranges import KeyRange, below, is_covered, is_within, next_key, only, union

PARTITIONS: Final = 256
UNKNOWN_AGE_S: Final = 2.0**31
"""The age of an entry from the future, after a clock was set back. RFC 9111, section 1.2.2, uses it for infinity."""
NO_INSTALLER: Final = 0
"""The installer of an entry that was merged from others, or stored before release 1.7.0. It matches no installer."""

Headers = tuple[tuple[str, str], ...]


class Term(msgspec.Struct, frozen=True):
    """A period in which the same nodes are the replicas of the index. An entry is valid only in its own term."""

    number: int
    replicas: tuple[str, ...]

    @property
    def majority(self) -> int:
        return len(self.replicas) // 2 + 1


class Note(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A snapshot of a replica's state, taken before a request to the origin to detect later changes.

    Attributes:
        term: The number of the term that the coordinator had found.
        process: An id that is unique to one start of the replica.
        generation: The replica's change counter (`Generations.latest`).
        monotonic_s: The time on the replica's monotonic clock.
        wall_ms: The time on the replica's wall clock.
    """

    term: int
    process: str
    generation: int
    monotonic_s: float
    wall_ms: int


class ListStart(msgspec.Struct, frozen=True, array_like=True):
    """The exchange with which a listing of an origin began: its id in traces, and the note of each replica."""

    request: str
    notes: tuple[tuple[str, Note], ...]


class Presumed(IntEnum):
    """The part of a description that the origin has not confirmed. Clients see such a part only in an outage."""

    NOTHING = 0
    HEADERS = 1
    TIME_AND_HEADERS = 2


class Description(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The metadata that an origin has returned for a key.

    Attributes:
        etag: The object's ETag, or None if the key has no object.
        labels: The storage class, the kind of checksum and the state of a restore, as in `Summary.labels`.
        headers: All other metadata, or None if it is unknown, as for an object that has only been listed.
        is_partial: Whether the headers come from the response to a range request, which lacks the object's checksum.
        presumed: The unconfirmed part. It is taken from the PUT that wrote the object, or from a description of the
            same bytes with another time.
    """

    etag: str | None
    size_bytes: int = 0
    modified_ms: int = 0
    labels: str = ""
    headers: Headers | None = None
    is_partial: bool = False
    presumed: Presumed = Presumed.NOTHING

    @property
    def content(self) -> tuple[str | None, int]:
        """The ETag and the size, which identify the object's bytes (`object` in Cache.tla)."""
        return self.etag, self.size_bytes

    @property
    def identity(self) -> tuple[str | None, int, int]:
        """The ETag, size and second of modification, which both a list and a HEAD show."""
        return self.etag, self.size_bytes, self.modified_ms // 1000

    @property
    def is_complete(self) -> bool:
        """Whether a HEAD can be answered from this description, because it has headers or describes an absence."""
        return self.etag is None or self.headers is not None

    def implies(self, other: "Description") -> bool:
        """Return whether this describes the same object as `other`, as surely, and has its headers if it has any."""
        has_headers = self.etag is None or other.headers in (None, self.headers)
        return self.identity == other.identity and has_headers and self.presumed <= other.presumed

    def with_presumed(self, headers: Headers | None, presumed: Presumed) -> "Description":
        """Return this description with unconfirmed headers, in which Last-Modified is set to its own time."""
        if headers is not None:
            date = format_datetime(
                datetime.fromtimestamp(min(max(self.modified_ms // 1000, 0), 2**37), UTC), usegmt=True
            )
            headers = tuple(sorted((dict(headers) | {"last-modified": date}).items()))
        return replace(self, headers=headers, presumed=presumed)


ABSENT: Final = Description(None)


class Fact(KeyRange, frozen=True):
    """A statement of the origin: the key `start` has this description, and the rest of the range has no objects.

    A description of None says that a single key may have changed in an unknown way.
    """

    description: Description | None

    def at(self, key: str) -> Description | None:
        """Return the description of a key in the range."""
        return self.description if key == self.start else ABSENT


class Suspicion(IntEnum):
    """The part of an entry that should be revalidated before its TTL ends, because it has probably changed."""

    NONE = 0
    HEADERS = 1
    OBJECT = 2


class Entry(Fact, frozen=True):
    """A fact in a replica's index, with the note that the replica took before the origin was asked.

    `read` is the note of the last response about the first key that was not a list, or None if there was none.
    `installer` identifies the exchange that installed the entry (`installer_of`). Reconciling does not change it.
    """

    description: Description
    note: Note
    suspicion: Suspicion = Suspicion.NONE
    read: Note | None = None
    installer: int = NO_INSTALLER

    def within(self, start: str, stop: str) -> "Entry":
        """Return the entry for a part of this range."""
        if start == self.start:
            return replace(self, stop=stop)
        return Entry(start, stop, ABSENT, self.note, self.suspicion, None, self.installer)


Source = Literal["object", "list", "denial", "index", "other"]
"""The kind of an origin's response.

An "object" is the response about one key, which the checker compares with the origin's log. A "denial" is an
AccessDenied for one key, whose fact has no description. The source "index" marks a write-back, which repeats what the
replicas have reported.
"""


class Observation(msgspec.Struct, frozen=True, array_like=True):
    """Everything that one exchange has learned from the origin.

    Attributes:
        facts: The facts about disjoint ranges, in order.
        folders: The folders that contain at least one object.
        is_exclusive: Whether this is the response of an origin in an exclusive mode. Its folders and absences then do
            not contradict each other: the cluster's own changes are published before their registers are forgotten, and
            those of other writers need to show only after the TTL.
        may_hide: Whether this is a list of a shared origin that may omit keys although it serves them.
    """

    facts: list[Fact]
    source: Source = "other"
    folders: list[str] = []
    is_exclusive: bool = False
    may_hide: bool = False

    @classmethod
    def of_keys(cls, keys: Mapping[str, Description | None]) -> "Observation":
        """Return the observation of single keys, in which None stands for an unknown change."""
        return cls([Fact(key, next_key(key), keys[key]) for key in sorted(keys)])

    def in_parts(self, size: int) -> Iterator["Observation"]:
        """Yield observations of disjoint keys that together equal this one. Each has up to `size` facts or folders."""
        for first in range(0, max(len(self.facts), 1), size):
            yield replace(self, facts=self.facts[first : first + size], folders=[])
        for first in range(0, len(self.folders), size):
            yield replace(self, facts=[], folders=self.folders[first : first + size])


class Freshness(msgspec.Struct, frozen=True, array_like=True):
    """The entries that a reader accepts: those younger than `max_age_s`, with at most the given suspicion.

    If `needs_read` is true, the age is that of `Entry.read`, so that lists do not count.
    """

    max_age_s: float
    suspicion: Suspicion = Suspicion.NONE
    needs_read: bool = False

    @property
    def may_be_stale(self) -> bool:
        """Whether the reader accepts outdated entries, as in an outage, and must compare their age with the TTL."""
        return self.suspicion is Suspicion.OBJECT

    def accepts(self, entry: Entry, now: Note) -> bool:
        """Return whether a replica in the state `now` may report an entry to this reader (spec: Read)."""
        is_valid = entry.note.term == now.term and entry.suspicion <= self.suspicion
        return is_valid and self.age_s(entry, now) < self.max_age_s

    def age_s(self, entry: Entry, now: Note) -> float:
        """Return the age that an entry has for this reader."""
        note = entry.read if self.needs_read else entry.note
        return math.inf if note is None else age_s(note, now)


ANY_AGE: Final = Freshness(math.inf, Suspicion.OBJECT)


class PageQuery(msgspec.Struct, frozen=True, array_like=True):
    """A request for up to `limit` names with a prefix that sort after `after`, which is "" for the first page.

    If `is_grouped` is true, all keys with a slash after the prefix are represented by the name of their folder.
    """

    prefix: str
    after: str
    limit: int
    is_grouped: bool = False

    @property
    def keys(self) -> KeyRange:
        """The keys that this page and all later pages cover."""
        first = self.keys_of(self.after).stop if self.after else ""
        return KeyRange(max(self.prefix, first), below(self.prefix).stop)

    def folder_of(self, key: str) -> str:
        """Return the folder that represents a key in this list, or "" if the key is listed by itself."""
        return key[: key.find("/", len(self.prefix)) + 1] if self.is_grouped and key.startswith(self.prefix) else ""

    def keys_of(self, name: str) -> KeyRange:
        """Return the keys that a name of this list represents."""
        return below(folder) if (folder := self.folder_of(name)) else only(name)


class Page(msgspec.Struct, frozen=True):
    """A page of a list. It is complete up to the name `next_after`, or to the end of the list if that is None."""

    objects: dict[str, Description]
    folders: list[str]
    next_after: str | None
    age_s: float = 0.0
    """The age of the oldest entry from which the page was made."""

    def keys(self, query: PageQuery) -> KeyRange:
        """Return the keys that this response to a query covers."""
        keys = query.keys
        return keys if self.next_after is None else KeyRange(keys.start, query.keys_of(self.next_after).stop)

    def observation(self, query: PageQuery) -> Observation:
        """Return what this response to a query shows about each key that it covers."""
        facts, start = [], query.keys.start
        for name in sorted((*self.objects, *self.folders)):
            facts.append(Fact(start, name, self.objects.get(start, ABSENT)))
            start = name if name in self.objects else below(name).stop
        facts.append(Fact(start, self.keys(query).stop, self.objects.get(start, ABSENT)))
        return Observation([fact for fact in facts if fact.start < fact.stop], "list", self.folders)

    def presences(self) -> Observation:
        """Return only what this page shows of its own names, for a page that may have omitted others."""
        return Observation(Observation.of_keys(self.objects).facts, "list", self.folders)

    def omissions(self, query: PageQuery) -> Observation:
        """Return the rest of `observation`: the keys that this page does not have."""
        gaps = (
            Fact(next_key(fact.start), fact.stop, ABSENT) if fact.start in self.objects else fact
            for fact in self.observation(query).facts
        )
        return Observation([gap for gap in gaps if gap.start < gap.stop], "list")


class Scan(msgspec.Struct, array_like=True):
    """One replica's report for a `PageQuery`. A key that it does not mention has no object.

    Attributes:
        names: The description of each object, and for each folder a *witness*: a key or folder that exists in it.
        gaps: The ranges about which the replica reports nothing, in order. They include its folders, and everything
            beyond the end of the scan.
        age_s: The age of the oldest entry that was used.
        installed: For each installer, the ranges in which its entries were used, in order.
        folder_installers: For each folder, the installer of its witness.
    """

    names: dict[str, Description | str] = {}
    gaps: list[KeyRange] = []
    age_s: float = 0.0
    installed: dict[int, list[KeyRange]] = {}
    folder_installers: dict[str, int] = {}


def installer_of(node: str, number: int, notes: Mapping[str, Note]) -> int:
    """Return the id under which an exchange installs entries, from its coordinator, its number there, and its notes.

    The numbers begin again after a restart. The notes differ then, because they have each replica's process and time.
    """
    return xxhash.xxh3_64_intdigest(msgspec.msgpack.encode((node, number, notes)))


def shared_installer(installers: Sequence[int], majority: int) -> int:
    """Return the installer that a majority of the replicas names, or NO_INSTALLER."""
    return next((each for each in installers if installers.count(each) >= majority), NO_INSTALLER)


def cut(facts: Iterable[Fact], changed: Iterable[KeyRange]) -> Iterator[tuple[Fact, bool]]:
    """Cut facts at the borders of changed ranges, and yield each piece with whether to install it (spec: Publish)."""
    borders = [border for each in union(changed) for border in (each.start, each.stop)]
    for fact in facts:
        first = bisect_right(borders, fact.start)
        inner = borders[first : bisect_left(borders, fact.stop)]
        for passed, (start, stop) in enumerate(pairwise((fact.start, *inner, fact.stop)), first):
            yield Fact(start, stop, fact.at(start)), passed % 2 == 0 and fact.description is not None


def installed(fact: Fact, note: Note, old: Entry | None, source: Source, installer: int) -> Entry:
    """Return the entry for a fact that is newer than `old`, the entry of its first key (Installed in Cache.tla)."""
    seen, suspicion, is_list = fact.description, Suspicion.NONE, source == "list"
    assert seen is not None
    read = None if is_list else note
    if old and old.note.term == note.term and seen.etag and old.description.content == seen.content:
        if old.description.presumed or old.description.identity != seen.identity:
            if is_list and old.description.headers is not None:
                seen = seen.with_presumed(old.description.headers, Presumed.HEADERS)
        elif is_list:
            seen, read = replace(old.description, labels=seen.labels), old.read
            suspicion = min(old.suspicion, Suspicion.HEADERS)
            if seen.headers and dict(seen.headers).get(RESTORE) != dict(attributes_in(seen.labels)).get(RESTORE):
                suspicion = Suspicion.HEADERS  # A restore from an archive changes neither the ETag nor the time.
        elif seen.is_partial:
            seen = replace(seen, labels=old.description.labels)
    return Entry(fact.start, fact.stop, seen, note, suspicion, read, installer)


def agreed(old: Entry, seen: Description | None, source: Source) -> Entry | None:
    """Return the part of an entry that a description of its first key does not contradict (Agreed in Cache.tla)."""
    known, is_list = old.description, source == "list"
    if source == "denial":  # Lists still show the key.
        return replace(old, description=replace(known, headers=None), read=None)
    if seen is None or seen.content != known.content:
        return None if old.is_one_key else old.within(next_key(old.start), old.stop)
    if seen.etag is None or (is_list and seen.identity == known.identity):
        return old
    if source == "index" and seen.headers is None:  # Such an answer vouches only for the bytes.
        return old
    return replace(old, description=common(known, replace(seen, headers=known.headers) if is_list else seen))


def may_be_hidden(old: Entry, seen: Description | None) -> bool:
    """Return whether a list omits an object that has been read or written (Spare in Cache.tla).

    At a store that hides keys, only a request for the object can show whether it is gone.
    """
    was_served = old.read is not None or old.description.headers is not None
    return seen is not None and seen.etag is None and old.description.etag is not None and was_served


def common(one: Description, other: Description) -> Description:
    """Return what remains known of an object, given two descriptions of the same bytes whose order is unknown.

    If the descriptions have different times, or one is presumed or partial, the later one is presumed. Its headers are
    dropped only if the two differ in the metadata that a writer sets.
    """
    if one.etag is None or (one.implies(other) and other.implies(one)):
        return one
    is_confirmed = one.identity == other.identity and not (one.presumed or other.presumed)
    if is_confirmed and one.is_partial == other.is_partial:
        return replace(one, headers=None)
    later = max(one, other, key=lambda each: each.modified_ms)
    headers = later.headers if _written_metadata(one) == _written_metadata(other) else None
    return later.with_presumed(headers, Presumed.HEADERS if is_confirmed else Presumed.TIME_AND_HEADERS)


def presumed_by(reports: Sequence[Description], majority: int) -> Description | None:
    """Return what is `common` to a majority of reports that describe the same bytes, or None if there is none."""
    groups = ([each for each in reports if each.content == report.content] for report in reports)
    return next((reduce(common, group) for group in groups if len(group) >= majority), None)


def _written_metadata(description: Description) -> dict[str, str] | None:
    if description.headers is None:
        return None
    return {name: value for name, value in description.headers if name.startswith(("content-type", "x-amz-meta-"))}


def agreed_page(query: PageQuery, scans: Sequence[Scan], majority: int) -> Page | None:
    """Return the page on each of whose keys a majority of replicas agrees, or None (MayAnswer in Cache.tla).

    Replicas agree on a folder only if they name the same witness. Otherwise each of them might have missed the deletion
    of another key.
    """
    page = Page({}, [], None, max((scan.age_s for scan in scans), default=0.0))
    last, resume = "", query.keys.start
    borders = {resume}.union(*(scan.names for scan in scans), (gap.start for scan in scans for gap in scan.gaps))
    borders |= {below(name).stop for scan in scans for name, each in scan.names.items() if isinstance(each, str)}
    for name in sorted(borders - {query.keys.stop}):  # Between two borders, no object and no gap begins.
        if name < resume:
            continue
        found = _majority_at(name, scans, majority)
        if found is ABSENT:
            continue
        if len(page.objects) + len(page.folders) == query.limit:
            return replace(page, next_after=last)
        if found is None:
            return None
        if isinstance(found, str):
            page.folders.append(name)
            resume = below(name).stop
        else:
            page.objects[name] = found
        last = name
    return page


def write_back_of_key(key: str, state: Description) -> Observation:
    """Return the write-back of an answer about one key (WriteBack in Cache.tla). Presumed headers are left out."""
    return Observation([Fact(key, next_key(key), replace(state, headers=None) if state.presumed else state)], "index")


def write_back_of_page(query: PageQuery, page: Page, scans: Sequence[Scan], majority: int) -> Observation | None:
    """Return the part of an agreed page for which no majority names the same installer, or None if there is none."""
    folders = [
        folder
        for folder in page.folders
        if not shared_installer([scan.folder_installers.get(folder, NO_INSTALLER) for scan in scans], majority)
    ]
    exempt = union((*_installed_together(scans, majority), *map(below, page.folders)))
    if is_covered(page.keys(query), exempt):
        facts = []
    else:
        facts = [fact for fact, is_outside in cut(page.observation(query).facts, exempt) if is_outside]
    return Observation(facts, "index", folders) if facts or folders else None


def _installed_together(scans: Sequence[Scan], majority: int) -> Iterator[KeyRange]:
    """Yield the ranges in which a majority of the scans name the same installer."""
    borders = defaultdict[int, list[tuple[str, int]]](list)
    for scan in scans:
        for installer, ranges in scan.installed.items():
            borders[installer] += (border for keys in ranges for border in ((keys.start, 1), (keys.stop, -1)))
    borders.pop(NO_INSTALLER, None)
    for own in borders.values():
        count = 0
        for (start, step), (stop, _) in pairwise(sorted(own)):
            if (count := count + step) >= majority and start < stop:
                yield KeyRange(start, stop)


def _majority_at(name: str, scans: Sequence[Scan], majority: int) -> Description | str | None:
    reports = [scan.names.get(name, ABSENT) for scan in scans if name in scan.names or not is_within(name, scan.gaps)]
    votes = [each if isinstance(each, str) else each.identity for each in reports]
    found = next((each for each, vote in zip(reports, votes, strict=True) if votes.count(vote) >= majority), None)
    return found or presumed_by([each for each in reports if not isinstance(each, str)], majority)


def age_s(note: Note, now: Note) -> float:
    """Return the seconds between two notes, by the wall clock or the monotonic clock, whichever advanced more.

    The monotonic clock stops while a machine is suspended, and begins again when it boots. So between two processes
    it gives only a lower bound, which still holds if the wall clock was set back.
    """
    wall_s, monotonic_s = (now.wall_ms - note.wall_ms) / 1000, now.monotonic_s - note.monotonic_s
    if note.process == now.process:
        return max(wall_s, monotonic_s)
    at_least_s = monotonic_s if monotonic_s >= 0 else now.monotonic_s
    return max(wall_s, at_least_s) if wall_s >= 0 else UNKNOWN_AGE_S


def partition_of(origin_id: str, key: str, block: int = 0) -> int:
    """Return the cache partition of one block of a key. Consecutive blocks are in consecutive partitions."""
    return (xxhash.xxh3_64_intdigest(f"{origin_id}/{key}".encode()) + block) % PARTITIONS


@lru_cache(maxsize=8 * PARTITIONS)
def ranked(partition: int, nodes: tuple[str, ...]) -> tuple[str, ...]:
    """Return the nodes in their order of preference for the blocks of a partition, by rendezvous hashing."""
    return tuple(sorted(nodes, key=lambda node: xxhash.xxh3_64_intdigest(f"{partition}/{node}".encode())))
