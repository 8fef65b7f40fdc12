"""Drives `VolumeCollector` and `Operations.snapshot` through spec/volume/models/SharingWalk.tla."""

from collections.abc import AsyncIterator, Collection
from typing import Final

from impl.base.model import JOURNALS_START, VOLUME_CATALOG, VOLUME_OBJECTS_START
from impl.components.volumes.catalog import VolumeCatalog, VolumeHolder, Volumes
from impl.components.volumes.collector import VolumeCollector
from impl.components.volumes.gateway import Gateway
from impl.components.volumes.log.journal import SECTOR_BYTES, Journal, JournalRecord
from impl.components.volumes.log.objects import EMPTY, Backing, Ref, TaggedValue, VolumeLayout, origin_of
from impl.components.volumes.log.runs import BlockRun
from impl.components.volumes.operations import Operations
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import Adapter, Process

VOLUME: Final = "volume"
LAYOUT: Final = VolumeLayout(extent_bytes=SECTOR_BYTES, chunk_bytes=SECTOR_BYTES, fanout=64, height=1)
CONTENT: Final = b"x" * SECTOR_BYTES
WRITER: Final = -1


class SharingAdapter(Adapter):
    """The adapter that replays SharingWalk.tla on the snapshots and the garbage collection of a block volume.

    The adapter acts as the volume's writer. An object of the spec is an extent of one sector, and the writer's n-th
    extent is sector n. Sector 0 is always in the journal's tail, so each snapshot stores an extent. Creating the volume
    takes one record and one revision, so the code's numbers are one higher than the spec's.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._store = _SteppedStore()
        self._backing = Backing(self._store, self.random, cache_bytes=0)
        self._makers: dict[str, int] = {}
        self._stored: list[BlockRun] = []
        volume = sim.run(self._operations().create(VOLUME, LAYOUT.span_bytes(1), LAYOUT))
        self._journal = Journal(self._backing, volume.home)
        sim.run(self._journal.load())
        sim.run(self._append(EMPTY))

    def Store(self, number: int) -> None:
        self._stored = self.sim.run(self._journal.tree.objects.pack(number + 1, [_sector(number, CONTENT)]))
        self._note_maker(WRITER)

    def Checkpoint(self, dropped: set[int]) -> None:
        self.sim.run(self._checkpoint(dropped))

    def SnapshotBegins(self) -> None:
        self._snapshot = Process(self.sim, self._operations().snapshot(VOLUME, self._backing.new_id()))
        self._snapshot.step("read catalog")

    def SnapshotFolds(self, revision: int) -> None:
        self._snapshot.step("read journal")
        self._note_maker(revision)

    def SnapshotCommits(self) -> None:
        self._snapshot.step("write catalog")
        self._snapshot.require("done")

    def SnapshotConflicts(self) -> None:
        self._snapshot.run_to("read catalog").step("read catalog")

    def SnapshotsAreDeleted(self) -> None:
        self.sim.run(self._catalog().change(_delete_snapshots))

    def List(self) -> None:
        self._collector = Process(self.sim, VolumeCollector(self._catalog()).collect())

    def MarkSnapshots(self) -> None:
        self._collector.run_to("read catalog").step("read catalog")

    def MarkVolume(self) -> None:
        self._collector.run_to("write catalog")

    def Condemn(self) -> None:
        self._collector.step("write catalog")
        self._collector.require("done")

    def state(self) -> dict[str, object]:
        return {
            "objects": {(origin_of(name).seq - 1, self._makers.get(name)) for name in self._extents()},
            "revision": self._store.registers[VOLUME_CATALOG].tag - 1,
        }

    def _catalog(self) -> VolumeCatalog:
        return VolumeCatalog(self._backing, self.clock)

    def _operations(self) -> Operations:
        return Operations(Gateway(self._catalog(), VolumeHolder("n1", 1), lambda holder: False))

    def _extents(self) -> list[str]:
        return [path.rpartition("/")[2] for path, value in self._store.registers.items() if value.body == CONTENT]

    def _note_maker(self, maker: int) -> None:
        self._makers = dict.fromkeys(self._extents(), maker) | self._makers

    async def _checkpoint(self, dropped: Collection[int]) -> None:
        journal, holes = self._journal, [_sector(number, b"") for number in sorted(dropped)]
        await self._append(await journal.tree.fold(journal.root, [*holes, *self._stored], journal.seq))

    async def _append(self, root: Ref) -> None:
        base = self._journal.seq
        await self._journal.append(JournalRecord(base + 1, 0, base, root, [_sector(0, CONTENT)]))


class _SteppedStore:
    """A `VolumeStore` in memory. A process waits before it accesses the catalog, or looks for a journal's end."""

    def __init__(self) -> None:
        self.registers: dict[str, TaggedValue] = {}

    async def get(self, path: str, known: TaggedValue | None = None) -> TaggedValue | None:
        if path == VOLUME_CATALOG:
            await Process.before("read catalog")
        return self.registers.get(path)

    async def read(self, path: str, span: range) -> bytes | None:
        found = await self.get(path)
        return None if found is None else found.body[span.start : span.stop]

    async def put(self, path: str, value: TaggedValue, expected: int | None = None) -> bool:
        if path == VOLUME_CATALOG:
            await Process.before("write catalog")
        if expected not in (None, self.registers.get(path, TaggedValue(0, b"")).tag):
            return False
        self.registers[path] = value
        return True

    async def prepare(self, path: str) -> None:
        return None

    async def delete(self, path: str) -> None:
        self.registers.pop(path, None)

    async def tags(self, prefix: str) -> AsyncIterator[tuple[str, int]]:
        if prefix not in (JOURNALS_START, VOLUME_OBJECTS_START):
            await Process.before("read journal")
        for path, value in sorted(self.registers.items()):
            if path.startswith(prefix):
                yield path, value.tag


def _sector(number: int, content: bytes) -> BlockRun:
    return BlockRun(number * SECTOR_BYTES, (number + 1) * SECTOR_BYTES, content)


async def _delete_snapshots(volumes: Volumes) -> None:
    volumes.edit(VOLUME, snapshots="")
