"""Sends every kind of query to an idle node's store, in short pages, and compares the results with its rows.

A normal run uses most queries with only a few of their arguments, and a wrong response from one replica is mostly
outvoted. This audit queries the states that the run has left: versions, delete markers, tombstones, floors, and records
of the origin.
"""

import random
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from itertools import product
from typing import Any, Final, NamedTuple, TypeVar

from msgspec.structs import replace

from impl.base.errors import AmberioError
from impl.base.model import NOTHING_AFTER, Ballot, Head, Register, Rows, Unshipped, present
from impl.base.summary import summary_of
from impl.protocol.order import position
from impl.storage.digests import path_hash
from impl.storage.listing import unpacked
from impl.storage.store import Store
from tracegen.amberio.cluster.sim.inside import StoredRow
from tracegen.amberio.cluster.sim.node import SimNode

PAGES: Final = 4
"""The approximate number of pages in each result."""
ABSENT: Final = "a path/that nobody wrote"

Item = TypeVar("Item")
ByPath = list[tuple[str, Item]]
Page = Callable[[Any], Awaitable[tuple[Sequence[Item], Any]]]
"""A function that takes a position, and returns the items after it and the next position, or None at the end."""
Comparison = tuple[str, object, object]
"""A tuple of a query's description, the store's response, and the response that the rows call for."""


class ScanKind(NamedTuple):
    """The options with which the audit scans a store.

    The fields select whether the result has older versions, tombstones and heads, and whether heads are abridged to
    their summaries.
    """

    older: bool = False
    tombstones: bool = False
    heads: bool = True
    is_abridged: bool = False


SCANS: Final = (
    *(ScanKind(older, tombstones) for older, tombstones in product((False, True), repeat=2)),
    *(ScanKind(heads=False), ScanKind(heads=False, is_abridged=True), ScanKind(is_abridged=True)),
)


async def audit_queries(node: SimNode, rng: random.Random) -> list[str]:
    """Send every kind of query to a node's store, and return a message for each response that contradicts its rows.

    Nothing is checked if the node is down, or if its rows are damaged or change during the audit.
    """
    before = node.inside()
    if before is None or not before.is_whole or any(row.register is None for row in before.rows):
        return []
    queries = QueryAudit(before.store, sorted(before.rows), rng)

    async def ask_all() -> list[Comparison]:
        fresh = await queries.fresh_deletions()
        compared = [each async for each in queries.all(fresh)]
        return compared if fresh == await queries.fresh_deletions() else []

    try:
        compared = await node.run(ask_all()) or []
    except AmberioError:
        return []  # the exception of a bug is logged, and so reported
    if (after := node.inside()) is None or after.rows != before.rows:
        return []
    return [
        f"the store of {node.name} answers {query} with {found!s:.300}, and its rows say {wanted!s:.300}"
        for query, found, wanted in compared
        if found != wanted
    ]


