"""The simulated disks of one node, and the start of a store on them, which mirrors `impl/node/startup/opening.py`."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Final

from impl.base.environment import Disk
from impl.base.errors import AmberioError, DiskFailed, DiskFull, InternalError, NotReady, Overloaded
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.engine import Batch, DiskState, Engine
from impl.storage.engines import EngineOptions, open_engine
from impl.storage.memory import MemoryDisk, MemoryQuota
from impl.storage.records import FIRST, next_incarnation
from impl.storage.reserve import FreeSpace, Reserve
from impl.storage.store import Store
from impl.storage.watermarks import first_watermark
from tracegen.amberio.cluster.sim.disks import SimDisks
from tracegen.amberio.cluster.sim.environment import SimSpace
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.amberio.targets.subsystems.store.model import CheckedTrace, StoreModel

NODE: Final = "n1"
OTHERS: Final = ("n2", "n3")
ENGINES: Final = ("sqlite", "sqlite", "sqlite", "files", "files", "memory")
MEMORY_BYTES: Final = 4 * 1024 * 1024
CACHE_BYTES: Final = (1, 8000, 1 << 20)


class Killed(BaseException):
    """The simulated death of the store's process between two commits during its start."""


@dataclass(frozen=True)
class StoreSetup:
    """The configuration of a store: its engine, the weight of each data directory, and its node's id."""

    engine: str
    weights: Mapping[Path, float]
    node_id: str = NODE


@dataclass
class StoreProcess:
    """A running incarnation of the store under test, with its model and the faults that currently affect it.

    Attributes:
        each: The store's disks, by data directory.
        directories: The data directory of each slot, indexed by slot.
        full: The directories whose disks a fault has filled.
        failing: The directories whose disks a fault has caused to fail.
    """

    store: Store
    each: dict[Path, DataDisk]
    directories: Sequence[Path]
    trace: CheckedTrace
    free_space: FreeSpace
    budget: MemoryQuota
    bodies: Disk
    model: StoreModel
    advanced: AdvancedSettings
    full: set[Path] = field(default_factory=set)
    failing: set[Path] = field(default_factory=set)

    @property
    def serving(self) -> list[Path]:
        return [directory for directory, disk in self.each.items() if not disk.is_failed]

    def directory_of(self, path: str) -> Path:
        return self.directories[self.model.slot_of(path)]

    def expect_kept(self, what: str, holds: Callable[[DiskState], bool]) -> None:
        """Check that a change that was just acknowledged is on every disk, except for full and failing disks.

        Args:
            what: A description of the change, for the anomaly that is recorded if a disk lacks it.
            holds: A function that returns whether a disk's state has the change.
        """
        for directory in (at for at in self.each if at not in self.full | self.failing):
            self.model.expect(holds(self.each[directory].engine.state()), f"{what} is acknowledged, and not on a disk")

    def explain(self, error: AmberioError, path: str | None = None, *, had_corrupt_rows: bool = False) -> None:
        """Record an anomaly in the model unless an injected fault explains an error of the store.

        Args:
            path: The only path that the failed call was about, if any. The fault must then affect that path.
            had_corrupt_rows: Whether any row was corrupt when the call began. A query over many paths is not ordered
                with the steps on each path, so it may read a corrupt row that a step replaces before the query returns.
        """
        disks = set(self.each) if path is None else {self.directory_of(path)}
        causes: dict[type[AmberioError], object] = {
            Overloaded: self.may_shed,
            DiskFull: disks & self.full,
            DiskFailed: disks & self.failing,
            InternalError: disks & self.failing,
            NotReady: (had_corrupt_rows or self.model.corrupt) if path is None else path in self.model.corrupt,
        }
        is_explained = any(isinstance(error, kind) and cause for kind, cause in causes.items())
        self.model.expect(is_explained, f"no fault explains {error!r}")
        self.model.counts[type(error).__name__] += 1

    @asynccontextmanager
    async def may_fail(self, path: str | None = None) -> AsyncIterator[None]:
        """Suppress an AmberioError in the context, and record an anomaly unless a fault explains it (see `explain`)."""
        had_corrupt_rows = bool(self.model.corrupt)
        try:
            yield
        except AmberioError as error:
            self.explain(error, path, had_corrupt_rows=had_corrupt_rows)

    @property
    def may_shed(self) -> bool:
        """Whether the store may refuse work as overloaded, which is allowed only in runs with small limits."""
        return self.advanced != ADVANCED_DEFAULTS


