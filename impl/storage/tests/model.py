"""A model of `impl/storage/engine.py` in plain dicts, which gives the expected result of each query."""

from collections.abc import Mapping
from itertools import product
from typing import Final

import msgspec
from hypothesis import strategies as st

from impl.base.model import (
    NO_BALLOT,
    NOTHING_AFTER,
    AcceptedPage,
    Ballot,
    Code,
    PartRef,
    Quarantine,
    Register,
    Rows,
    Unshipped,
    vacant,
)
from impl.base.summary import summary_of
from impl.config.limits import ADVANCED_DEFAULTS
from impl.storage.disk_labels import DiskEntry
from impl.storage.engine import Batch, DiskScan, DiskState, Engine, Loaded, Put, View
from impl.storage.listing import MARKER, TOMBSTONE, deletion_of, summaries, unpacked, without_body, without_older
from impl.storage.tests.rig import head

PATHS: Final = ("/u/x", "a", "a.rec", "a.rec/b", "a/", "a/../b", "a/b", "b" * 300, "é%2F\n", "\U0001f600")
BALLOTS: Final = (Ballot(1, "n1"), Ballot(2, "n2"))
PROMISES: Final = (Ballot(2, "n2"), Ballot(2**40, "n1"))
_replace = msgspec.structs.replace
_STRIPE: Final = PartRef("e" * 64, 200_000, Code(4, 0, 2, "zfec"))
_VERSIONS: Final = head(1, b"\xff\n").versions
HEADS: Final = (
    None,
    _replace(head(2, b""), origin=""),
    _replace(head(3, b"\n\x00" * 3000), updated_at_ms=5, attributes=(("é", '"'),)),
    _replace(head(4, None), parts=(PartRef("d" * 64, 100_000), _STRIPE), version=4, older=_VERSIONS),
    _replace(head(5, None, deleted=True), origin="o"),
    _replace(head(6, None, deleted=True), marker=True, version=6, older=_VERSIONS),
)
QueryResults = dict[object, object]


def slot_of(path: str) -> int:
    return PATHS.index(path) % 2


_paths, _promises = st.sampled_from(PATHS), st.sampled_from(PROMISES)
registers = st.builds(Register, _promises) | st.builds(
    Register,
    _promises,
    st.sampled_from(BALLOTS),
    st.sampled_from(HEADS),
    st.sampled_from((0, 0, 3)),
    st.booleans(),
    st.sampled_from((None, None, None, Quarantine("denied", 1))),
)


@st.composite
def batches(draw: st.DrawFn) -> Batch:
    """Draw an arbitrary transaction. Its events must then be numbered with `Model.numbered`."""
    changed = draw(st.dictionaries(_paths, st.none() | registers | registers, max_size=5))
    floors = st.builds(Register, _promises, st.just(NO_BALLOT), st.sampled_from((None, vacant(7))))
    return Batch(
        puts=[Put(path, slot_of(path), each) for path, each in changed.items() if each is not None],
        gone=[path for path, each in changed.items() if each is None],
        agreed=list(product(draw(st.sampled_from(((), (), PATHS, PATHS[:3]))), [draw(st.sampled_from(BALLOTS))])),
        events=[(0, b'{"n":%d}' % number) for number in draw(st.lists(st.integers(0, 9), max_size=2))],
        prune=draw(st.sampled_from((0, 0, 3, 2**63 - 1))),
        numbers=draw(
            st.dictionaries(st.sampled_from(("disk_generation", "mark/n2/1")), st.none() | st.integers(0, 2**62))
        ),
        floors=draw(st.dictionaries(st.integers(0, 1), floors, max_size=1)),
        disk_generations=draw(st.sampled_from((None, None, {}, {"n2": 3}))),
        behind=draw(st.sampled_from((None, None, frozenset[int](), frozenset({0, 1})))),
        disks=draw(st.sampled_from((None, None, (DiskEntry(1, "n1", 0.5, 2), DiskEntry(2, "n1", 3.0))))),
    )


