"""This node's replica of the index. Spec: Read, Note, Publish and Store of Cache.tla.

Each action runs as a whole on the cache's thread, so no reader sees a change before it is durable. Only the entries of
recently read keys are also kept on the event loop, which forgets them before it queues a change.
"""

from bisect import insort
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property, partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from impl.base.environment import Clock, Random
from impl.base.errors import NotReady
from impl.config.limits import AdvancedSettings
from impl.origin.cache.calls.common import Found
from impl.origin.cache.calls.index import AbandonWrite, Publish, Published, ReadEntry, ReadPage, Suspect, TakeNote
from impl.origin.cache.calls.operations import Drop
from impl.origin.cache.disk.file import CacheFile, Name
from impl.origin.cache.disk.store import CacheStore
from impl.origin.cache.index.generations import Generations
from impl.origin.cache.index.table import IndexTable, Scanner
from impl.origin.cache.index.trace import UNKNOWN, IndexTrace, Part, states, time_ms
from impl.protocol.cache import Entry, Fact, Note, Observation, Scan, cut
from impl.protocol.key_ranges import KeyRange, below, first_overlap, is_covered, is_within, next_key, only, union

ENTRY_MEMORY_BYTES: Final = 4096
"""The memory that a decoded entry is assumed to take, with its key and headers."""
LACKING_MAX: Final = 1000
WRITE_S: Final = 30.0
"""The time after which a replica no longer expects the response to a write, whose coordinator may have crashed."""


class _Update(NamedTuple):
    """An observation that has got its generation. `store` writes it, and returns `Published.lacking`."""

    ranges: list[KeyRange]
    is_overtaken: bool
    store: Callable[[CacheFile], list[KeyRange]]


