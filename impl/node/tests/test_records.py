"""A replica learns that a head was shipped or quarantined when it copies the head, or by asking the shipper."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, Final
from unittest.mock import AsyncMock, Mock

from impl.base.errors import PeerError
from impl.base.model import Ballot, Quarantine, ReplicaSet
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.node.replica.records import OriginRecords, take_over
from impl.node.tests.rig import context_of, seen_by
from impl.origin.exclusive.shipping.write_back import REPORT_S, WriteBackScheduler
from impl.protocol.messages import Read, State
from impl.storage.store import Store
from impl.storage.tests.rig import accepting, head, opened
from impl.tests.waiting import until

SLOT: Final = 0
GROUP: Final = ReplicaSet(("n2", "n1", "n3"), 2)
ACCEPTED: Final = Ballot(1, "n1")
SHIPPED: Final = State(ACCEPTED, ACCEPTED, head(1), "n2.1.5", archived=1, is_finalized=True)
UNSHIPPED: Final = State(ACCEPTED, ACCEPTED, head(1), "n2.1.5")
REFUSED: Final = State(ACCEPTED, ACCEPTED, head(1), "n2.1.5", quarantined=Quarantine("access denied", 1))


class Others:
    """The other nodes, of which n2 ships, and a clock that the test moves forward."""

    def __init__(self, response: State | PeerError) -> None:
        self.asked: list[str] = []
        self.now_s = 0.0
        self._response = response

    async def ask(self, node: str, request: Read, timeout_s: float) -> State | PeerError:
        self.asked.append(node)
        return self._response

    def first_live(self, nodes: Sequence[str]) -> str:
        return "n2"

    def monotonic_s(self) -> float:
        return self.now_s


def run(directory: Path, scenario: Callable[[Store], Awaitable[None]]) -> None:
    """Run a scenario on n1, where one head waits for the origin."""

    async def main() -> None:
        async with asyncio.timeout(20), opened(directory) as store:
            await store.registers.apply("p", SLOT, accepting("p", 1))
            assert store.registers.backlog.registers == 1
            await scenario(store)

    asyncio.run(main())


async def until_nothing_waits(store: Store) -> None:
    await until(lambda: not store.registers.backlog.registers)


def write_back(
    store: Store, others: Others, doubles: Any = None, advanced: AdvancedSettings = ADVANCED_DEFAULTS
) -> WriteBackScheduler:
    """Return a `WriteBackScheduler` for n1. If `doubles` is None, the test must not let it contact the origin."""
    given: Any = others
    shipper = doubles or Mock(spec=["barriers"])
    shipper.barriers = Mock(is_waiting=lambda path: False, has_no_place=lambda path, register: False)
    records = OriginRecords(context_of(topology=seen_by("n1", GROUP), registers=store.registers, peers=others))
    return WriteBackScheduler(
        context_of(advanced, topology=seen_by("n1", GROUP), store=store, liveness=given, clock=given),
        Mock(find=AsyncMock(), latest=lambda path: None),
        shipper,
        doubles,
        records,
        is_in_lane=lambda path: True,
    )


def test_a_head_that_another_replica_has_recorded_as_shipped_leaves_the_backlog(tmp_path: Path) -> None:
    async def scenario(store: Store) -> None:
        take_over(store.registers, "p", SLOT, (UNSHIPPED, SHIPPED))
        await until_nothing_waits(store)
        found = await store.registers.read("p")
        assert (found.archived, found.is_finalized) == (1, True)

    run(tmp_path, scenario)


def test_a_replica_takes_over_the_quarantine_of_a_head_from_another_replica(tmp_path: Path) -> None:
    async def scenario(store: Store) -> None:
        take_over(store.registers, "p", SLOT, (REFUSED,))
        await until_nothing_waits(store)
        assert (await store.registers.read("p")).quarantined == REFUSED.quarantined

    run(tmp_path, scenario)


def test_a_replica_that_misses_a_report_asks_the_node_that_ships(tmp_path: Path) -> None:
    async def scenario(store: Store) -> None:
        others = Others(SHIPPED)
        ships = write_back(store, others)
        await ships.ship_due()
        assert not others.asked, "a report may yet arrive"
        others.now_s += REPORT_S
        await ships.ship_due()
        await until_nothing_waits(store)
        assert others.asked == ["n2"]

    run(tmp_path, scenario)


def test_the_node_that_ships_is_asked_only_once(tmp_path: Path) -> None:
    async def scenario(store: Store) -> None:
        others = Others(PeerError("n2 did not answer in time"))
        ships = write_back(store, others)
        for _ in range(4):
            await ships.ship_due()
            await asyncio.sleep(0.01)
            others.now_s += REPORT_S
        await until(lambda: others.asked)
        assert others.asked == ["n2"]
        assert not ships.failures, "it went to the origin, where none is"

    run(tmp_path, scenario)