def _scans() -> list[DiskScan]:
    ranges = (("", None, 99), ("", "a", 2), ("a", "a", 99), ("a/", "", 1), ("a", None, 3), ("é", "\U0001f600", 9))
    ways = ((False, True, True), (True, True, True), (False, False, True), (True, False, True), (False, False, False))
    scans = [DiskScan(*span, *way, ADVANCED_DEFAULTS.scan_bytes_max, False) for span, way in product(ranges, ways)]
    return scans + [_replace(scan, may_pack=True) for scan in scans if not (scan.with_older or scan.with_tombstones)]


SCANS: Final = _scans()
PAGES: Final = (("", 99), ("a", 2))
DELETIONS: Final = list(product(PATHS, BALLOTS))


def query_results(engine: Engine, view: View) -> QueryResults:
    """Return an engine's state and events and the results of a view's queries, for comparison with `Model`."""
    waiting = view.unshipped(NOTHING_AFTER, 99)
    found: QueryResults = {
        "state": _without_zeros(engine.state()),
        "events": engine.events(),
        "registers": view.read_all(PATHS),
        "slot": view.of_slot(1),
        "accepted": sorted(view.accepted()),
        "waiting": view.waiting(),
        "at": view.at(PATHS[::-1], ADVANCED_DEFAULTS.scan_bytes_max),
        "lacking": view.lacking(DELETIONS),
        "unshipped": waiting,
        "next unshipped": [view.unshipped((each.stamp, each.path), 1) for each in waiting],
    }
    for page in PAGES:
        rows = view.page(*page, with_bodies=True) + view.page(*page, with_bodies=False)
        found["page", page] = [(row.path, row.slot, row.register) if isinstance(row, Loaded) else row for row in rows]
        rows = view.tombstones(*page)
        found["tombstones", page] = [(row.path, row.register) if isinstance(row, Loaded) else row for row in rows]
        found["accepted", page] = view.accepted_page([0], *page)
        found["fresh", page] = view.fresh_deletions(*page)
        found["origin", page] = view.unfinalized(*page), view.quarantined(*page)
    for scan in SCANS:
        listed, last = view.scan(scan)
        found[scan] = _certain(listed, scan), last
    return found


def _without_zeros(state: DiskState) -> DiskState:
    return _replace(state, numbers={key: value for key, value in state.numbers.items() if value})


def _certain(rows: Rows, scan: DiskScan) -> object:
    """Reduce the result of a scan to the fields that every engine must return alike."""
    if scan.with_tombstones:
        return rows
    shown: list[object] = [
        summary_of(path, at.head) if scan.may_pack and at.head else at.head for path, at in rows.registers
    ]
    if rows.packed is not None:
        shown, rows = list(summaries(rows.packed)), unpacked(rows)
    kept = [(path, Register(accepted=at.accepted)) for path, at in rows.registers]
    return _replace(rows, registers=kept), shown if scan.with_heads else None


