"""Tests the records that a store keeps besides registers: floors, disk generations, counters, agreed deletions."""

import random
from collections.abc import AsyncIterator, Hashable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from impl.base.errors import AmberioError, InternalError
from impl.base.model import NO_BALLOT, Register, vacant
from impl.protocol import events
from impl.storage.engine import ROUNDS
from impl.storage.steps import encode_event
from tracegen.amberio.targets.subsystems.store.machine import OTHERS, StoreProcess
from tracegen.amberio.targets.subsystems.store.model import PATHS
from tracegen.amberio.targets.subsystems.store.registers import RegisterCalls

COUNTER: Final = "a counter"


class RecordCalls:
    """A generator of calls that change a running store's floors and counters, which it checks against the model."""

    def __init__(self, process: StoreProcess, registers: RegisterCalls, rng: random.Random) -> None:
        self._process = process
        self._store = process.store
        self._model = process.model
        self._registers = registers
        self._rng = rng
        self._catching_up: set[int] = set()
        self._rounds: set[int] = set()

    async def raise_floors(self) -> None:
        floors, before = self._floors(range(self._model.total_slots)), list(self._registers.pending)
        async with self._process.may_fail():
            await self._store.registers.raise_floors(floors)
            self._model.raise_floors(floors)
            self._registers.expect_completed(
                [job for job in before if self._is_beside(job.directory, floors)], "a rise"
            )

    async def catch_up(self) -> None:
        """Declare up to two lagging slots as caught up, and check that each disk commits an event for its own slots."""
        floors = self._floors(sorted(self._model.behind - self._catching_up))
        if not floors:
            return
        read = str(self._model.new_ballot())
        back = events.Back(slots=tuple(sorted(floors)), total_slots=self._model.total_slots, read=read, counted=())
        shares = {}
        for directory in {self._process.directories[slot] for slot in floors}:
            share = {slot: floors[slot] for slot in sorted(floors) if self._process.directories[slot] == directory}
            shares[encode_event(replace(back, slots=tuple(share)))] = share
        self._model.in_doubt |= shares
        self._catching_up |= floors.keys()
        failure: AmberioError | None = None
        try:
            await self._store.registers.caught_up(floors, back)
        except AmberioError as error:
            self._process.explain(failure := error)
        self._catching_up -= floors.keys()
        for event in shares.keys() & self._model.in_doubt.keys():
            self._model.expect(failure, f"slots catch up, and {event!r} is not traced")
            if not isinstance(failure, InternalError):
                del self._model.in_doubt[event]

    async def remember(self) -> None:
        """Increment a named counter in the store, and check that all healthy disks have the new value."""
        value = self._model.numbers.asked[COUNTER] + 1
        async with self._keeping(COUNTER, value):
            await self._store.records.set_counter(COUNTER, value)
            self._process.expect_kept("a counter", lambda state: state.number(COUNTER) == value)

    async def learn(self) -> None:
        """Report another node's disk generation to the store, sometimes an outdated one, and check that it is kept."""
        node = self._rng.choice(OTHERS)
        disk_generation = self._rng.randint(1, self._model.numbers.asked["disk_generation", node] + 2)
        async with self._keeping(("disk_generation", node), disk_generation):
            await self._store.records.learn(node, disk_generation)
            self._process.expect_kept(
                "a disk generation", lambda state: state.disk_generations.get(node, 0) >= disk_generation
            )

    async def reserve_rounds(self) -> None:
        """Reserve a few ballot rounds, and check that they are new and are recorded on all disks without faults."""
        numbers, process, count = self._model.numbers, self._process, self._rng.randint(1, 3)
        least = numbers.least(process.each, "rounds")
        try:
            first = await self._store.records.reserve_rounds(count)
        except AmberioError as error:
            process.explain(error)
            self._model.expect(process.each.keys() <= process.full | process.failing, "a healthy disk issues no rounds")
            return
        rounds = range(first, first + count)
        self._model.expect(first > least and self._rounds.isdisjoint(rounds), f"the rounds {rounds} are issued again")
        self._rounds.update(rounds)
        process.expect_kept("a block of rounds", lambda state: state.number(ROUNDS) >= rounds[-1])
        sound = process.each.keys() - process.full - process.failing
        numbers.acknowledge(process.each if len(process.each) == 1 else sound, "rounds", rounds[-1])

    async def agree(self) -> None:
        """Report to the store that a quorum has agreed on deletions of some random paths.

        Each reported ballot is the path's current one, whether or not that is a deletion, or the ballot before it.
        """
        model, agreed = self._model, []
        for path in self._rng.sample(PATHS, len(PATHS) // 2):
            if (row := self._rng.choice(model.history[path][-2:] + model.history[path][-1:])) is not None:
                agreed.append((path, row.accepted))
        model.perhaps_agreed.update(agreed)
        intact = [each for each in agreed if each[0] not in model.corrupt]
        async with self._process.may_fail():
            await self._store.queries.agree_on_deletions(agreed)
            model.agreed.update(each for each in intact if self._process.directory_of(each[0]) in self._process.serving)

    async def audit(self) -> None:
        """Check the store's counter, and the disk generations that it knows, against the model. It must be idle."""
        store, model, serving = self._store, self._model, self._process.serving
        found: dict[Hashable, int] = {
            ("disk_generation", node): store.records.disk_generations.get(node, 0) for node in OTHERS
        }
        found[COUNTER] = await store.records.counter(COUNTER)
        for key, value in found.items():
            possible = model.numbers.possible(serving, key)
            model.expect(value in possible, f"it has {value} for {key}, which is not in {possible}")

    @asynccontextmanager
    async def _keeping(self, key: Hashable, value: int) -> AsyncIterator[None]:
        self._model.numbers.ask(key, value)
        async with self._process.may_fail():
            yield
            self._model.numbers.acknowledge(self._process.serving, key, value)

    def _floors(self, slots: Sequence[int]) -> dict[int, Register]:
        """Draw new floors for up to two of these slots, and return them by slot. They may be below the current ones."""
        floors = {}
        for slot in self._rng.sample(slots, min(len(slots), 2)):
            ballot = self._model.new_ballot()
            promised = replace(ballot, round=self._rng.choice((1, ballot.round, ballot.round)))
            floors[slot] = Register(promised, NO_BALLOT, vacant(self._rng.randint(0, ballot.round)))
        self._model.ask_floors(floors)
        return floors

    def _is_beside(self, directory: Path, floors: dict[int, Register]) -> bool:
        return any(self._process.directories[slot] == directory for slot in floors)
