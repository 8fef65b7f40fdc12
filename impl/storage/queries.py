"""Queries over many registers, merged from the disks of a node; and the index that callers maintain.

A query runs in each disk's reader thread. It sees the last commit; those for lists return once reads see it, too. Paths
are in byte order. Where omitting a path would be wrong, as in a list, a query fails with any one disk; those for
background tasks skip disks that are out of service.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Sequence
from functools import partial, wraps
from itertools import chain
from operator import attrgetter, itemgetter
from typing import Any, Concatenate, Final, ParamSpec, TypeVar

import msgspec

from impl.base.errors import AmberioError
from impl.base.model import AcceptedPage, Ballot, Head, Quarantine, Register, Rows, Unshipped, present
from impl.storage.digests import Slotlet, path_hash, slotlets_of
from impl.storage.disks import DataDisk, DiskSet, StoreOptions
from impl.storage.engine import Batch, CorruptRow, CorruptRows, DiskScan, Loaded, View
from impl.storage.listing import merged, unpacked
from impl.storage.registers import Registers

K = TypeVar("K")
P = ParamSpec("P")
T = TypeVar("T")
_PATH: Final = itemgetter(0)


class RowPage(msgspec.Struct, frozen=True):
    """A page of verified rows. `next_after` is the path to continue after, None at the end."""

    intact: list[Loaded]
    corrupt: list[CorruptRow]
    next_after: str | None

    @property
    def rows(self) -> int:
        return len(self.intact) + len(self.corrupt)

    @property
    def size_bytes(self) -> int:
        return sum(row.size_bytes for row in self.intact)


class PartsPage(msgspec.Struct, frozen=True):
    """A page of registers that name parts, each with path and slot, without body. Corrupt rows may name parts, too."""

    registers: list[tuple[str, int, Register]]
    corrupt: list[CorruptRow]
    next_after: str | None


def _of_one_table(
    query: Callable[Concatenate["Queries", P], Awaitable[T]],
) -> Callable[Concatenate["Queries", P], Coroutine[Any, Any, T]]:
    """Repeat a query during which slots have moved: two disks may both have shown them, or neither."""

    async def repeated(queries: "Queries", /, *arguments: P.args, **named: P.kwargs) -> T:
        while True:
            changes = queries._disks.changes
            try:
                result = await query(queries, *arguments, **named)
            except AmberioError:
                if changes == queries._disks.changes:
                    raise
            else:
                if changes == queries._disks.changes:
                    return result

    return wraps(query)(repeated)


class Queries:
    """The queries of one node. Corrupt rows that they find are rewritten or recovered."""

    def __init__(self, disks: DiskSet, registers: Registers, options: StoreOptions) -> None:
        self._advanced = options.advanced
        self._registers = registers
        self._disks = disks
        self._options = options

    # -- for lists

    @property
    def behind(self) -> frozenset[int]:
        """The slots that have not caught up after a lost disk. While there are any, results are incomplete."""
        return self._disks.behind

    async def scan(
        self,
        prefix: str,
        after: str | None,
        limit: int,
        with_older: bool = False,
        with_tombstones: bool = True,
        with_heads: bool = True,
    ) -> Rows:
        """Registers without bodies, of paths that start with `prefix` and follow `after`.

        Without `with_tombstones`, only the ballots of those deletions are included that may not be on a write quorum.
        Registers may then lack all but the accepted ballot and head; without `with_heads`, the head, too.
        """
        return await self._scan(
            DiskScan(
                prefix, after, limit, with_older, with_tombstones, with_heads, *self._bounds(), advanced=self._advanced
            )
        )

    async def scan_objects(
        self, prefix: str, after: str | None, limit: int, *, with_heads: bool, with_ballots: bool = True
    ) -> Rows:
        """A `scan` without older versions and tombstones, whose rows may be packed, and whose heads abridged."""
        return await self._scan(
            DiskScan(
                prefix,
                after,
                limit,
                False,
                False,
                with_heads,
                *self._bounds(),
                may_pack=True,
                with_ballots=with_ballots,
                advanced=self._advanced,
            )
        )

    @_of_one_table
    async def at(self, paths: Sequence[str]) -> Rows:
        """The registers of those paths that have one, without bodies; for tombstones only the ballots."""
        pages = await self._by_path(paths, str, lambda own, view: view.at(own, self._advanced.scan_bytes_max))
        rows = Rows([row for page in pages for row in page.registers], any(page.has_more for page in pages))
        await self._await_published(rows)
        return rows

    @_of_one_table
    async def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        """The next tombstones and delete markers that are not known to be on a write quorum, with their ballots."""
        return sorted(await self._rows(lambda view: view.fresh_deletions(after, limit)), key=_PATH)[:limit]

    @_of_one_table
    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        """The paths of those deletions that are not accepted here at these ballots."""
        lacking = list(chain(*await self._by_path(deletions, _PATH, lambda own, view: view.lacking(own))))
        paths = set(lacking)
        await self._await_published(Rows([], False, deletions=[each for each in deletions if each[0] not in paths]))
        return lacking

    async def agree_on_deletions(self, agreed: Sequence[tuple[str, Ballot]]) -> None:
        """Record that these are on a write quorum, so that `scan` skips them until the path accepts something new."""
        by_disk = self._disks.split(agreed, _PATH)

        async def record(disk: DataDisk) -> None:
            await disk.commit(lambda _: Batch(agreed=by_disk[disk]))

        await self._disks.gather(record(disk) for disk in by_disk if disk in self._disks.serving)

    # -- for comparing and copying replicas

    @_of_one_table
    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        """The ballots accepted in these slots, among the next `limit` registers of each disk."""
        wanted = {self._disks.by_slot[slot] for slot in slots}
        disks = [disk for disk in self._disks.all if disk in wanted]
        pages = await self._each(disks, lambda view: view.accepted_page(slots, after, limit))
        return AcceptedPage(*_merge_pages([(page.ballots, page.next_after) for page in pages], _PATH))

    @_of_one_table
    async def known_page(self, slots: Collection[int], after: str | None, limit: int) -> tuple[list[str], str | None]:
        """The paths in these slots that have a row, among the next `limit` of each disk; and where to continue."""
        wanted = frozenset(slots)

        def read(view: View) -> tuple[list[str], str | None]:
            page = _row_page(view.page(after or "", limit, with_bodies=False), limit)
            if page.corrupt:  # the caller would take an omitted path for one that never existed
                raise CorruptRows(page.corrupt)
            return [row.path for row in page.intact if row.slot in wanted], page.next_after

        return _merge_pages(await self._each(self._disks.all, read), str)

    @_of_one_table
    async def slotlets(self, slot: int, prefix_len: int) -> list[Slotlet]:
        """Digests of a slot's heads, grouped by the first `prefix_len` hex digits of xxh3_64 of the path; in order."""
        return await self._disks.by_slot[slot].query(lambda view: slotlets_of(view.of_slot(slot), prefix_len))

    @_of_one_table
    async def heads(self, slot: int, prefixes: Sequence[str]) -> list[tuple[str, Head]]:
        """The heads of a slot whose path's hash begins with one of `prefixes`."""
        wanted = tuple(prefixes)
        return await self._disks.by_slot[slot].query(
            lambda view: [
                (path, head)
                for path, register in view.of_slot(slot)
                if (head := present(register.head)) is not None and path_hash(path).startswith(wanted)
            ]
        )

    # -- for the origin: the registers themselves are its queue

    @_of_one_table
    async def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        """The next registers that wait to be shipped, oldest write first; `after` is a time and a path."""
        rows = await self._rows(lambda view: view.unshipped(after, limit))
        return sorted(rows, key=attrgetter("since_ms", "path"))[:limit]

    @_of_one_table
    async def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        """The next paths whose shipped generation is not finalized, each with that generation."""
        return sorted(await self._rows(lambda view: view.unfinalized(after, limit)))[:limit]

    @_of_one_table
    async def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        """The next paths whose heads the origin refuses, each with the reason."""
        return sorted(await self._rows(lambda view: view.quarantined(after, limit)), key=_PATH)[:limit]

    # -- for garbage collection and scrubbing

    async def registers_with_parts(self, after: str, limit: int) -> PartsPage:
        """The registers whose head names parts, among the next `limit` of each disk."""
        page = await self._walk(lambda view: _row_page(view.page(after, limit, with_bodies=False), limit))
        found = [(row.path, row.slot, row.register) for row in page.intact if _names_parts(row.register.head)]
        return PartsPage(found, page.corrupt, page.next_after)

    async def footprint_page(self, after: str, limit: int) -> RowPage:
        """The next rows, at most `limit` of each disk. Only imported heads have their bodies (footprint.py)."""

        def read(view: View) -> RowPage:
            page = _row_page(view.page(after, limit, with_bodies=False), limit)
            whole = view.read_all(
                [row.path for row in page.intact if row.register.head and row.register.head.is_imported]
            )
            rows = [msgspec.structs.replace(row, register=whole.get(row.path, row.register)) for row in page.intact]
            return RowPage(rows, page.corrupt, page.next_after)

        return await self._walk(read)

    async def tombstones(self, after: str, limit: int) -> RowPage:
        """The next tombstones, at most `limit` of each disk."""
        return await self._walk(lambda view: _row_page(view.tombstones(after, limit), limit))

    async def check_page(self, after: str, limit: int) -> RowPage:
        """Verify the next rows with their bodies, at most `limit` of each disk."""
        return await self._walk(lambda view: check_page(view, after, limit))

    async def check_file(self, first: int, count: int) -> int:
        """Verify `count` pages of each database, and repair it if necessary; returns the most pages read from one."""
        return max(await self._disks.gather(_check_file(disk, first, count) for disk in self._disks.serving))

    def _bounds(self) -> tuple[int, bool]:
        """`DiskScan.bytes_max` and `DiskScan.may_skip` for each disk; together their pages are one response."""
        return self._advanced.scan_bytes_max // len(self._disks.all), self._options.is_only_copy()

    @_of_one_table
    async def _scan(self, scan: DiskScan) -> Rows:
        async def of_disk(disk: DataDisk) -> Rows:
            rows, last = await disk.query(lambda view: view.scan(scan))
            await self._registers.await_published(disk, scan.prefix, rows)
            return rows if scan.may_skip else msgspec.structs.replace(rows, as_of=((disk.number, last),))

        pages = await self._disks.gather(map(of_disk, self._disks.all))
        return pages[0] if len(pages) == 1 else merged([unpacked(page) for page in pages], scan.limit)

    async def _await_published(self, rows: Rows) -> None:
        """A list counts these rows towards a quorum, so a later read must see them."""
        for disk in self._disks.all:
            await self._registers.await_published(disk, "", rows)

    @_of_one_table
    async def _walk(self, read: Callable[[View], RowPage]) -> RowPage:
        async def of_disk(disk: DataDisk) -> RowPage:
            page = await disk.query(read)
            disk.report_corrupt(page.corrupt)
            return page

        pages = await self._disks.gather(map(of_disk, self._disks.serving))
        intact, end = _merge_pages([(page.intact, page.next_after) for page in pages], attrgetter("path"))
        return RowPage(intact, [row for page in pages for row in page.corrupt], end)

    async def _each(self, disks: Iterable[DataDisk], query: Callable[[View], T]) -> list[T]:
        return await self._disks.gather(disk.query(query) for disk in disks)

    async def _rows(self, query: Callable[[View], list[T]]) -> list[T]:
        return list(chain(*await self._each(self._disks.serving, query)))

    async def _by_path(
        self, items: Sequence[K], path_of: Callable[[K], str], query: Callable[[list[K], View], T]
    ) -> list[T]:
        by_disk = self._disks.split(items, path_of)
        return await self._disks.gather(disk.query(partial(query, own)) for disk, own in by_disk.items())


