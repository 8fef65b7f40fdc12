"""Queries of one disk's registers that run off the event loop: pages of registers, and the node's own counters.

A query sees the last commit, and does not wait for steps in flight. Steps and reads of single registers are in
`registers.py`, rows in `database.py`.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import TypeVar

import apsw
import msgspec

from impl.errors import AmberioError, NotReady
from impl.model import AcceptedPage, Ballot, Head, Rows, SetAside, Unshipped, present
from impl.storage import database, lives, pages, scans
from impl.storage.database import Checked, WithParts
from impl.storage.opened import OpenedDisk
from impl.storage.pages import is_damage
from impl.storage.rows import RottenRow, RottenRows
from impl.storage.slotlets import Slotlet, path_hash, slotlets_of
from impl.storage.workers import Reader, Writer

Answer = TypeVar("Answer")


class Queries(OpenedDisk):
    """The queries of `face.Store`, for one disk; they work once `_loop`, `_writer` and `_reader` are set."""

    scan_bytes_max = scans.SCAN_BYTES_MAX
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
        bytes_max, may_skip = self.scan_bytes_max, self.is_only_copy

        def query(connection: apsw.Connection) -> Rows:
            with connection:  # one snapshot for both
                rows = scans.scan(
                    connection, prefix, after, limit, with_older, with_tombstones, bytes_max, may_skip, with_heads
                )
                last = database.last_event(connection)
            return rows if may_skip else msgspec.structs.replace(rows, as_of=((self.disk, last),))

        return await self._ask_reader(query)

    async def at(self, paths: Sequence[str]) -> Rows:
        return await self._ask_reader(lambda connection: scans.at(connection, paths))

    async def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        return await self._ask_reader(lambda connection: scans.fresh_deletions(connection, after, limit))

    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        return await self._ask_reader(lambda connection: scans.lacking(connection, deletions))

    async def agree_on_deletions(self, agreed: Sequence[tuple[str, Ballot]]) -> None:
        await self._ask_writer(lambda connection: scans.agree_on_deletions(connection, agreed))

    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        return await self._ask_reader(lambda connection: database.accepted_page(connection, slots, after, limit))

    async def known_page(self, slots: Collection[int], after: str | None, limit: int) -> tuple[list[str], str | None]:
        return await self._ask_reader(lambda connection: database.known_page(connection, slots, after, limit))

    async def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        return await self._ask_reader(lambda connection: database.unshipped(connection, after, limit))

    async def set_aside(self, after: str, limit: int) -> list[tuple[str, SetAside]]:
        return await self._ask_reader(lambda connection: database.set_aside(connection, after, limit))

    async def unsettled(self, after: str, limit: int) -> list[tuple[str, int]]:
        return await self._ask_reader(lambda connection: database.unsettled(connection, after, limit))

    async def imported_part(self, path: str, etag: str, part: int) -> str | None:
        return await self._ask_reader(lambda connection: database.imported_part(connection, path, etag, part))

    async def keep_imported_part(self, path: str, etag: str, part: int, digest: str) -> None:
        row = path, etag, part, digest
        await self._ask(
            lambda: self._writer.change(self._loop, lambda connection: database.keep_imported_part(connection, *row))
        )

    async def registers_with_parts(self, after: str, limit: int) -> WithParts:
        page = await self._ask_reader(lambda connection: database.registers_with_parts(connection, after, limit))
        self.found_rotten(page.rotten)
        return page

    async def check_page(self, after: str, limit: int) -> Checked:
        checked = await self._ask_reader(lambda connection: database.check_page(connection, after, limit))
        self.found_rotten(checked.rotten)
        return checked

    async def check_file(self, first: int, count: int) -> int:
        read, is_right = await self._ask_reader(lambda _: pages.check_file(self._file, self._vfs, first, count))
        if not is_right:  # or it was just being written: look again where nothing writes meanwhile
            again: list[tuple[int, bool]] = []
            await self._ask_writer(lambda _: again.append(pages.check_file(self._file, self._vfs, first, count)))
            read, is_right = again[-1]
        if not is_right:
            await self._ask(lambda: asyncio.shield(self.mended()))
        return read

    def found_rotten(self, rows: Sequence[RottenRow]) -> None:
        """Handle rows that were found to have rotted."""
        raise NotImplementedError

    async def recall(self, key: str) -> int:
        return await self._ask_reader(lambda connection: database.get_number(connection, key))

    async def remember(self, key: str, value: int) -> None:
        await self._ask_writer(lambda connection: database.set_number(connection, key, value))

    async def learn(self, node: str, life: int) -> None:
        await self._ask_writer(lambda connection: lives.learn(connection, node, life))
        self.lives = {**self.lives, node: max(life, self.lives.get(node, 0))}

    async def slotlets(self, slot: int, prefix_len: int) -> list[Slotlet]:
        return await self._ask_reader(lambda connection: slotlets_of(database.of_slot(connection, slot), prefix_len))

    async def heads(self, slot: int, prefixes: Sequence[str]) -> list[tuple[str, Head]]:
        wanted = tuple(prefixes)
        return await self._ask_reader(
            lambda connection: [
                (path, head)
                for path, register in database.of_slot(connection, slot)
                if (head := present(register.head)) is not None and path_hash(path).startswith(wanted)
            ]
        )

    async def reserve_rounds(self, count: int) -> int:
        return await self._ask(lambda: self._writer.reserve(self._loop, count))

    async def keep_rounds(self, last: int) -> None:
        """Record durably here too that rounds up to `last` were handed out; raises DiskFull, InternalError."""
        await self._ask(lambda: self._writer.keep_rounds(self._loop, last))

    async def _ask_reader(self, query: Callable[[apsw.Connection], Answer]) -> Answer:
        return await self._ask(lambda: self._reader.ask(self._loop, query))

    async def _ask_writer(self, change: Callable[[apsw.Connection], None]) -> None:
        await self._ask(lambda: self._writer.change(self._loop, change))

    async def _ask(self, begin: Callable[[], asyncio.Future[Answer]]) -> Answer:
        if self._broken is not None:
            raise self._broken
        try:
            try:
                return await begin()
            except apsw.Error as error:
                if not is_damage(error):
                    raise
            await asyncio.shield(self.mended())
            return await begin()
        except RottenRows as error:
            self.found_rotten(error.rows)
            raise NotReady(f"{error}; they are recovered from other replicas") from error
        except Exception as error:
            raise self._failed(error) from error

    def _failed(self, error: BaseException) -> AmberioError:
        """Translate an error for the caller. A disk that cannot be repaired is taken out of service."""
        failed = database.as_error(error)
        if is_damage(error):
            self._stop_if_unknowable(failed)
        return failed

    def mended(self) -> asyncio.Future[None]:
        """Done once the database with rotten pages has been rebuilt; concurrent callers share one rebuild."""
        if self._mending is None or self._mending.done():
            self._mending = self._writer.mend(self._loop)
        return self._mending
