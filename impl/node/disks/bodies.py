"""Moves the parts and shards of a node to the disks on which they belong (impl/storage/multidisk/files.py)."""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Final

from impl.base.errors import AmberioError, NotReady
from impl.node.context import NodeContext
from impl.node.disks.handover import Spend
from impl.storage.layout import SLOTS
from impl.storage.multidisk.directories import DataDirectory
from impl.storage.multidisk.files import SpreadFiles
from impl.storage.parts import PartStore

POLL_S: Final = 0.05


class FileMover:
    """Moves the files of parts and shards to the disks that the node's disk table assigns to them.

    `spend` limits the rate. The methods raise AmberioError or OSError if a disk fails.
    """

    def __init__(self, context: NodeContext, spend: Spend) -> None:
        self._kinds = ((context.parts, context.part_files), (context.shards, context.shard_files))
        self._clock = context.clock
        self._spend = spend

    async def await_writes(self) -> None:
        """Wait for the file writes now in progress, which may have chosen their disks by an earlier disk table."""
        for _, files in self._kinds:
            earlier = files.writes.copy()
            while not earlier.isdisjoint(files.writes.copy()):
                await self._clock.sleep(POLL_S)

    async def sweep(self, slots: Collection[int] | None, is_interrupted: Callable[[], bool]) -> bool:
        """Move each misplaced part and shard to its disk, and return whether all were already in place.

        Args:
            slots: The slots to check, or None for all slots.
            is_interrupted: A check before each slot. If it returns True, the sweep stops and returns False.

        Raises:
            NotReady: Some file could not be moved. All other files are tried first.
        """
        await self.await_writes()
        was_settled, trouble = True, ""
        for store, files in self._kinds:
            for slot in sorted(await asyncio.to_thread(files.slots)):
                if is_interrupted():
                    return False
                if slots is not None and slot not in slots:
                    continue
                for name, wanted in (await asyncio.to_thread(files.misplaced, slot)).items():
                    if store.is_name(name):
                        was_settled = False
                        trouble = await self._move(store, files, (slot, name), wanted) or trouble
        if trouble:
            raise NotReady(trouble)
        return was_settled

    async def has_files(self, directory: DataDirectory) -> bool:
        """Wait for the writes in progress, and return whether any part or shard is left on a disk."""
        await self.await_writes()
        names = await asyncio.to_thread(directory.disk.names_below, directory.path / SLOTS)
        return any(store.is_name(name.rpartition("/")[2]) for name in names for store, _ in self._kinds)

    async def _move(
        self, store: PartStore, files: SpreadFiles, file: tuple[int, str], wanted: Collection[DataDirectory]
    ) -> str:
        """Move a file, given as (slot, name), to the wanted disks. Return the message of an I/O error, or ""."""
        try:
            size_bytes = await asyncio.to_thread(partial(files.settle, *file, wanted, store.fits(file[1])))
        except OSError as error:
            return f"the file {file[1]} of slot {file[0]} cannot be moved: {error.strerror}"
        if size_bytes is None:
            with suppress(AmberioError):  # it is quarantined, and restored as any missing file is
                await store.check(*file)
        await self._spend(size_bytes or 0)
        return ""