def check_page(view: View, after: str, limit: int) -> RowPage:
    """Verify the checksums of the next `limit` rows of one disk. Blocks."""
    return _row_page(view.page(after, limit, with_bodies=True), limit)


def _row_page(rows: Sequence[Loaded | CorruptRow], limit: int) -> RowPage:
    loaded = [row for row in rows if isinstance(row, Loaded)]
    corrupt = [row for row in rows if isinstance(row, CorruptRow)]
    return RowPage(loaded, corrupt, rows[-1].path if len(rows) == limit else None)


def _merge_pages(
    pages: Sequence[tuple[Sequence[T], str | None]], path_of: Callable[[T], str]
) -> tuple[list[T], str | None]:
    """Merge pages, each with the path to continue after. The result ends where the first incomplete page ends."""
    end = min((after for _, after in pages if after is not None), default=None)
    return sorted((row for rows, _ in pages for row in rows if end is None or path_of(row) <= end), key=path_of), end


def _names_parts(head: Head | None) -> bool:
    return head is not None and (bool(head.parts) or any(version.parts for version in head.older))


async def _check_file(disk: DataDisk, first: int, count: int) -> int:
    check = partial(disk.engine.check_file, first, count)
    read, is_intact = await disk.query(lambda _: check())
    if not is_intact:  # or it was just being written: check again between commits
        read, is_intact = await disk.run(lambda: disk.in_writer(check))
    if not read and disk.engine.needs_structure_check:  # once, at the end of a pass
        is_intact = await _check_structure(disk)
    if not is_intact:
        await disk.run(lambda: asyncio.shield(disk.repaired()))
    return read


async def _check_structure(disk: DataDisk) -> bool:
    cancelled = threading.Event()
    check = partial(disk.engine.check_structure, cancelled.is_set)
    try:
        if disk.engine.has_snapshots:  # it may take minutes, for which neither reads nor commits must wait
            return await disk.run(lambda: asyncio.get_running_loop().run_in_executor(None, check))
        return await disk.run(lambda: disk.in_writer(check))
    finally:
        cancelled.set()