class QueryAudit:
    """A generator of queries to a store, which yields each response together with the expected one.

    `rows` must be the store's rows, sorted by path. The methods' argument `fresh` is the result of `fresh_deletions`.
    """

    def __init__(self, store: Store, rows: Sequence[StoredRow], rng: random.Random) -> None:
        self._store = store
        self._rng = rng
        self._rows = {row.path: row.register for row in rows if row.register is not None}
        self._slots = {row.path: row.slot for row in rows}
        self._limit = rng.randint(1, 2) + len(rows) // PAGES
        self._deleted = {path: each.accepted for path, each in self._rows.items() if _is_deleted(each)}

    async def fresh_deletions(self) -> dict[str, Ballot]:
        """Return the ballot, by path, of each deletion that the store does not know to be on a write quorum."""
        return dict(await self._short_pages(self._store.queries.fresh_deletions))

    async def all(self, fresh: Mapping[str, Ballot]) -> AsyncIterator[Comparison]:
        """Run every kind of query, and yield (description, response, expected response) for each.

        Args:
            fresh: The result of `fresh_deletions`.
        """
        yield "which deletions are fresh", fresh, {path: self._deleted.get(path) for path in fresh}
        for part in (self.scans(fresh), self.lookups(), self._lacking(), self.of_disks_in_service()):
            async for compared in part:
                yield compared

    async def of_disks_in_service(self) -> AsyncIterator[Comparison]:
        """Run the queries that skip a failed disk instead of failing, and yield a comparison for each."""
        for part in (self._walks(), self._origin_queues()):
            async for compared in part:
                yield compared

    async def scans(self, fresh: Mapping[str, Ballot], ignored: Collection[str] = ()) -> AsyncIterator[Comparison]:
        """Run each kind of scan on a random prefix, in a random order, and yield the comparisons of their results.

        Args:
            fresh: The result of `fresh_deletions`.
            ignored: The paths that are left out of the comparisons.
        """
        path = self._rng.choice([*self._rows, ABSENT])
        prefix = path[: self._rng.choice((0, 0, path.find("/") + 1, len(path) - 1, len(path)))]
        rows = {path: each for path, each in self._rows.items() if path.startswith(prefix) and path not in ignored}
        for scan in self._rng.sample(SCANS, len(SCANS)):
            pages = await self._scan(prefix, scan)
            query = f"{scan} of {prefix!r}"
            yield (
                f"{query}, in its longest page",
                max(self._limit, *(len(each.registers) for each in pages)),
                self._limit,
            )
            registers = [row for page in pages for row in page.registers if row[0] not in ignored]
            shown = {path: each for path, each in rows.items() if scan.tombstones or _is_listed(each, scan.older)}
            yield query, _heads(registers, scan), _heads(list(shown.items()), scan, is_stored=True)
            if not scan.tombstones:
                deletions = [row for page in pages for row in page.deletions if row[0] not in ignored]
                yield query, deletions, [(path, fresh[path]) for path in rows if path in fresh and path not in shown]

    async def _scan(self, prefix: str, scan: ScanKind) -> list[Rows]:
        async def page(after: str | None) -> tuple[list[Rows], str | None]:
            if scan.is_abridged:
                rows = unpacked(
                    await self._store.queries.scan_objects(prefix, after, self._limit, with_heads=scan.heads)
                )
            else:
                rows = await self._store.queries.scan(
                    prefix, after, self._limit, scan.older, scan.tombstones, scan.heads
                )
            return [rows], rows.end if rows.has_more else None

        return await self._pages(page, None)

    async def lookups(self) -> AsyncIterator[Comparison]:
        """Run the lookups by path and by slot, and yield a comparison for each.

        As with scans, a response that omits a path claims that the path has no row.
        """
        store, rows, paths = self._store, self._rows, self._some_paths()
        page = await store.queries.at(paths)
        found = sorted(page.registers, key=lambda row: row[0])
        wanted = [
            (path, replace(each, head=None) if each.is_tombstone else each)
            for path, each in rows.items()
            if path in (dict(found) if page.has_more and found else paths)
        ]
        yield (
            f"what is at {paths}",
            _heads(found, ScanKind(older=True)),
            _heads(wanted, ScanKind(older=True), is_stored=True),
        )
        slots = self._some_slots()
        known = await self._pages(lambda after: store.queries.known_page(slots, after, self._limit), None)
        yield f"the paths of slots {slots}", known, [path for path in rows if self._slots[path] in slots]
        for slot in sorted(slots)[:1]:
            heads = [(path, head) for path in rows if self._slots[path] == slot and (head := present(rows[path].head))]
            groups = sorted(Counter(path_hash(path)[:1] for path, _ in heads).items())
            slotlets = await store.queries.slotlets(slot, 1)
            yield f"the groups of slot {slot}", [(each.prefix, each.objects) for each in slotlets], groups
            digits = [digit for digit, _ in groups[::2]]
            in_groups = [(path, replace(head, body=None)) for path, head in heads if path_hash(path)[:1] in digits]
            yield f"the heads of some groups of slot {slot}", await store.queries.heads(slot, digits), in_groups

    def _some_paths(self) -> list[str]:
        return [ABSENT, *self._rng.sample(sorted(self._rows), min(len(self._rows), 2 * self._limit))]

    def _some_slots(self) -> set[int]:
        return {slot for slot in sorted(set(self._slots.values())) if self._rng.random() < 0.7}

    async def _lacking(self) -> AsyncIterator[Comparison]:
        store, rows, paths = self._store, self._rows, self._some_paths()
        for more in (0, 1):
            ballots = [(path, rows.get(path, Register()).accepted) for path in paths]
            asked = [(path, Ballot(ballot.round + more, ballot.node)) for path, ballot in ballots]
            lacking = sorted(path for path, ballot in asked if self._deleted.get(path) != ballot)
            yield f"which of the deletions {asked} it lacks", sorted(await store.queries.lacking(asked)), lacking

    async def _walks(self) -> AsyncIterator[Comparison]:
        store, rows, limit = self._store, self._rows, self._limit
        slots = self._some_slots()
        in_slots = [path for path in rows if self._slots[path] in slots]

        async def accepted(after: str | None) -> tuple[list[tuple[str, Ballot]], str | None]:
            page = await store.queries.accepted_page(slots, after, limit)
            return page.ballots, page.next_after

        async def tombstones(after: str) -> tuple[list[str], str | None]:
            page = await store.queries.tombstones(after, limit)
            return sorted(row.path for row in page.intact), page.next_after

        async def checked(after: str) -> tuple[list[str], str | None]:
            page = await store.queries.check_page(after, limit)
            return [row.path for row in page.intact], page.next_after

        async def with_parts(after: str) -> tuple[list[str], str | None]:
            page = await store.queries.registers_with_parts(after, limit)
            return [path for path, *_ in page.registers], page.next_after

        ballots = [(path, rows[path].accepted) for path in in_slots if rows[path].accepted]
        yield f"the ballots of slots {slots}", await self._pages(accepted, None), ballots
        yield "its tombstones", await self._pages(tombstones, ""), [path for path in rows if rows[path].is_tombstone]
        yield "a scrub", sorted(set(await self._pages(checked, ""))), list(rows)
        pinning = [path for path, each in rows.items() if each.head and any(one.parts for one in each.head.versions)]
        yield "which heads name parts", await self._pages(with_parts, ""), pinning

    async def _origin_queues(self) -> AsyncIterator[Comparison]:
        store, rows = self._store, self._rows.items()

        async def unshipped(after: tuple[int, str]) -> tuple[list[Unshipped], tuple[int, str] | None]:
            page = await store.queries.unshipped(after, self._limit)
            return page, (page[-1].stamp, page[-1].path) if page else None

        waiting = [
            Unshipped(position(each), path, self._slots[path], each.head.queued_bytes)
            for path, each in rows
            if each.head and each.waits_for_origin
        ]
        waiting.sort(key=lambda each: each.stamp)
        yield "what waits for the origin", await self._pages(unshipped, NOTHING_AFTER), waiting
        unfinalized = [(path, each.archived) for path, each in rows if each.archived and not each.is_finalized]
        yield "what is not finalized", await self._short_pages(store.queries.unfinalized), unfinalized
        refused = [(path, each.quarantined) for path, each in rows if each.quarantined]
        yield "what is quarantined", await self._short_pages(store.queries.quarantined), refused

    async def _short_pages(self, ask: Callable[[str, int], Awaitable[ByPath[Item]]]) -> ByPath[Item]:
        """Return all items of a paged query that signals its end with a page that is not full."""

        async def page(after: str) -> tuple[ByPath[Item], str | None]:
            items = await ask(after, self._limit)
            return items, items[-1][0] if len(items) == self._limit else None

        return await self._pages(page, "")

    async def _pages(self, page: Page[Item], after: object) -> list[Item]:
        """Return the items of all pages of a query, but stop after as many pages as a correct result could have."""
        found: list[Item] = []
        for _ in range(len(self._rows) + 2):
            items, after = await page(after)
            found += items
            if after is None:
                break
        return found


def _is_deleted(register: Register) -> bool:
    return register.is_tombstone or bool(register.accepted and register.head and register.head.marker)


def _is_listed(register: Register, with_older: bool) -> bool:
    """Return whether a scan that leaves out tombstones includes this register."""
    return not register.is_tombstone if with_older else not _is_deleted(register)


def _heads(rows: Sequence[tuple[str, Register]], scan: ScanKind, *, is_stored: bool = False) -> list[object]:
    """Return (path, ballot, head as this kind of scan shows it) for each register that has accepted something.

    If `is_stored` is true, the rows are the stored ones and not a scan's result, so the fields that a scan omits are
    removed from their heads.
    """

    def shown(path: str, head: Head | None) -> object:
        if head is None or not scan.heads:
            return None
        if scan.is_abridged:
            return summary_of(path, head)
        return replace(head, body=None, older=head.older if scan.older else ()) if is_stored else head

    return [(path, each.accepted, shown(path, each.head)) for path, each in rows if each.accepted]
