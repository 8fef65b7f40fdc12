"""Answers what this node holds, for receivers and for the ledger (`calls.py`)."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from impl.errors import AmberioError, BadBytes, InternalError, NotReady
from impl.model import UPLOAD_PARTS_START, Register
from impl.node.life.wiring import Common
from impl.node.moving import calls
from impl.node.moving.calls import Copies, Copy, Progress
from impl.node.upkeep.scrubber import DIGEST
from impl.protocol.tiering import may_evict
from impl.storage.layout import Layout

PAGE: Final = 500


class Inventory:
    """The answers of one node. `quiet` waits for the epoch to be durable, and for floors to rest."""

    def __init__(self, common: Common, progress: Progress, quiet: Callable[[], Awaitable[None]]) -> None:
        self._common = common
        self._store = common.store
        self._parts = common.parts
        self._progress = progress
        self._quiet = quiet

    async def answer(self, call: calls.Call) -> object:
        """The answer that the call's class describes. Raises AmberioError."""
        match call:
            case calls.GetProgress():
                return self._progress
            case calls.GetUsage():
                sizes = await self._parts.sizes(tuple(self._common.topology.slots))
                return sum(sizes.values()) + await asyncio.to_thread(self._database_bytes)
            case calls.GetFloors(slots):
                await self._fence(slots)
                return self._store.floors(slots)
            case calls.ListPaths(slots, after):
                await self._fence(slots)
                return await self._store.known_page(slots, after, PAGE)
            case calls.ListParts(slots):
                await self._fence(slots)
                return [part for part in await self._parts.names(slots) if DIGEST.fullmatch(part[1])]
            case calls.CheckRows(after, only):
                return await (self._at(only) if only else self._page(after))
            case calls.CheckPart(slot, digest):
                return await self._is_good(slot, digest)

    async def _is_good(self, slot: int, digest: str) -> bool:
        try:
            return await self._parts.check(slot, digest) is not None
        except (BadBytes, InternalError):  # rotten, or on a sector that cannot be read
            return False

    async def _fence(self, slots: Sequence[int]) -> None:
        """After this, the disk has all that this node ever answers in earlier epochs (spec: Fence)."""
        await self._quiet()
        is_whole = self._store.behind.isdisjoint(slots) and all(map(self._store.is_serving, slots))
        if not is_whole or not self._common.marks.is_confirmed:
            raise NotReady("a disk has failed, or has not caught up")

    async def _page(self, after: str) -> Copies:
        checked = await self._store.check_page(after, PAGE)
        rows = await self._store.scan("", after, PAGE, with_older=True)
        rotten = {row.path for row in checked.rotten}
        ends = [end for end in (checked.next_after, rows.end if rows.has_more else None) if end is not None]
        copies = {path: self._copy(path, found) for path, found in rows.registers if path not in rotten}
        return Copies(copies, min(ends, default=None))

    async def _at(self, paths: Sequence[str]) -> Copies:
        copies = {}
        for path in paths:
            with suppress(AmberioError):
                copies[path] = self._copy(path, await self._store.read(path))
        return Copies(copies)

    def _copy(self, path: str, register: Register) -> Copy:
        versions = register.head.versions if register.head else ()
        may_be_evicted = self._common.settings.archive.evict_above_bytes and may_evict(register)
        needed = () if path.startswith(UPLOAD_PARTS_START) else versions[:-1] if may_be_evicted else versions
        inline_bytes = sum(each.size_bytes for each in versions if not each.parts and not each.is_imported)
        return Copy(register.accepted, not versions, inline_bytes, tuple(ref for each in needed for ref in each.parts))

    def _database_bytes(self) -> int:
        common = self._common
        places = common.settings.node(common.topology.node_id).disks
        return sum(common.doors.disk.size_bytes(Layout(place.path).database) or 0 for place in places)
