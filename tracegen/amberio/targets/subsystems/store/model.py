"""The model of the contents that a store must have, given the calls that it has received and completed.

Disks are identified by their directories.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from impl.base.model import Ballot, Register, slot_of
from impl.protocol import events
from impl.protocol.acceptor import AcceptorStep
from impl.storage.store import Store

PATHS: Final = (
    *(f"{start}{name}" for start in ("a", "a/", "tiered/") for name in ("1", "10", 'é"%', "z.rec", "\U0001f600")),
    *("a/" + "é" * 210, "a/" * 20, "a//../.tmp"),
)
"""The paths that the workload uses. Some are prefixes of others, need escaping in JSON, or are invalid file names."""


class FloorModel(NamedTuple):
    """A floor: the lower bounds on the ballot round and the generation that apply to a path without a row."""

    round: int = 0
    generation: int = 0

    @classmethod
    def of(cls, register: Register) -> "FloorModel":
        return cls(register.promised.round, register.head.generation if register.head else 0)

    def covers(self, other: "FloorModel") -> bool:
        """Return whether this floor is at least as high as `other` in both round and generation."""
        return self.round >= other.round and self.generation >= other.generation

    def raised(self, other: "FloorModel") -> "FloorModel":
        """Return the lowest floor that covers both this floor and `other`."""
        return FloorModel(max(self.round, other.round), max(self.generation, other.generation))


@dataclass(eq=False)
class PendingStep:
    """A call of the store's `apply` that has not been answered yet.

    Attributes:
        found: The register on which the step was decided. It is None before the decision, and if the step recovers a
            lost row.
        step: The decided step, or None before the decision.
    """

    path: str
    directory: Path
    found: Register | None = None
    step: AcceptorStep | None = None


class CounterModel:
    """A model of the store's counters, which never decrease.

    A counter must be at least the highest value that a disk has acknowledged, and at most the highest requested value.
    """

    def __init__(self) -> None:
        self.asked: Counter[Hashable] = Counter()
        self.acknowledged: defaultdict[Path, Counter[Hashable]] = defaultdict(Counter)

    def ask(self, key: Hashable, value: int) -> None:
        """Record that the store was asked to raise a counter to `value`."""
        self.asked[key] = max(self.asked[key], value)

    def acknowledge(self, directories: Iterable[Path], key: Hashable, value: int) -> None:
        for kept in (self.acknowledged[directory] for directory in directories):
            kept[key] = max(kept[key], value)

    def least(self, directories: Iterable[Path], key: Hashable) -> int:
        """Return the highest value of a counter that any of these disks has acknowledged, or 0 if there is none."""
        return max((self.acknowledged[directory][key] for directory in directories), default=0)

    def possible(self, directories: Iterable[Path], key: Hashable) -> range:
        """Return the values that a store on these disks may correctly report for a counter."""
        return range(self.least(directories, key), self.asked[key] + 1)

    def forget(self, key: Hashable) -> None:
        for kept in (self.asked, *self.acknowledged.values()):
            kept[key] = 0


class StoreModel:
    """The expected state of a store's registers, floors and counters, across all its incarnations.

    The checks raise nothing. Each failed check appends a description of the anomaly to `found`.
    """

    def __init__(self, total_slots: int) -> None:
        self.found: list[str] = []
        self.counts: Counter[str] = Counter()
        self.total_slots = total_slots
        self.history: dict[str, list[Register | None]] = {path: [None] for path in PATHS}
        """The acknowledged states of each path's row, oldest first. None means that the path had no row."""
        self.least_floors: defaultdict[int, FloorModel] = defaultdict(FloorModel)
        self.most_floors: defaultdict[int, FloorModel] = defaultdict(FloorModel)
        self.path_floors: defaultdict[str, FloorModel] = defaultdict(FloorModel)
        """The lowest floor that the store may report for each path without a row.

        This floor can be lower than the slot's. Until the next start, the cache may still have a path as it was before
        other paths of its slot were forgotten.
        """
        self.behind: set[int] = set()
        self.numbers = CounterModel()
        self.agreed: set[tuple[str, Ballot]] = set()
        self.perhaps_agreed: set[tuple[str, Ballot]] = set()
        self.corrupt: set[str] = set()
        """The paths whose rows were damaged, and not written since."""
        self.has_corrupt_page = False
        self.in_doubt: dict[bytes, PendingStep | dict[int, Register]] = {}
        """The unacknowledged changes that may be on a disk, keyed by their encoded trace event.

        Each value is either a register's step, or the new floors (by slot) of slots that are catching up.
        """
        self._forgotten: set[str] = set()
        """The paths whose rows were removed in this incarnation.

        The store may still know the promises of these paths themselves, and then need not apply the slot's floor to
        them.
        """
        self._round = 0

    def expect(self, holds: object, otherwise: str) -> None:
        """Record the anomaly `otherwise` in `found` unless the condition holds."""
        if not holds:
            self.found.append(otherwise)

    def expect_equal(self, what: str, found: object, expected: object) -> None:
        if found != expected:
            self.found.append(f"{what}: the store has {found!s:.300}, and should have {expected!s:.300}")

    def slot_of(self, path: str) -> int:
        return slot_of(path, self.total_slots)

    def new_ballot(self) -> Ballot:
        """Return a ballot that is higher than all that this model has issued before."""
        self._round += 1
        return Ballot(self._round, f"n{1 + self._round % 3}")

    @property
    def rows(self) -> dict[str, Register]:
        return {path: row for path in sorted(PATHS) if (row := self.history[path][-1]) is not None}

    def is_state(self, path: str, seen: Register, rows: Iterable[Register | None], least: FloorModel) -> bool:
        """Return whether a register that the store has shown equals one of the allowed `rows`.

        None in `rows` stands for a missing row. It matches a register that holds only a floor, if that floor is at
        least `least` or the path's own floor, and at most the highest floor requested for the slot.
        """
        floor, most = FloorModel.of(seen), self.most_floors[self.slot_of(path)]
        is_bare = seen == Register(seen.promised, head=seen.head) and (seen.head is None or seen.head.is_vacant)
        is_floor = is_bare and most.covers(floor) and (floor.covers(least) or floor.covers(self.path_floors[path]))
        return any(is_floor if row is None else seen == row for row in rows)

    def commit(self, job: PendingStep, least: FloorModel) -> None:
        """Apply a committed step to the model, and check that it was decided on the state of the previous step.

        Args:
            least: The lowest floor that the step may have found if the path had no row.
        """
        assert job.step is not None
        path, step, rows = job.path, job.step, self.history[job.path]
        if job.found is not None and not self.is_state(path, job.found, rows[-1:], least):
            self.found.append(f"a step of {path!r} was decided on {job.found!s:.200}, after {rows[-1]!s:.200}")
        if not step.taken:
            return
        rows.append(None if step.forgets else step.register)
        if not self.has_corrupt_page:
            self.corrupt.discard(path)
        if step.forgets:
            slot = self.slot_of(path)
            self._forgotten.add(path)
            self.path_floors[path] = FloorModel.of(step.register)
            self.least_floors[slot] = self.least_floors[slot].raised(self.path_floors[path])

    def ask_floors(self, floors: dict[int, Register]) -> None:
        """Record that the store was asked to raise these floors, by slot, so that it may now report them."""
        for slot, floor in floors.items():
            self.most_floors[slot] = self.most_floors[slot].raised(FloorModel.of(floor))

    def raise_floors(self, floors: dict[int, Register]) -> None:
        """Record that these floors, by slot, are durable, so that the slots' floors may no longer be lower."""
        for slot, floor in floors.items():
            self.least_floors[slot] = self.least_floors[slot].raised(FloorModel.of(floor))
        for path in PATHS:
            if self.slot_of(path) in floors and path not in self._forgotten:
                self.path_floors[path] = self.path_floors[path].raised(FloorModel.of(floors[self.slot_of(path)]))

    def take_effect(self, event: bytes) -> PendingStep | None:
        """Record that an encoded trace event, and so the change that was committed with it, has reached a disk.

        Returns:
            The event's step, which the caller must pass to `commit`. The result is None for slots that have caught up,
            which are updated at once, and for an unexpected event, which is an anomaly.
        """
        match self.in_doubt.pop(event, None):
            case None:
                self.found.append(f"a disk has the event {event!r} of a step that was refused, or has it twice")
            case PendingStep() as job:
                return job
            case floors:
                self.raise_floors(floors)
                self.behind -= floors.keys()
        return None

    def restart(self, committed: Iterable[bytes]) -> None:
        """Update the model for a restart, and apply the unacknowledged changes that turn out to be durable.

        Args:
            committed: The encoded events that the disks hold, but that the previous incarnation did not trace.
        """
        for event in committed:
            if (job := self.take_effect(event)) is not None:
                self.commit(job, FloorModel())
            self.counts["unanswered commits"] += 1
        self._forgotten.clear()
        self.path_floors.update({path: self.least_floors[self.slot_of(path)] for path in PATHS})

    def lose(self, directory: Path, slots: Iterable[int]) -> None:
        """Record that the disk with these slots was replaced by an empty one, which loses their rows and floors."""
        self.numbers.acknowledged.pop(directory, None)
        for slot in slots:
            self.behind.add(slot)
            self.least_floors[slot] = self.most_floors[slot] = FloorModel()
            for path in (path for path in PATHS if self.slot_of(path) == slot):
                self.history[path].append(None)
                self.corrupt.discard(path)