class IndexReplica:
    """The handler of the calls that `Index` sends to this node. Methods raise NotReady once the node is stopping."""

    def __init__(
        self, store: CacheStore, trace: IndexTrace, clock: Clock, random: Random, advanced: AdvancedSettings
    ) -> None:
        self._clock = clock
        self._random = random
        self._store = store
        self._trace = trace
        self._generations = Generations(advanced.cache_generations_max)
        self._step_keys = advanced.job_page_rows
        self._recent_max = 1 + advanced.cache_memory_bytes // ENTRY_MEMORY_BYTES
        self._recent = OrderedDict[tuple[str, str], Entry | object]()
        """The entries of recently read keys, and a placeholder for each key that is being read from the file."""
        self._writes = OrderedDict[tuple[str, str], float]()
        """The origin and key of each write in progress, with the time of its note. Only the cache's thread uses it."""

    async def read(self, call: ReadEntry) -> Found | None:
        """Return the description and age of a key, or None if there is no entry that the reader accepts."""
        name = origin_id, key = call.key.origin_id, call.key.key

        def load(file: CacheFile) -> tuple[Entry | None, Found | None]:
            stored = IndexTable(file, origin_id).get(key)
            return stored, self._report(call, stored) if stored else None

        known = self._recent[name] = self._recent.pop(name, None) or object()
        if len(self._recent) > self._recent_max:
            self._recent.popitem(last=False)
        entry: Entry | None = None
        found: Found | None = None
        if isinstance(known, Entry):
            entry, found = known, self._report(call, known)
        else:
            entry, found = await self._store.steps.query(lambda: self._store.with_file(load, (entry, found)))
        if entry and self._recent.get(name) is known:
            self._recent[name] = entry
            self._store.count_use(Name(origin_id, entry.start.encode()))
        return found

    async def scan(self, call: ReadPage) -> Scan:
        """Return what this replica knows of a page of a list."""

        def scan(file: CacheFile) -> Scan:
            now = self.now(call.term)
            found, used = Scanner(IndexTable(file, call.origin_id), call.query, call.freshness, now).run()
            fields = {"request": call.request, "term": call.term, "at_ms": time_ms(now)}
            self._trace.emit_parts("Read", call.origin_id, states(used, UNKNOWN), **fields)
            return found

        return await self._store.steps.alone(partial(self._store.with_file, scan, Scan({}, [call.query.keys])))

    async def note(self, call: TakeNote) -> Note:
        """Return a note of this replica's state and time. The age of an entry is counted from its note."""

        def note() -> Note:
            now = self.now(call.term)
            self._trace.emit(
                "Note", call.origin_id, call.keys, request=call.request, term=call.term, at_ms=time_ms(now)
            )
            if call.is_write:
                self._end_writes(call.origin_id, keys := [each.start for each in call.keys])
                self._writes |= {(call.origin_id, key): now.monotonic_s for key in keys}
            return now

        return await self._store.steps.query(note)

    async def abandon_write(self, call: AbandonWrite) -> None:
        """Accept the responses to background requests again for the keys of a write that has failed."""
        await self._store.steps.alone(partial(self._end_writes, call.origin_id, call.keys))

    async def publish(self, call: Publish) -> Published:
        """Store an observation. Where it may be outdated, only remove what contradicts it.

        The protocol treats each key by itself. A page is therefore stored in several steps, between which the cache's
        thread serves hits.
        """
        results: list[Published] = []
        for part in call.observation.in_parts(self._step_keys):
            self._forget_recent(call.origin_id, [*part.facts, *map(below, part.folders)])
            size_bytes = ENTRY_MEMORY_BYTES * (len(part.facts) + len(part.folders))
            published = self._store.steps.change(self._publish_all, replace(call, observation=part), size_bytes)
            self._store.put({})  # This evicts down to the limit.
            results.append(await published)
        lacking = [keys for each in results for keys in each.lacking][:LACKING_MAX]
        return Published(all(each.is_stored for each in results), lacking, any(each.is_overtaken for each in results))

    async def suspect(self, call: Suspect) -> None:
        """Mark the entries of some keys for revalidation, as well as responses that are still on their way.

        Raises NotReady if the disk has failed, and may show the unmarked entries again after a restart.
        """
        ranges = [only(key) for key in call.keys]

        def mark(file: CacheFile) -> None:
            self._generations.advance(call.origin_id, "suspicion", ranges)
            with file.changing_entries():
                IndexTable(file, call.origin_id).suspect(call.keys)

        self._forget_recent(call.origin_id, ranges)
        marked = self._store.steps.alone(partial(self._store.with_file, mark, None))
        self._store.put({})
        await marked
        if self._store.has_outdated_file:
            raise NotReady("the cache's file can be neither changed nor deleted; check its disk")

    async def drop(self, call: Drop) -> int:
        """Delete this node's cached items below a prefix as `CacheStore.drop` does, and return the bytes freed.

        Responses of the origin that are still on their way can no longer be installed there.
        """
        origin_id, prefix, keys = call.prefix.origin_id, call.prefix.key, below(call.prefix.key)

        def isolate(file: CacheFile) -> None:
            with file.changing_entries():
                (table := IndexTable(file, origin_id)).split(keys)
                table.forget_folders([Fact(prefix, next_key(prefix), None)])

        def overtake_and_isolate() -> None:
            self._generations.advance(origin_id, "fact", [keys])
            self._store.with_file(isolate, None)

        if not call.with_pages:
            await self._store.steps.alone(overtake_and_isolate)
        dropped_bytes = await self._store.drop(origin_id, prefix, with_pages=call.with_pages)
        self._forget_recent(origin_id, [keys])
        return dropped_bytes

    def _end_writes(self, origin_id: str, keys: Iterable[str]) -> None:
        """Forget the writes of these keys, and all writes that began more than WRITE_S ago."""
        for key in keys:
            self._writes.pop((origin_id, key), None)
        while self._writes and next(iter(self._writes.values())) < self._clock.monotonic_s() - WRITE_S:
            self._writes.popitem(last=False)

    def _forget_recent(self, origin_id: str, ranges: Sequence[KeyRange]) -> None:
        if all(keys.is_one_key for keys in ranges):
            names = [(origin_id, keys.start) for keys in ranges]
        else:
            joined = union(ranges)
            names = [name for name in self._recent if name[0] == origin_id and is_within(name[1], joined)]
        for name in names:
            self._recent.pop(name, None)

    def _report(self, call: ReadEntry, entry: Entry) -> Found | None:
        now, own = self.now(call.term), entry.within(call.key.key, next_key(call.key.key))
        if not call.freshness.accepts(own, now):
            return None
        if self._trace.is_on:
            fields = {"request": call.request, "term": call.term, "at_ms": time_ms(now)}
            self._trace.emit_parts("Read", call.key.origin_id, states([own]), **fields)
        age_s = call.freshness.age_s(own, now)
        return Found(own.description, age_s=age_s, is_only_listed=own.read is None, installer=own.installer)

    @cached_property
    def _process(self) -> str:
        """The id of this process. An incarnation would not do, because those start again on a new disk."""
        self._trace.restart()
        return self._random.token()[:16]

    def now(self, term: int) -> Note:
        """Return this replica's current state and time, from which the age of its entries follows."""
        return Note(term, self._process, self._generations.latest, self._clock.monotonic_s(), self._clock.now_ms())

    def _publish_all(self, calls: Sequence[Publish]) -> list[Published]:
        return [result for together in _in_disjoint_runs(calls) for result in self._publish(together)]

    def _publish(self, calls: Sequence[Publish]) -> list[Published]:
        """Store some observations of different keys in one transaction."""
        updates = [self._begin_update(call) for call in calls]

        def store(file: CacheFile) -> list[list[KeyRange]]:
            with file.changing_entries():
                return [update.store(file) for update in updates]

        lacking = self._store.with_file(store, [list[KeyRange]() for _ in calls])
        if is_stored := not self._store.has_outdated_file:
            for call, update in zip(calls, updates, strict=True):
                self._trace.emit("Store", call.origin_id, update.ranges, request=call.request)
        return [Published(is_stored, keys, update.is_overtaken) for keys, update in zip(lacking, updates, strict=True)]

    def _begin_update(self, call: Publish) -> _Update:
        origin_id, seen, note, process = call.origin_id, call.observation, call.note, self._process
        if note and note.process != process:
            note = None
        changed = self._changed_since(note, call) if note else [below("")]
        suspected = self._generations.since(note, origin_id, "suspicion") if note else []
        may_be_write = not call.is_background and seen.source != "index"
        self._end_writes(origin_id, (key.start for key in seen.facts if key.is_one_key) if may_be_write else ())
        if call.is_background:
            changed = union((*changed, *(only(key) for origin, key in self._writes if origin == origin_id)))
        pieces = list(cut(seen.facts, changed))
        is_overtaken = not all(installs for _, installs in pieces)
        if call.is_background:
            pieces = [(fact, installs) for fact, installs in pieces if installs]
            seen = replace(seen, facts=[fact for fact, _ in pieces], folders=[])
        ranges = union(seen.facts)
        self._generations.advance(origin_id, "fact", ranges)
        self._generations.advance(origin_id, "folder", map(below, seen.folders))
        parts: list[Part] = [(fact, {"installs": installs}) for fact, installs in pieces]
        self._trace.emit_parts("Publish", origin_id, parts, request=call.request)

        def store(file: CacheFile) -> list[KeyRange]:
            table = IndexTable(file, origin_id)
            if seen.source == "index":
                _write_back(table, seen)
                return []
            spared = self._spare(table, call.request, origin_id, seen.facts) if seen.may_hide else []
            lacking, stored = list(spared), _without(pieces, spared)
            if note:
                table.install([fact for fact, installs in stored if installs], note, seen.source, call.installer)
            for fact in (fact for fact, installs in stored if not installs):
                lacking += map(only, table.reconcile(fact, seen.source))
            if seen.is_exclusive:
                table.forget_covered_folders(seen.facts)
            elif seen.source != "denial":
                table.forget_folders(seen.facts)
            for folder in map(below, seen.folders):
                # Any absence may hide the object for which the origin has listed the folder.
                if not seen.is_exclusive and table.has_only_absences(folder):
                    table.discard(folder)
                    lacking.append(folder)
                if note and not first_overlap(folder, changed):
                    table.add_folder(folder.start, note, call.installer)
            covered = union((*ranges, *map(below, seen.folders)))
            table.suspect([each.start for each in suspected if is_within(each.start, covered)])
            return lacking[:LACKING_MAX]

        return _Update(ranges, is_overtaken, store)

    def _spare(self, table: IndexTable, request: str, origin_id: str, facts: Sequence[Fact]) -> list[KeyRange]:
        """Mark the objects that a list may have hidden as suspect, and return their keys (spec: Spare)."""
        table.suspect(omitted := table.omitted_from(facts))
        self._trace.emit("Spare", origin_id, spared := list(map(only, omitted)), request=request)
        return spared

    def _changed_since(self, note: Note, call: Publish) -> list[KeyRange]:
        """Return the ranges in which another response may be newer than the call's observation, in order.

        A folder that has been listed meanwhile counts only if the observation shows all of it to be empty.
        """
        folders, facts = self._generations.since(note, call.origin_id, "folder"), call.observation.facts
        denied = (each for each in folders if is_covered(each, facts))
        return union((*self._generations.since(note, call.origin_id, "fact"), *denied))


