"""One replica's entries for one origin, in the cache's file. All calls block, and run on the cache's thread.

A list with a delimiter shows that a folder has an object, but not which. That is kept in a separate kind of entry,
which is deleted whenever any key in the folder is found to be absent, because that key may have been the last one.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, pairwise
from os.path import commonprefix
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.origin.cache.disk.file import ENTRY, FOLDER, CacheFile, Name
from impl.protocol.cache import (
    ABSENT,
    Entry,
    Fact,
    Freshness,
    Note,
    PageQuery,
    Scan,
    Source,
    Suspicion,
    age_s,
    agreed,
    installed,
    may_be_hidden,
)
from impl.protocol.key_ranges import KeyRange, below, is_covered, next_key, only, union

UNUSABLE_MAX: Final = 256
"""The number of expired entries and of gaps at which a scan gives up."""
SCANNED_MAX: Final = 100_000
"""The number of entries at which a scan gives up. Only keys that were deleted one by one make a scan this long."""
SPARE_NAMES: Final = 32
"""The number of names that a scan reports beyond its page, in case the majority knows some to be deleted."""
_encode: Final = msgspec.msgpack.encode
_decode: Final = msgspec.msgpack.Decoder(Entry).decode


class IndexTable:
    """The entries of one origin in an open `CacheFile`, whose errors all methods pass on.

    An entry is deleted before one that does not imply it takes its place, so that the file knows when it must sync.
    """

    def __init__(self, file: CacheFile, origin_id: str) -> None:
        self._file = file
        self._origin_id = origin_id

    def get(self, key: str) -> Entry | None:
        """Return the entry whose range contains a key, or None if the key is unknown."""
        value = self._file.entry_up_to(self._name(key))
        return entry if value and key in (entry := _decode(value)) else None

    def overlapping(self, keys: KeyRange) -> Iterator[Entry]:
        """Yield the entries that contain any of these keys, in order, and cut to the range."""
        if keys.start < keys.stop and (first := self.get(keys.start)):
            yield first.within(keys.start, min(first.stop, keys.stop))
        for entry in self._starting_in(KeyRange(next_key(keys.start), keys.stop)):
            yield entry if entry.stop <= keys.stop else entry.within(entry.start, keys.stop)

    def folders_in(self, keys: KeyRange) -> Iterator[Entry]:
        """Yield the entries that show a folder whose name is in this range to have an object."""
        return self._starting_in(keys, FOLDER)

    def has_only_absences(self, keys: KeyRange) -> bool:
        """Return whether some of these keys are known, and none of them is known to have an object."""
        return any(self.overlapping(keys)) and all(entry.description.etag is None for entry in self.overlapping(keys))

    def confirms(self, fact: Fact, source: Source) -> bool:
        """Return whether all keys of a fact are known, and the fact contradicts none of their entries."""
        known = list(self.overlapping(fact))
        return is_covered(fact, union(known)) and all(agreed(old, fact.at(old.start), source) == old for old in known)

    def omitted_from(self, facts: Sequence[Fact]) -> list[str]:
        """Return the keys that a list's facts call absent, although their objects have been read or written."""
        stated = {fact.start: fact.description for fact in facts}
        known = (entry for keys in union(facts) for entry in self._starting_in(keys))
        return [entry.start for entry in known if may_be_hidden(entry, stated.get(entry.start, ABSENT))]

    def install(self, facts: Sequence[Fact], note: Note, source: Source, installer: int) -> None:
        """Replace all that is known about some disjoint ranges with newer facts.

        Adjacent facts, such as those of a page, share their queries.
        """
        new = {fact.start: installed(fact, note, None, source, installer) for fact in facts}
        by_start = {fact.start: fact for fact in facts}
        outside: list[Entry] = []
        for keys in union(facts):
            self._put(*outside)  # The next range may begin in one of them.
            outside = []
            for whole in self._touching(keys):
                old = whole.within(max(whole.start, keys.start), min(whole.stop, keys.stop))
                ends = (whole.start, old.start), (old.stop, whole.stop)
                outside += (whole.within(start, stop) for start, stop in ends if start < stop)
                if fact := by_start.get(old.start):
                    new[old.start] = installed(fact, note, old, source, installer)
                if not fact or old.stop > fact.stop or not new[old.start].description.implies(old.description):
                    self._delete(old)
        self._put(*outside, *new.values())

    def reconcile(self, fact: Fact, source: Source) -> list[str]:
        """Remove whatever contradicts a fact of unknown order. Return the keys that now lack the fact's state."""
        lacking = []
        for old in self._isolated(fact):
            if (left := agreed(old, fact.at(old.start), source)) != old:
                lacking.append(old.start)
                self._delete(old)
                if left:
                    self._put(left)
        first = self.get(fact.start)
        is_known = first and fact.description and first.description.implies(fact.description)
        return [fact.start] if fact.is_one_key and not is_known else lacking

    def forget_folders(self, facts: Iterable[Fact]) -> None:
        """Delete the entries of all folders in which these facts show any key to be absent or unknown."""
        absences = union(each for each in facts if not (each.is_one_key and each.description and each.description.etag))
        for folder in self._folders_around(keys.start for keys in absences):
            self._delete(folder, FOLDER)
        for keys in absences:
            for folder in self._starting_in(keys, FOLDER):
                self._delete(folder, FOLDER)

    def forget_covered_folders(self, facts: Iterable[Fact]) -> None:
        """Delete the entries of only those folders about all of whose keys these facts say something."""
        for keys in union(facts):
            for folder in self._starting_in(keys, FOLDER):
                if below(folder.start).stop <= keys.stop:
                    self._delete(folder, FOLDER)

    def add_folder(self, folder: str, note: Note, installer: int) -> None:
        """Record that a folder has an object."""
        self._put(Entry(folder, next_key(folder), ABSENT, note, installer=installer), kind=FOLDER)

    def suspect(self, keys: Sequence[str]) -> None:
        """Mark some keys, and the folders that contain them, for revalidation."""
        for key in keys:
            for entry in self._isolated(only(key)):
                self._mark(entry, ENTRY)
        for folder in self._folders_around(keys):
            self._mark(folder, FOLDER)

    def discard(self, keys: KeyRange) -> None:
        """Forget all that is known about a range."""
        for entry in self._isolated(keys):
            self._delete(entry)

    def split(self, keys: KeyRange) -> None:
        """Split the entries that cross the borders of a range."""
        for border in (keys.start, keys.stop):
            if (entry := self.get(border)) and entry.start != border:
                self._put(entry.within(entry.start, border), entry.within(border, entry.stop))

    def _folders_around(self, keys: Iterable[str]) -> Iterator[Entry]:
        """Yield the entry of each folder that contains any of these keys, once. The caller may change the entries.

        A key can be in a thousand folders, so this searches the stored entries backwards instead of trying each folder.
        The search ends at the previous key, because a folder that begins before that key contains it too. There is thus
        at most one query for each key, and one for each stored entry.
        """
        for previous, key in pairwise(("", *sorted(keys))):
            rest = key
            while (rest := rest[: rest.rfind("/") + 1]) > previous:
                value = self._file.entry_up_to(self._name(rest, FOLDER))
                if not value or (folder := _decode(value)).start <= previous:
                    break
                if key.startswith(folder.start):
                    yield folder
                rest = commonprefix((rest, folder.start[:-1]))  # noqa: RUF071 (keys are not paths)

    def _mark(self, entry: Entry, kind: str) -> None:
        if entry.suspicion is not Suspicion.OBJECT:
            self._delete(entry, kind)  # A power cut must not bring back the unmarked entry.
            self._put(replace(entry, suspicion=Suspicion.OBJECT), kind=kind)

    def _isolated(self, keys: KeyRange) -> Iterable[Entry]:
        """Return the entries of a range, after splitting off their parts outside it. The caller may change them."""
        if (same := self.get(keys.start)) and (same.start, same.stop) == (keys.start, keys.stop):
            return (same,)
        self.split(keys)
        return self._starting_in(keys)

    def _touching(self, keys: KeyRange) -> Iterator[Entry]:
        """Yield the whole entries that contain any of these keys, in order. The caller may change them."""
        if first := self.get(keys.start):
            yield first
        yield from self._starting_in(KeyRange(first.stop if first else keys.start, keys.stop))

    def _starting_in(self, keys: KeyRange, kind: str = ENTRY) -> Iterator[Entry]:
        return map(_decode, self._file.entries(self._name(keys.start, kind), keys.stop.encode()))

    def _put(self, *entries: Entry, kind: str = ENTRY) -> None:
        self._file.put_entries({self._name(entry.start, kind): _encode(entry) for entry in entries})

    def _delete(self, entry: Entry, kind: str = ENTRY) -> None:
        self._file.delete_entry(self._name(entry.start, kind), entry)

    def _name(self, key: str, kind: str = ENTRY) -> Name:
        return Name(self._origin_id, key.encode(), kind)