class Model(msgspec.Struct, frozen=True):
    """The expected contents of an engine. `events` has one group of (number, event) pairs for each batch."""

    puts: Mapping[str, Put] = {}
    agreed: frozenset[str] = frozenset()
    events: tuple[tuple[tuple[int, bytes], ...], ...] = ()
    state: DiskState = DiskState()

    @property
    def last_event(self) -> int:
        return self.events[-1][-1][0] if self.events else 0

    def numbered(self, batch: Batch) -> Batch:
        """Return the batch with its events renumbered to follow the stored events."""
        return _replace(batch, events=list(enumerate((event for _, event in batch.events), self.last_event + 1)))

    def after(self, batch: Batch) -> "Model":
        puts = {path: put for path, put in self.puts.items() if path not in batch.gone}
        puts |= {put.path: put for put in batch.puts}
        deleted = _deletions(puts)
        kept = {path for path in self.agreed if deleted.get(path) == _deletions(self.puts)[path]}
        agreed = {path for path, ballot in batch.agreed if path in deleted and deleted[path][0] == ballot}
        events = [group for group in self.events if group[-1][0] > batch.prune] + [tuple(batch.events)]
        return Model(puts, frozenset(kept | agreed), tuple(filter(None, events)), self.state.after(batch))

    def query_results(self) -> QueryResults:
        whole = {path: self.puts[path].register for path in sorted(self.puts, key=str.encode)}
        rows = {path: _replace(each, head=each.head and without_body(each.head)) for path, each in whole.items()}
        deleted = _deletions(self.puts)
        fresh = [(path, rows[path].accepted) for path in rows if path in deleted.keys() - self.agreed]
        waiting = [
            Unshipped(each.head.updated_at_ms, path, slot_of(path), each.head.size_bytes)
            for path, each in rows.items()
            if each.head and each.waits_for_origin
        ]
        waiting.sort(key=lambda each: each.stamp)
        refused = [(path, each.quarantined) for path, each in rows.items() if each.quarantined]
        unfinalized = [(path, each.archived) for path, each in rows.items() if each.archived and not each.is_finalized]
        accepted = {path: each.accepted for path, each in rows.items() if each.accepted}
        at = {
            path: Register(each.accepted, each.accepted) if each.is_tombstone else each for path, each in rows.items()
        }
        found: QueryResults = {
            "state": _without_zeros(self.state),
            "events": [event for group in self.events for event in group],
            "registers": whole,
            "slot": [row for row in rows.items() if slot_of(row[0]) == 1],
            "accepted": sorted((slot_of(path), f"{by.round} {by.node} {path}") for path, by in accepted.items()),
            "waiting": (len(waiting), sum(each.size_bytes for each in waiting), len(refused)),
            "at": Rows([(path, at[path]) for path in PATHS[::-1] if path in at], False),
            "lacking": [path for path, ballot in DELETIONS if path not in deleted or deleted[path][0] != ballot],
            "unshipped": waiting,
            "next unshipped": [waiting[place + 1 : place + 2] for place in range(len(waiting))],
        }
        for page in PAGES:
            after, limit = page
            paths = [path for path in rows if path > after][:limit]
            found["page", page] = [(path, slot_of(path), of[path]) for of in (whole, rows) for path in paths]
            ballots = [(path, accepted[path]) for path in paths if path in accepted and slot_of(path) == 0]
            found["tombstones", page] = [row for row in rows.items() if row[1].is_tombstone and row[0] > after][:limit]
            found["accepted", page] = AcceptedPage(ballots, paths[-1] if len(paths) == limit else None)
            found["fresh", page] = [row for row in fresh if row[0] > after][:limit]
            found["origin", page] = tuple(
                [row for row in of if row[0] > after][:limit] for of in (unfinalized, refused)
            )
        for scan in SCANS:
            found[scan] = _certain(_scan(rows, fresh, scan), scan), self.last_event
        return found


def _deletions(puts: Mapping[str, Put]) -> dict[str, tuple[Ballot, int]]:
    return {path: (put.register.accepted, kind) for path, put in puts.items() if (kind := deletion_of(put.register))}


def _scan(rows: Mapping[str, Register], fresh: list[tuple[str, Ballot]], scan: DiskScan) -> Rows:
    shown = {0, TOMBSTONE, MARKER} if scan.with_tombstones else {0, MARKER} if scan.with_older else {0}
    within = [path for path in rows if path.startswith(scan.prefix) and (scan.after is None or path > scan.after)]
    paths = [path for path in within if deletion_of(rows[path]) in shown]
    # objects and markers are read apart, and neither knows that it has ended if it fills a page
    markers = 0 if scan.with_tombstones else sum(deletion_of(rows[path]) == MARKER for path in paths)
    has_more = len(paths) > scan.limit or scan.limit in (markers, len(paths) - markers)
    paths = paths[: scan.limit]
    hidden = {path for path in within if deletion_of(rows[path]) not in shown and not (has_more and path > paths[-1])}
    listed = [(path, rows[path] if scan.with_older else without_older(rows[path])) for path in paths]
    return Rows(listed, has_more, [row for row in fresh if row[0] in hidden])
