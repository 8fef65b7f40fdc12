"""Queries over many registers, merged from all disks of a node, and the marking of agreed deletions.

A query runs in each disk's reader thread and sees the last commit. Queries for listings return only once single-path
reads see that commit too. Paths are in byte order. A query that must not omit a path, such as a listing, fails if any
disk that it needs is out of service. Queries for background tasks skip such disks.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Sequence
from functools import partial, wraps
from itertools import chain
from operator import attrgetter, itemgetter
from typing import Any, Concatenate, Final, ParamSpec, TypeVar

import msgspec

from impl.base.errors import AmberioError, NotReady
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
    """A page of rows, split into intact and corrupt rows. `next_after` is the path to resume after, None at the end."""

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
    """A page of the registers whose heads refer to parts.

    Attributes:
        registers: Tuples of a path, its slot and its register without the inline body.
        corrupt: The corrupt rows that were found, which may also refer to parts.
        next_after: The path after which the next page starts, or None on the last page.
    """

    registers: list[tuple[str, int, Register]]
    corrupt: list[CorruptRow]
    next_after: str | None


def _of_one_table(
    query: Callable[Concatenate["Queries", P], Awaitable[T]],
) -> Callable[Concatenate["Queries", P], Coroutine[Any, Any, T]]:
    """Decorate a query so that it is repeated if slots moved between disks while it ran.

    Otherwise the rows of a moved slot could be returned by both disks, or by neither. If a disk was replaced by an
    empty one meanwhile, the query raises NotReady, because its caller could not know that rows are missing.
    """

    async def repeated(queries: "Queries", /, *arguments: P.args, **named: P.kwargs) -> T:
        behind = queries.behind
        while queries.behind <= behind:
            changes = queries._disks.changes
            try:
                result = await query(queries, *arguments, **named)
            except AmberioError:
                if changes == queries._disks.changes:
                    raise
            else:
                if changes == queries._disks.changes:
                    return result
        raise NotReady("a disk of this node was replaced during the query, and has not caught up")

    return wraps(query)(repeated)


class Queries:
    """The queries over many registers of one node, with the results of its disks merged.

    An `after` argument is the exclusive start of a page. Corrupt rows that a query finds are rewritten from memory or
    recovered from other replicas.
    """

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
        """Return up to `limit` registers whose paths start with `prefix`, in path order and without bodies.

        Args:
            after: The path after which the page starts, or None for the first page.
            with_older: Whether heads include their older versions.
            with_tombstones: If false, deletions appear only as ballots in `Rows.deletions`, and only while they are not
                known to be on a write quorum. Registers may then lack all but the accepted ballot and the head. Delete
                markers still count as objects if `with_older` is true.
            with_heads: If this and `with_tombstones` are false, registers may also lack their heads.

        Raises:
            DiskFailed: A disk is out of service.
            NotReady: A row in the range is corrupt, and is being recovered.
        """
        return await self._scan(
            DiskScan(
                prefix, after, limit, with_older, with_tombstones, with_heads, *self._bounds(), advanced=self._advanced
            )
        )

    async def scan_available(self, prefix: str, after: str | None, limit: int) -> tuple[Rows, bool]:
        """Return a page as `scan` does, but from the disks in service only, and whether the page is complete.

        The page may lack registers if a disk is out of service, or has been replaced and has not caught up. It must
        therefore not count towards a quorum.
        """
        scan = DiskScan(prefix, after, limit, False, True, True, *self._bounds(), advanced=self._advanced)
        was_whole = self._is_whole
        return await self._scan(scan, skips_failed=True), was_whole and self._is_whole

    async def scan_objects(
        self, prefix: str, after: str | None, limit: int, *, with_heads: bool, with_ballots: bool = True
    ) -> Rows:
        """Return a page of current objects for a listing, as `scan` does without older versions and tombstones.

        The page may be undecoded (`Rows.packed`), and its heads may be abridged. If `with_ballots` is false, a packed
        page with heads may leave `Packed.ballots` empty.
        """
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
        """Return the registers of those paths that have a row, without bodies. A tombstone has only its ballot.

        The result has `has_more` set if the size limit of a response cut it short.
        """
        pages = await self._by_path(paths, str, lambda own, view: view.at(own, self._advanced.scan_bytes_max))
        rows = Rows([row for page in pages for row in page.registers], any(page.has_more for page in pages))
        await self._await_published(rows)
        return rows

    @_of_one_table
    async def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        """Return the paths and ballots of the next `limit` deletions that are not known to be on a write quorum.

        Both tombstones and delete markers count as deletions.
        """
        return sorted(await self._rows(lambda view: view.fresh_deletions(after, limit)), key=_PATH)[:limit]

    @_of_one_table
    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        """Return the paths in `deletions` for which this node has no deletion accepted at the given ballot."""
        lacking = list(chain(*await self._by_path(deletions, _PATH, lambda own, view: view.lacking(own))))
        paths = set(lacking)
        await self._await_published(Rows([], False, deletions=[each for each in deletions if each[0] not in paths]))
        return lacking

    async def agree_on_deletions(self, agreed: Sequence[tuple[str, Ballot]]) -> None:
        """Durably record that deletions, each given as a path and its accepted ballot, are on a write quorum.

        Scans without tombstones then skip each path until it accepts another ballot.
        """
        by_disk = self._disks.split(agreed, _PATH)

        async def record(disk: DataDisk) -> None:
            await disk.commit(lambda _: Batch(agreed=by_disk[disk]))

        await self._disks.gather(record(disk) for disk in by_disk if disk in self._disks.serving)

    # -- for comparing and copying replicas

    @_of_one_table
    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        """Return a page of the paths in `slots` with their accepted ballots, examining `limit` rows of each disk.

        A page may be empty without being the last. Continue until `next_after` is None.
        """
        wanted = {self._disks.by_slot[slot] for slot in slots}
        disks = [disk for disk in self._disks.all if disk in wanted]
        pages = await self._each(disks, lambda view: view.accepted_page(slots, after, limit))
        return AcceptedPage(*_merge_pages([(page.ballots, page.next_after) for page in pages], _PATH))

    @_of_one_table
    async def known_page(self, slots: Collection[int], after: str | None, limit: int) -> tuple[list[str], str | None]:
        """Return a page of the paths in `slots` that have a row, examining `limit` rows of each disk.

        Returns:
            The sorted paths, and the `after` argument for the next page, which is None on the last page.

        Raises:
            NotReady: A row is corrupt, and is being recovered.
        """
        wanted = frozenset(slots)

        def read(view: View) -> tuple[list[str], str | None]:
            page = _row_page(view.page(after or "", limit, with_bodies=False), limit)
            if page.corrupt:  # the caller would take an omitted path for one that never existed
                raise CorruptRows(page.corrupt)
            return [row.path for row in page.intact if row.slot in wanted], page.next_after

        return _merge_pages(await self._each(self._disks.all, read), str)

    @_of_one_table
    async def slotlets(self, slot: int, prefix_len: int) -> list[Slotlet]:
        """Return digests of a slot's heads, grouped and sorted by the first `prefix_len` hex digits of `path_hash`."""
        return await self._disks.by_slot[slot].query(lambda view: slotlets_of(view.of_slot(slot), prefix_len))

    @_of_one_table
    async def heads(self, slot: int, prefixes: Sequence[str]) -> list[tuple[str, Head]]:
        """Return the paths in a slot whose `path_hash` begins with one of `prefixes`, each with its head."""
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
        """Return up to `limit` registers that wait to be shipped to an origin, oldest write first.

        `after` is the stamp and the path of the previous page's last entry, or NOTHING_AFTER.
        """
        rows = await self._rows(lambda view: view.unshipped(after, limit))
        return sorted(rows, key=attrgetter("stamp", "path"))[:limit]

    @_of_one_table
    async def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        """Return the next `limit` paths whose shipped generation is not finalized, each with that generation.

        A generation is finalized once no older request can still reach the origin.
        """
        return sorted(await self._rows(lambda view: view.unfinalized(after, limit)))[:limit]

    @_of_one_table
    async def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        """Return the next `limit` paths whose heads the origin refuses, each with the reason."""
        return sorted(await self._rows(lambda view: view.quarantined(after, limit)), key=_PATH)[:limit]

    # -- for garbage collection and scrubbing

    async def registers_with_parts(self, after: str, limit: int) -> PartsPage:
        """Examine the next `limit` rows of each disk, and return the registers whose heads refer to parts."""
        page = await self._walk(lambda view: _row_page(view.page(after, limit, with_bodies=False), limit))
        found = [(row.path, row.slot, row.register) for row in page.intact if _names_parts(row.register.head)]
        return PartsPage(found, page.corrupt, page.next_after)

    async def footprint_page(self, after: str, limit: int) -> RowPage:
        """Return the next rows, at most `limit` from each disk, for a recount of the cache's size (footprint.py).

        Inline bodies are loaded only for heads that were imported from an origin.
        """

        def read(view: View) -> RowPage:
            page = _row_page(view.page(after, limit, with_bodies=False), limit)
            whole = view.read_all(
                [row.path for row in page.intact if row.register.head and row.register.head.is_imported]
            )
            rows = [msgspec.structs.replace(row, register=whole.get(row.path, row.register)) for row in page.intact]
            return RowPage(rows, page.corrupt, page.next_after)

        return await self._walk(read)

    async def tombstones(self, after: str, limit: int) -> RowPage:
        """Return the tombstones that follow the path `after`, at most `limit` from each disk."""
        return await self._walk(lambda view: _row_page(view.tombstones(after, limit), limit))

    async def check_page(self, after: str, limit: int) -> RowPage:
        """Verify and return the rows that follow the path `after`, with bodies, at most `limit` from each disk.

        Corrupt rows are listed in the result, and their repair is requested.
        """
        return await self._walk(lambda view: check_page(view, after, limit))

    async def check_file(self, first: int, count: int) -> int:
        """Verify `count` pages of each database file, starting at page `first`, and repair any corrupt database.

        Returns:
            The largest number of pages read from one database, which is 0 once `first` is beyond the end of all files.
        """
        return max(await self._disks.gather(_check_file(disk, first, count) for disk in self._disks.serving))

    @property
    def _is_whole(self) -> bool:
        return not self.behind and all(self._disks.health.values())

    def _bounds(self) -> tuple[int, bool]:
        """Return `DiskScan.bytes_max` and `DiskScan.may_skip`. The disks share the size limit of one response."""
        return self._advanced.scan_bytes_max // len(self._disks.all), self._options.is_only_copy()

    @_of_one_table
    async def _scan(self, scan: DiskScan, *, skips_failed: bool = False) -> Rows:
        async def of_disk(disk: DataDisk) -> Rows:
            rows, last = await disk.query(lambda view: view.scan(scan))
            await self._registers.await_published(disk, scan.prefix, rows)
            return rows if scan.may_skip else msgspec.structs.replace(rows, as_of=((disk.number, last),))

        pages = await self._disks.gather(map(of_disk, self._disks.serving if skips_failed else self._disks.all))
        return pages[0] if len(pages) == 1 else merged([unpacked(page) for page in pages], scan.limit)

    async def _await_published(self, rows: Rows) -> None:
        """Wait until single-path reads see these rows, because a listing counts the rows towards a quorum."""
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
    """Verify and return up to `limit` rows of one disk that follow the path `after`, with bodies. The call blocks."""
    return _row_page(view.page(after, limit, with_bodies=True), limit)


def _row_page(rows: Sequence[Loaded | CorruptRow], limit: int) -> RowPage:
    loaded = [row for row in rows if isinstance(row, Loaded)]
    corrupt = [row for row in rows if isinstance(row, CorruptRow)]
    return RowPage(loaded, corrupt, rows[-1].path if len(rows) == limit else None)


def _merge_pages(
    pages: Sequence[tuple[Sequence[T], str | None]], path_of: Callable[[T], str]
) -> tuple[list[T], str | None]:
    """Merge pages, each a pair of its rows and the path to resume after (None if complete), into one such pair.

    The result stops at the earliest end of any incomplete page.
    """
    end = min((after for _, after in pages if after is not None), default=None)
    return sorted((row for rows, _ in pages for row in rows if end is None or path_of(row) <= end), key=path_of), end


def _names_parts(head: Head | None) -> bool:
    return head is not None and head.names_parts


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