class Scanner:
    """One replica's search for the names of a page among the entries that a reader accepts."""

    def __init__(self, table: IndexTable, query: PageQuery, freshness: Freshness, now: Note) -> None:
        self._table = table
        self._query = query
        self._freshness = freshness
        self._now = now
        self._scan = Scan()
        self._used: list[Entry] = []
        self._unusable = 0

    def run(self) -> tuple[Scan, Sequence[Entry]]:
        """Return the replica's report, and the entries of keys on which it rests."""
        query, scan = self._query, self._scan
        at, stop, searched = query.keys.start, query.keys.stop, ""
        entries = self._accepted(self._table.overlapping(query.keys))
        entry = None
        while at < stop and not self._is_done():
            folder, witness = query.folder_of(at), None
            if folder and folder != searched:
                searched, witness = folder, self._witness(folder)
            if witness:
                self._report(folder, witness.start, witness)
                scan.folder_installers[folder] = witness.installer
                scan.gaps.append(below(folder))
                at, entry = below(folder).stop, None
                entries = self._accepted(self._table.overlapping(KeyRange(at, stop)))
            elif (entry := entry or next(entries, None)) is None:
                break
            elif entry.start > at:
                scan.gaps.append(KeyRange(at, at := entry.start))
                self._unusable += 1
            elif folder and entry.description.etag is not None:
                break  # The search for a witness has given up.
            else:
                self._report(at, None, entry)
                self._used.append(entry)
                at, entry = entry.stop, None
        scan.gaps = union([*scan.gaps, KeyRange(at, stop)] if at < stop else scan.gaps)
        by_installer = defaultdict[int, list[Entry]](list)
        for entry in self._used:
            by_installer[entry.installer].append(entry)
        scan.installed = {installer: union(own) for installer, own in by_installer.items()}
        return scan, self._used

    def _report(self, name: str, witness: str | None, entry: Entry) -> None:
        self._scan.age_s = max(self._scan.age_s, age_s(entry.note, self._now))
        if witness or entry.description.etag is not None:
            self._scan.names[name] = witness or replace(entry.description, headers=None)

    def _witness(self, folder: str) -> Entry | None:
        """Return the first entry that shows a folder to have an object. Replicas that know the same choose the same."""
        inside = islice(self._accepted(self._table.overlapping(below(folder))), SCANNED_MAX)
        objects = (entry for entry in inside if entry.description.etag is not None)
        folders = islice(self._table.folders_in(below(folder)), UNUSABLE_MAX)
        return next((each for each in folders if self._freshness.accepts(each, self._now)), None) or next(objects, None)

    def _accepted(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        for entry in entries:
            if self._freshness.accepts(entry, self._now):
                yield entry
            elif self._unusable >= UNUSABLE_MAX:
                return
            else:
                self._unusable += 1

    def _is_done(self) -> bool:
        is_full = len(self._scan.names) > self._query.limit + SPARE_NAMES
        return is_full or self._unusable >= UNUSABLE_MAX or len(self._used) >= SCANNED_MAX