def _write_back(table: IndexTable, answer: Observation) -> None:
    """Remove what contradicts a reader's answer. A replica that already has the answer writes nothing."""
    news = [fact for fact in answer.facts if not table.confirms(fact, answer.source)]
    for fact in news:
        table.reconcile(fact, answer.source)
    table.forget_folders(news)
    for folder in map(below, answer.folders):
        if table.has_only_absences(folder) and not any(table.folders_in(folder)):
            table.discard(folder)


def _without(pieces: Sequence[tuple[Fact, bool]], spared: Sequence[KeyRange]) -> Sequence[tuple[Fact, bool]]:
    """Return the result of `cut` without some single keys."""
    if not spared:
        return pieces
    installing = union(fact for fact, installs in pieces if installs)
    parts = (fact for fact, _ in cut((fact for fact, _ in pieces), spared) if not is_within(fact.start, spared))
    return [(fact, is_within(fact.start, installing)) for fact in parts]


def _in_disjoint_runs(calls: Sequence[Publish]) -> Iterator[list[Publish]]:
    """Yield consecutive calls that have no key in common. In the spec, a key is stored before its next Publish."""
    run, taken = list[Publish](), list[KeyRange]()
    for call in calls:
        ranges = union((*call.observation.facts, *map(below, call.observation.folders)))
        if any(first_overlap(keys, taken) for keys in ranges):
            yield run
            run, taken = [], []
        run.append(call)
        for keys in ranges:
            insort(taken, keys, key=lambda each: each.start)
    yield run