class StoreMachine:
    """The simulated hardware of one node, which outlives the store processes that are started on it.

    Attributes:
        retired: The directories of the disk that was replaced last and of its successor, if any.
    """

    def __init__(self, rng: random.Random, model: StoreModel, advanced: AdvancedSettings) -> None:
        self.disks: dict[Path, SimDisk] = {}
        self.spaces: dict[Path, SimSpace] = {}
        self.retired: tuple[Path, Path] | None = None
        self.cache_bytes = rng.choice(CACHE_BYTES)
        self.is_only_copy = rng.random() < 0.3
        self._rng = rng
        self._model = model
        self.advanced = advanced
        self._names = count(1)
        self._slots: dict[Path, list[int]] = {}
        self._empty: set[Path] = set()
        self._traces: dict[int, CheckedTrace] = {}
        self._disk_generation = self._restored = 0
        engine = rng.choice(ENGINES)
        disks = 1 if engine == "memory" else rng.randint(1, 3)
        self.setup = StoreSetup(engine, {self.new_disk(): rng.choice((1.0, 2.0)) for _ in range(disks)})

    def new_disk(self, like: Path | None = None) -> Path:
        """Create a simulated disk, and return its directory. The disk is empty, or a copy of the disk at `like`."""
        directory = Path(f"/simulated/disk-{next(self._names)}")
        disk = self.disks[directory] = SimDisk(directory.name, self._rng)
        disk.reuses_space = True
        self.spaces[directory] = SimSpace(disk)
        for name, content in self.disks[like].files() if like else ():
            disk.write_durably(Path(name.replace(str(like), str(directory))), [content])
        return directory

    def replace(self, old: Collection[Path]) -> None:
        """Replace the disks at these directories with empty ones, and note the loss of their slots in the model."""
        new = {directory: self.new_disk() for directory in old}
        for directory in old:
            self._model.lose(directory, self._slots.pop(directory))
        self._empty = set(new.values())
        self.retired = next(iter(new.items())) if self._slots else None
        self.setup = StoreSetup(
            self.setup.engine, {new.get(at, at): weight for at, weight in self.setup.weights.items()}
        )

    def shuffle(self) -> None:
        """Shuffle the order in which the store's configuration lists the disks."""
        weights = list(self.setup.weights.items())
        self.setup = StoreSetup(self.setup.engine, dict(self._rng.sample(weights, len(weights))))

    def open(
        self, setup: StoreSetup, budget: MemoryQuota, undo: ExitStack, reserves: Mapping[Path, Reserve] = {}
    ) -> dict[Path, DataDisk]:
        """Open each disk of a configuration, and return the disks by directory. Closing `undo` abandons them.

        Raises:
            AmberioError: A disk cannot be opened.
        """
        each = {}
        for directory, weight in setup.weights.items():
            engine = open_engine(
                setup.engine, directory, EngineOptions(self.disks[directory], budget, advanced=self.advanced)
            )
            each[directory] = DataDisk(engine, self._options(setup), weight, reserves.get(directory))
            undo.callback(each[directory].abandon)
        return each

    def join(self, setup: StoreSetup, each: Mapping[Path, DataDisk]) -> Store:
        """Return a store, not yet started, that consists of the opened disks."""
        return Store(list(each.values()), self._options(setup))

    def _options(self, setup: StoreSetup) -> StoreOptions:
        return StoreOptions(
            setup.node_id,
            self.cache_bytes,
            self._model.total_slots,
            is_only_copy=lambda: self.is_only_copy,
            advanced=self.advanced,
        )

    def restore(self) -> None:
        """Declare that the disks were restored from a backup, as `--restored` does, and update the model."""
        with ExitStack() as undo:
            store = self.join(self.setup, self.open(self.setup, MemoryQuota(0), undo))
            self._disk_generation = self._restored = store.records.disk_generation + 1
            store.records.record_restore(self._disk_generation)
            self._model.expect(
                store.records.is_restored and store.records.disk_generation == self._disk_generation,
                "a restore does not begin a disk generation",
            )
        for node in OTHERS:
            self._model.numbers.forget(("disk_generation", node))
            self._model.numbers.forget(("mark", node))
        self._model.numbers.acknowledge(self.setup.weights, "mark", first_watermark(self._disk_generation))

    async def start(self, commits_max: int | None = None) -> StoreProcess:
        """Start a new incarnation of the store on the machine's disks, check its start, and return it.

        Raises:
            AmberioError: The store cannot start.
            Killed: The start needed more than `commits_max` commits, which simulates a crash. None means no limit.
        """
        budget, is_durable = MemoryQuota(MEMORY_BYTES), self.setup.engine != "memory"
        if not is_durable and self._slots:
            self._empty = set(self._slots)
            self._model.lose(*self._slots.popitem())
        space_at = self.spaces.__getitem__ if is_durable else lambda _: budget
        reserves = {directory: Reserve(directory, space_at) for directory in self.setup.weights}
        with ExitStack() as undo:
            for reserve in reserves.values():
                reserve.use()
            each = self.open(self.setup, budget, undo, reserves)
            with _killed_after(commits_max, [disk.engine for disk in each.values()]):
                store = self.join(self.setup, each)
                directories = tuple(disk.directory for disk in store.disks.by_slot)
                self._begin_disk_generation(store, each, directories)
                trace = self._begin_trace(store, each)
            store.start(asyncio.get_running_loop(), trace)
            undo.pop_all()
        self._check_start(store, directories)
        free_space = FreeSpace({each[directory].number: reserve for directory, reserve in reserves.items()})
        await free_space.measure()
        disks = SimDisks({directory: self.disks[directory] for directory in each}, self._rng)
        bodies = disks if is_durable else MemoryDisk(budget)
        full = {directory for directory in each if self.disks[directory].free_bytes is not None}
        return StoreProcess(
            store, each, directories, trace, free_space, budget, bodies, self._model, self.advanced, full
        )

    def _begin_disk_generation(self, store: Store, each: Mapping[Path, DataDisk], directories: Sequence[Path]) -> None:
        if store.records.is_initialised:
            return
        lost = [slot for slot in range(len(directories)) if store.records.is_lost(slot)]
        if not self._traces:
            self._disk_generation, lost = FIRST, []
        else:
            self._model.expect(self._empty, "the store has forgotten its disk generation")
            self._disk_generation += 1
        empty = [directory for directory, its in each.items() if not its.disk_generation]
        store.records.initialise(self._disk_generation, lost)
        self._model.numbers.acknowledge(empty, "mark", first_watermark(self._disk_generation))

    def _begin_trace(self, store: Store, each: Mapping[Path, DataDisk]) -> CheckedTrace:
        kept = {its.number for directory, its in each.items() if directory in self._slots}
        last, left = self._traces.get(store.records.last_incarnation), dict(store.records.events_left())
        new = [event for disk in sorted(kept & left.keys()) if last for event in last.complete(disk, left[disk])]
        self._model.restart(new)
        store.records.begin()
        self._model.in_doubt.clear()
        least = next_incarnation(max(self._traces, default=0) if kept else 0, self._disk_generation)
        self._model.expect(
            store.records.incarnation >= least, f"a start has the number {store.records.incarnation}, below {least}"
        )
        self._traces[store.records.incarnation] = CheckedTrace(store, self._model)
        return self._traces[store.records.incarnation]

    def _check_start(self, store: Store, directories: Sequence[Path]) -> None:
        slots = {at: [slot for slot, its in enumerate(directories) if its == at] for at in self.setup.weights}
        self._model.expect_equal("the slots of its disks", {at: slots[at] for at in self._slots}, self._slots)
        self._model.expect_equal(
            "its disk generation",
            (store.records.disk_generation, store.records.is_restored),
            (self._disk_generation, self._disk_generation == self._restored),
        )
        self._model.expect(
            store.records.is_initialised, "a disk does not know the disk generation that the node has begun"
        )
        self._slots, self._empty = slots, set()


@contextmanager
def _killed_after(commits: int | None, engines: Sequence[Engine]) -> Iterator[None]:
    """Within the context, raise Killed at the next commit once the engines have made `commits` commits in total.

    None disables the kill. The crash tests interrupt single commits, whereas this interrupts a start between two
    commits, which may be on different disks.
    """
    made = count()

    def dying(commit: Callable[[Batch], float]) -> Callable[[Batch], float]:
        def unless_killed(batch: Batch) -> float:
            if next(made) == commits:
                raise Killed
            return commit(batch)

        return unless_killed

    for engine in engines:
        vars(engine)["commit"] = dying(engine.commit)
    yield
    for engine in engines:
        del vars(engine)["commit"]
