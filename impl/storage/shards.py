"""Shards of stripes, one file each, beside the parts of their slot. Stored, verified and set aside as parts are."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from impl.bodies import shard
from impl.environment import Disk
from impl.errors import ChecksumMismatch
from impl.storage.layout import STRIPING, PartPlaces
from impl.storage.parts import PartStore


class _Beside:
    def __init__(self, places: PartPlaces) -> None:
        self._places = places
        self.corrupt = places.corrupt

    def parts(self, slot: int) -> Path:
        return self._places.parts(slot).with_name("shards")


class ShardStore(PartStore):
    """The shards of one node. Where a part has a digest, a shard has a name (impl/bodies/shard.py)."""

    is_name = shard.NAME.fullmatch

    def __init__(self, places: PartPlaces, disk: Disk, has_free_space: Callable[[int], bool]) -> None:
        super().__init__(_Beside(places), disk, has_free_space)
        self._marker = places.parts(0).parents[2] / STRIPING
        self.is_used = disk.size_bytes(self._marker) is not None
        """Has this node ever had anything to do with stripes?"""

    async def record_use(self) -> None:
        """Make `is_used` true for good, unless the disk is full or fails."""
        if not self.is_used:
            with suppress(OSError):
                await asyncio.to_thread(self._disk.write_durably, self._marker, [b"This node has had stripes.\n"])
                self.is_used = True

    async def delete(self, slot: int, name: str) -> bool:
        """Delete a file; False if it is not there. The caller knows that nobody uses it (impl/node/erasure)."""

        def at_once(_: object, remove: Callable[[], None]) -> bool:
            remove()
            return True

        return await asyncio.get_running_loop().run_in_executor(self._threads, self._discard, slot, name, at_once)

    def _fits(self, name: str, chunks: Sequence[bytes]) -> bool:
        try:
            shard.parse(name, b"".join(chunks))
        except ChecksumMismatch:
            return False
        return True

    def _get(self, slot: int, name: str) -> bytes:
        return self._right(slot, name)
