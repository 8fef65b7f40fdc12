"""Deletes the objects and journals that no volume or snapshot needs: mark and sweep. Spec: Sharing.tla.

It relies on no clock and no lock. An object that nothing names yet is safe for one of two reasons:

- A writer's objects are named after a record beyond its last checkpoint, and those are spared.
- All others are made, or shared, within a change of the catalog. The collector lists its candidates first, and marks
  within a change of its own, so either it sees the other change, or that one starts over.
"""

from collections.abc import AsyncIterator
from itertools import groupby
from typing import Final

import msgspec

from impl.base.concurrency import each
from impl.base.errors import ChecksumMismatch
from impl.base.model import JOURNALS_START, VOLUME_OBJECTS_START
from impl.components.volumes.catalog import Volume, VolumeCatalog, Volumes
from impl.components.volumes.log.journal import Journal
from impl.components.volumes.log.objects import origin_of

CANDIDATES_MAX: Final = 200_000
"""The maximum number of paths that are checked in one batch.

If a volume and its clones have more objects than this, their maps are read once per batch.
"""


class Collected(msgspec.Struct):
    """The result of a garbage collection of volumes: the number of deleted registers, and the size of their data.

    `size_bytes` does not include journal records.
    """

    registers: int = 0
    size_bytes: int = 0


class VolumeCollector:
    """The garbage collector of the data that no volume or snapshot needs. Several may run at once, on any nodes."""

    def __init__(self, catalog: VolumeCatalog) -> None:
        self._catalog = VolumeCatalog(
            catalog.backing, catalog.clock
        )  # its own, or attachments would queue behind its marking
        self._store = catalog.backing.store
        self.collected_bytes = 0

    async def collect(self) -> Collected:
        """Delete all objects and journals that no volume or snapshot needs, and return how much was deleted.

        Raises:
            ChecksumMismatch: An extent map cannot be read, so the objects that it needs are unknown. All objects of
                that volume's family of clones are kept. The garbage of other volumes has been deleted.
        """
        collected, damage = Collected(), ""
        async for paths in self._candidates():
            garbage, found = await self._garbage(paths)
            damage = damage or found
            await each(self._store.delete, garbage)
            collected.registers += len(garbage)
            objects = (path.rpartition("/")[2] for path in garbage if path.startswith(VOLUME_OBJECTS_START))
            collected.size_bytes += sum(origin_of(name).size_bytes for name in objects)
        self.collected_bytes += collected.size_bytes
        if damage:
            raise ChecksumMismatch(damage)
        return collected

    async def _candidates(self) -> AsyncIterator[list[str]]:
        paths: list[str] = []
        for prefix in (JOURNALS_START, VOLUME_OBJECTS_START):
            async for path, _ in self._store.tags(prefix):
                paths.append(path)
                if len(paths) == CANDIDATES_MAX:
                    yield paths
                    paths = []
        if paths:
            yield paths

    async def _garbage(self, paths: list[str]) -> tuple[list[str], str]:
        """Return the paths that are garbage, and a description of a damaged volume, or "" if there is none."""
        by_folder = groupby((path.rpartition("/") for path in paths), key=lambda parts: parts[0])
        unmarked = {folder: {name for _, _, name in group} for folder, group in by_folder}
        seen: set[str] = set()

        async def mark(volumes: Volumes) -> dict[str, str]:
            """Mark what the volumes need, and return the error of each folder that could not be marked completely.

            Marks are kept between attempts, so a retry reads only new pages.
            """
            nonlocal seen
            visited, damaged = set(seen), {}
            for name, volume in volumes.items():
                unmarked.pop(JOURNALS_START + volume.home.journal, None)
                if names := unmarked.get(folder := VOLUME_OBJECTS_START + volume.home.family):
                    try:
                        await self._mark(volume, names, visited)
                    except ChecksumMismatch as error:
                        damaged[folder] = f"the garbage of the volume {name} and its clones is kept: {error}"
            if not damaged:  # a walk that fails has seen pages, but not all below them
                seen = visited
            return damaged

        damaged = await self._catalog.change(mark)
        garbage = [f"{at}/{name}" for at, names in unmarked.items() if at not in damaged for name in sorted(names)]
        return garbage, next(iter(damaged.values()), "")

    async def _mark(self, volume: Volume, names: set[str], seen: set[str]) -> None:
        """Remove from `names` all that a volume or its snapshots need."""
        journal = Journal(self._catalog.backing, volume.home)
        last = await journal.last()
        names -= {name for name in names if name.startswith(volume.home.journal) and origin_of(name).seq > last.base}
        names.discard(volume.snapshots)
        snapshots = await self._catalog.snapshots(volume)
        for root in (last.root, *(snapshot.root for snapshot in snapshots.values())):
            async for name, page in journal.tree.pages(root, seen):
                names -= {name, *(run.extent for run in page.runs)}
