"""Ballots never repeat: not between concurrent tasks, not after a kill, not after another node's high round."""

import asyncio

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from impl.base.model import NO_BALLOT, Ballot
from impl.config.limits import AdvancedSettings
from impl.node.rounds import Rounds


class Reserving:
    """The part of a store that Rounds needs, on a slow disk (impl/storage/tests has the real one)."""

    def __init__(self, disk_generation: int = 1) -> None:
        self.disk_generation = disk_generation
        self.asked_to = 0
        self.durable_to = 0

    async def reserve_rounds(self, count: int) -> int:
        first, self.asked_to = self.asked_to + 1, self.asked_to + count
        durable_to = self.asked_to
        for _ in range(3):
            await asyncio.sleep(0)
        self.durable_to = durable_to
        return first

    def killed(self) -> None:
        """Forget reservations that were requested but are not durable."""
        self.asked_to = self.durable_to


SMALL_BLOCKS = AdvancedSettings(rounds_batch=5)


disk_generations = st.lists(st.lists(st.integers(0, 60), min_size=1, max_size=8), min_size=1, max_size=4)


@settings(max_examples=300, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(disk_generations)
def test_a_round_is_issued_once_and_only_after_it_was_reserved(disk_generations: list[list[int]]) -> None:
    store = Reserving()
    issued: list[Ballot] = []

    async def live(asked: list[int]) -> None:
        rounds = Rounds("n1", store, SMALL_BLOCKS)  # type: ignore[arg-type]  # not a whole store
        await rounds.open()

        async def ask(above: int) -> None:
            ballot = await rounds.fresh(Ballot(above, "n2") if above else NO_BALLOT)
            assert ballot > Ballot(above, "n2") and ballot.node == "n1"
            assert ballot.round <= store.durable_to, "after a kill now, it would be issued again"
            issued.append(ballot)

        await asyncio.gather(*map(ask, asked))

    for asked in disk_generations:
        asyncio.run(live(asked))
        store.killed()
    assert len(set(issued)) == len(issued)


@settings(max_examples=200, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(st.tuples(st.integers(1, 3), disk_generations), min_size=1, max_size=4))
def test_no_two_disk_generations_of_a_node_share_a_ballot(
    begun: list[tuple[int, list[list[int]]]],
) -> None:
    issued: dict[int, list[Ballot]] = {}
    disk_generation = 0

    async def live(store: Reserving, asked: list[int]) -> None:
        rounds = Rounds("n1", store, SMALL_BLOCKS)  # type: ignore[arg-type]  # not a whole store
        await rounds.open()
        for above in asked:
            ballot = await rounds.fresh(Ballot(above, "n2"))
            assert ballot > Ballot(above, "n2") and ballot.round <= store.durable_to
            issued[store.disk_generation].append(ballot)

    for gap, starts in begun:
        disk_generation += gap
        issued[disk_generation] = []
        store = Reserving(disk_generation)
        for asked in starts:
            asyncio.run(live(store, asked))
            store.killed()
    for ballots in issued.values():
        assert ballots == sorted(set(ballots)), "they rise within a disk generation"
    assert len({ballot for ballots in issued.values() for ballot in ballots}) == sum(map(len, issued.values()))
