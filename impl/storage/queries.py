"""Queries of one disk's registers that run off the event loop: pages of registers, and the node's own counters.

A query sees the last commit, and does not wait for steps in flight. Steps and reads of single registers are in
`registers.py`, rows in the engine.
"""

import asyncio
import threading
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import TypeVar

import msgspec

from impl.errors import AmberioError, NotReady
from impl.model import AcceptedPage, Ballot, Head, Quarantine, Rows, Unshipped, present
from impl.storage import disk_generations, walks
from impl.storage.engine import Batch, CorruptPages, CorruptRow, CorruptRows, FilesRemoved, Scan, View, as_error
from impl.storage.listing import SCAN_BYTES_MAX
from impl.storage.opened import OpenedDisk
from impl.storage.slotlets import Slotlet, path_hash, slotlets_of
from impl.storage.walks import Checked, WithParts
from impl.storage.workers import Change, Reader, Writer

T = TypeVar("T")


class Queries(OpenedDisk):
    """The queries of `interface.Store`, for one disk; they work once `_loop`, `_writer` and `_reader` are set."""

    scan_bytes_max = SCAN_BYTES_MAX
    _loop: asyncio.AbstractEventLoop
    _writer: Writer
    _reader: Reader
    _mending: asyncio.Future[None] | None = None

    async def scan(
        self,
        prefix: str,
        after: str | None,
        limit: int,
        with_older: bool = False,
        with_tombstones: bool = True,
        with_heads: bool = True,
    ) -> Rows:
        limits = self.scan_bytes_max, self.is_only_copy
        return await self._scan(Scan(prefix, after, limit, with_older, with_tombstones, with_heads, *limits))

    async def scan_objects(self, prefix: str, after: str | None, limit: int, *, with_heads: bool) -> Rows:
        limits = self.scan_bytes_max, self.is_only_copy
        return await self._scan(Scan(prefix, after, limit, False, False, with_heads, *limits, may_pack=True))

    async def _scan(self, scan: Scan) -> Rows:
        rows, last = await self._ask_reader(lambda view: view.scan(scan))
        return rows if scan.may_skip else msgspec.structs.replace(rows, as_of=((self.disk, last),))

    async def at(self, paths: Sequence[str]) -> Rows:
        return await self._ask_reader(lambda view: view.at(paths))

    async def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        return await self._ask_reader(lambda view: view.fresh_deletions(after, limit))

    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        return await self._ask_reader(lambda view: view.lacking(deletions))

    async def agree_on_deletions(self, agreed: Sequence[tuple[str, Ballot]]) -> None:
        await self._ask_writer(lambda _: Batch(agreed=agreed))

    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        return await self._ask_reader(lambda view: view.accepted_page(slots, after, limit))

    async def known_page(self, slots: Collection[int], after: str | None, limit: int) -> tuple[list[str], str | None]:
        return await self._ask_reader(lambda view: walks.known_page(view, slots, after, limit))

    async def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        return await self._ask_reader(lambda view: view.unshipped(after, limit))

    async def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        return await self._ask_reader(lambda view: view.quarantined(after, limit))

    async def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        return await self._ask_reader(lambda view: view.unfinalized(after, limit))

    async def imported_part(self, path: str, etag: str, part: int) -> str | None:
        return await self._ask_reader(lambda view: view.imported_part(path, etag, part))

    async def imported_among(self, digests: Collection[str]) -> list[tuple[str, str]]:
        return await self._ask_reader(lambda view: view.imported_among(digests))

    async def keep_imported_part(self, path: str, etag: str, part: int, digest: str) -> None:
        await self._ask_writer(lambda _: Batch(imported=[(path, etag, part, digest)]))

    async def registers_with_parts(self, after: str, limit: int) -> WithParts:
        page = await self._ask_reader(lambda view: walks.registers_with_parts(view, after, limit))
        self.found_corrupt(page.corrupt)
        return page

    async def check_page(self, after: str, limit: int) -> Checked:
        checked = await self._ask_reader(lambda view: walks.check_page(view, after, limit))
        self.found_corrupt(checked.corrupt)
        return checked

    async def tombstones(self, after: str, limit: int) -> Checked:
        page = await self._ask_reader(lambda view: walks.tombstones(view, after, limit))
        self.found_corrupt(page.corrupt)
        return page

    async def check_file(self, first: int, count: int) -> int:
        check = partial(self.engine.check_file, first, count)
        read, is_right = await self._ask_reader(lambda _: check())
        if not is_right:  # or it was just being written: look again where nothing writes meanwhile
            read, is_right = await self._ask(lambda: self._writer.between_commits(self._loop, check))
        if not read and self.engine.needs_structure_check:  # once, at the end of a pass
            is_right = await self._check_structure()
        if not is_right:
            await self._ask(lambda: asyncio.shield(self.mended()))
        return read

    async def _check_structure(self) -> bool:
        cancelled = threading.Event()
        check = partial(self.engine.check_structure, cancelled.is_set)
        try:
            if self.engine.has_snapshots:  # it may take minutes, for which neither reads nor commits must wait
                return await self._ask(lambda: self._loop.run_in_executor(None, check))
            return await self._ask(lambda: self._writer.between_commits(self._loop, check))
        finally:
            cancelled.set()

    def found_corrupt(self, rows: Sequence[CorruptRow]) -> None:
        """Handle rows that were found to have rotted."""
        raise NotImplementedError

    async def recall(self, key: str) -> int:
        return await self._ask_reader(lambda _: self._writer.state.number(key))

    async def remember(self, key: str, value: int) -> None:
        await self._ask_writer(lambda _: Batch(numbers={key: value}))

    async def learn(self, node: str, disk_generation: int) -> None:
        await self._ask_writer(lambda state: disk_generations.learn(state, node, disk_generation))
        self.disk_generations = {
            **self.disk_generations,
            node: max(disk_generation, self.disk_generations.get(node, 0)),
        }

    async def slotlets(self, slot: int, prefix_len: int) -> list[Slotlet]:
        return await self._ask_reader(lambda view: slotlets_of(view.of_slot(slot), prefix_len))

    async def heads(self, slot: int, prefixes: Sequence[str]) -> list[tuple[str, Head]]:
        wanted = tuple(prefixes)
        return await self._ask_reader(
            lambda view: [
                (path, head)
                for path, register in view.of_slot(slot)
                if (head := present(register.head)) is not None and path_hash(path).startswith(wanted)
            ]
        )

    async def reserve_rounds(self, count: int) -> int:
        return await self._commit(lambda: self._writer.reserve(self._loop, count))

    async def keep_rounds(self, last: int) -> None:
        """Record durably here too that rounds up to `last` were handed out; raises DiskFull, InternalError."""
        await self._commit(lambda: self._writer.keep_rounds(self._loop, last))

    async def _ask_reader(self, query: Callable[[View], T]) -> T:
        return await self._ask(lambda: self._reader.ask(self._loop, query))

    async def _ask_writer(self, change: Change) -> None:
        await self._commit(lambda: self._writer.change(self._loop, change))

    async def _commit(self, begin: Callable[[], asyncio.Future[T]]) -> T:
        """Unlike a failed read, a failed commit takes the disk out of service, whatever it was to write."""
        try:
            return await self._ask(begin)
        except AmberioError as error:
            self._stop_if_unknowable(error)
            raise

    async def _ask(self, begin: Callable[[], asyncio.Future[T]]) -> T:
        if self._refusal is not None:
            raise self._refusal
        try:
            try:
                return await begin()
            except CorruptPages:
                await asyncio.shield(self.mended())
            return await begin()
        except CorruptRows as error:
            self.found_corrupt(error.rows)
            raise NotReady(f"{error}; they are recovered from other replicas") from error
        except Exception as error:
            raise self._failed(error) from error

    def _failed(self, error: BaseException) -> AmberioError:
        """Translate an error for the caller. A disk that cannot be repaired is taken out of service."""
        failed = as_error(error)
        if isinstance(error, CorruptPages | FilesRemoved):
            self._stop_if_unknowable(failed)
        return failed

    def mended(self) -> asyncio.Future[None]:
        """Done once the database with corrupt pages has been rebuilt; concurrent callers share one rebuild."""
        if self._mending is None or self._mending.done():
            self._mending = self._writer.mend(self._loop)
        return self._mending