class CheckedTrace:
    """A `Tracer` that checks the order of one incarnation's events, and reports them to the model.

    Attributes:
        durable: The encoded events that each disk has committed, by the disk's number.
    """

    enabled = is_complete = True

    def __init__(self, store: Store, model: StoreModel) -> None:
        self.durable: defaultdict[int, list[bytes]] = defaultdict(list)
        self.touched: set[str] = set()
        self.flushed_paths: set[str] = set()
        self._flushed: Counter[int] = Counter()
        self._store = store
        self._model = model

    def traces(self, path: str) -> bool:
        return True

    def rotate(self) -> None:
        return None

    def emit(self, event: events.TraceEvent) -> str:
        return "volatile"

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        self.durable[disk].append(encoded)
        self._model.expect_equal(f"the number of the next event of disk {disk}", commit, len(self.durable[disk]))
        self._model.take_effect(encoded)  # a step does when it is answered
        return encoded.decode()

    def touch(self, path: str, found: Register | None) -> None:
        self.touched.add(path)

    def new_id(self) -> str:
        return ""

    def touch_without_disk(self, path: str) -> None:
        """Ignore the notice that a path was used while its disk was out of service. Such a disk logs no events."""

    def flush(self) -> None:
        self.flushed_paths |= self.touched
        for disk, durable in self.durable.items():
            self._flushed[disk] = len(durable)
            self._store.disks.prune_events(len(durable), disk)

    def close(self) -> None:
        self.flush()

    def abandon(self) -> None:
        return None

    def complete(self, disk: int, left: Sequence[tuple[int, bytes]]) -> list[bytes]:
        """Add the events that a disk still holds after a restart, and return those that the trace lacked.

        An anomaly is recorded unless the disk has every event that the trace had not flushed.

        Args:
            left: The events on the disk, as pairs of a commit number and the encoded event.
        """
        known, kept = self.durable[disk], dict(left)
        first = min(*kept, self._flushed[disk] + 1, len(known) + 1)
        new = [event for number, event in left if number > len(known)]
        known += new
        self._model.expect_equal(f"the events left on disk {disk}", list(left), list(enumerate(known, 1))[first - 1 :])
        self._flushed[disk] = len(known)
        return new
