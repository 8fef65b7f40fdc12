"""Reads the volumes for the checkpoint, in a consistent state. Spec: Checkpoint.tla."""

from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.concurrency import each
from impl.base.errors import ChecksumMismatch, Overloaded, ReplacedMeanwhile
from impl.base.model import (
    VOLUME_CATALOG,
    VOLUME_OBJECTS_START,
)
from impl.components.volumes.catalog import Volume, VolumeCatalog
from impl.components.volumes.log.journal import Journal
from impl.components.volumes.log.objects import VolumeObjects
from impl.components.volumes.references import needed_objects
from impl.services.recovery.cuts import (
    ATTEMPTS_MAX,
    digest_of,
)
from impl.services.recovery.layout import SavedRegister, Section
from impl.services.recovery.record import CheckpointRecord
from impl.services.recovery.store import SectionWriter

RESUMED_MIN: Final = 64
"""The number of new volume objects from which it pays to list what an interrupted checkpoint has already uploaded."""


@dataclass(frozen=True)
class VolumesCut:
    """Saves all block volumes in the checkpoint, from which a lost site is recovered.

    Each volume is saved as of one record of its journal, with its snapshots, and as attached to no node.
    """

    catalog: VolumeCatalog

    async def digest(self, record: CheckpointRecord) -> str:
        revision, volumes = await self.catalog.read_with_revision()
        numbers = [(await Journal(self.catalog.backing, volume.home).last()).seq for volume in volumes.values()]
        return digest_of(record, (revision, numbers)) if revision else ""

    async def take(self, record: CheckpointRecord, writer: SectionWriter) -> Section:
        for _ in range(ATTEMPTS_MAX):
            revision, volumes = await self.catalog.read_with_revision()
            try:
                if section := await self._take(record, writer, revision, list(volumes.values())):
                    return section
            except (ChecksumMismatch, ReplacedMeanwhile):
                if (await self.catalog.read_with_revision())[0] == revision:  # a collector changes it first
                    raise
        raise Overloaded("the volumes change faster than they can be saved")

    async def _take(
        self, record: CheckpointRecord, writer: SectionWriter, revision: int, volumes: list[Volume]
    ) -> Section | None:
        taken_ms, journals = self.catalog.clock.now_ms(), [Journal(self.catalog.backing, one.home) for one in volumes]
        await each(Journal.load, journals)
        if (await self.catalog.read_with_revision())[0] != revision:
            return None
        detached = msgspec.json.encode([replace(volume, holder=None, epoch=volume.epoch + 1) for volume in volumes])
        small = [SavedRegister(VOLUME_CATALOG, "", str(revision), detached)]
        objects: dict[str, VolumeObjects] = {}
        seen: set[str] = set()
        for volume, journal in zip(volumes, journals, strict=True):
            small += [SavedRegister(path, "", str(value.tag), value.body) for path, value in journal.ring().items()]
            for name in await needed_objects(self.catalog, volume, journal, seen):
                objects[f"{VOLUME_OBJECTS_START}{volume.home.family}/{name}"] = journal.tree.objects

        async def read(path: str) -> SavedRegister:
            return SavedRegister(path, "", "1", await objects[path].get(path.rpartition("/")[2]))

        if len(objects.keys() - writer.base.registers.keys()) >= RESUMED_MIN:
            await writer.resume()
        saved = await each(lambda path: writer.add(path, "", partial(read, path)), sorted(objects))
        digest = digest_of(record, (revision, [journal.seq for journal in journals])) if revision else ""
        return await writer.finish((*saved, *await each(writer.stored, small if revision else [])), digest, taken_ms)
