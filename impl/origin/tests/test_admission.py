"""Background transfers fill a link of any speed without crowding it, and clients go first. Time is computed."""

import asyncio
import random
from dataclasses import dataclass, field
from functools import partial
from unittest.mock import Mock

import pytest

from impl.origin.remote.client.admission import CLIENTS_EXTRA, IDLE_S, LIMIT_MAX, SMALL_BYTES, Transfer, TransferLimit
from impl.tests.waiting import LoopClock, run_in_idle_time

MIB = 1024 * 1024
WINDOW_BYTES = 3 * MIB
"""The bytes that one TCP connection has in flight with the defaults of Linux."""


@dataclass
class Flow:
    limit: TransferLimit
    transfer: Transfer
    began_s: float
    left_bytes: float
    ends_s: float = float("inf")


@dataclass
class Link:
    """A link that its flows share equally, and nodes that always have another background transfer to start."""

    bytes_per_s: float
    round_trip_s: float
    sizes: tuple[int, ...]
    flow_bytes: float = WINDOW_BYTES
    now_s: float = 0.0
    carried_bytes: float = 0.0
    times_s: list[float] = field(default_factory=list)
    flows: list[Flow] = field(default_factory=list)
    waiting: dict[TransferLimit, Transfer] = field(default_factory=dict)
    turns: dict[TransferLimit, Transfer | None] = field(default_factory=dict)
    """The nodes that have asked for a turn, in order. The first has the transfer that it runs in its turn."""
    client_s: float = 0.0
    """The integral over time of the time that a client's small request would take."""
    draws: random.Random = field(default_factory=lambda: random.Random(1))

    def add_nodes(self, count: int) -> "Link":
        for _ in range(count):
            limit = TransferLimit(Mock(monotonic_s=lambda: self.now_s))
            limit.ask_for_turn = partial(self.turns.setdefault, limit)
            self.enqueue(limit)
        return self

    def use(self, transfers: int) -> float:
        """Run until this many further transfers have ended, and return the share of the link that they have used."""
        began_s, self.carried_bytes, self.times_s, self.client_s = self.now_s, 0, [], 0
        while len(self.times_s) < transfers:
            self._step()
        self.client_s /= self.now_s - began_s
        return self.carried_bytes / (self.now_s - began_s) / self.bytes_per_s

    def small_request_s(self, other_flows: int) -> float:
        return self.round_trip_s + 64 * 1024 * (other_flows + 1) / self.bytes_per_s

    def enqueue(self, limit: TransferLimit) -> None:
        self.waiting[limit] = limit.enqueue(self.draws.choice(self.sizes), is_background=True)

    def _pass_turns(self) -> None:
        while limit := next(iter(self.turns), None):
            transfer = self.turns[limit] = self.turns[limit] or limit.use_turn()
            if transfer and not transfer.ended.is_set():
                return
            del self.turns[limit]
            if limit.needs_turn:
                self.turns[limit] = None

    def _step(self) -> None:
        self._pass_turns()
        for limit in self.waiting:
            while (transfer := self.waiting[limit]).admitted.is_set():
                self.flows.append(Flow(limit, transfer, self.now_s, transfer.size_bytes))
                self.enqueue(limit)
        sending = [flow for flow in self.flows if flow.left_bytes]
        rate = min(self.bytes_per_s / max(len(sending), 1), self.flow_bytes / self.round_trip_s)
        step_s = min(flow.left_bytes / rate if flow.left_bytes else flow.ends_s - self.now_s for flow in self.flows)
        self.now_s += step_s
        self.client_s += step_s * self.small_request_s(len(sending))
        self.carried_bytes += rate * step_s * len(sending)
        for flow in sending:
            flow.left_bytes -= rate * step_s
            if flow.left_bytes < 1:
                flow.left_bytes, flow.ends_s = 0, self.now_s + self.round_trip_s * self.draws.uniform(1, 1.3)
        for flow in [flow for flow in self.flows if flow.ends_s <= self.now_s + 1e-9]:
            self.flows.remove(flow)
            self.times_s.append(self.now_s - flow.began_s)
            flow.limit.responded(self.round_trip_s)
            flow.limit.measured(flow.transfer.size_bytes, self.times_s[-1])
            flow.transfer.end()


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("round_trip_s", [0.01, 0.1, 0.6])
@pytest.mark.parametrize("mbit", [2, 20, 200, 1000])
@pytest.mark.parametrize("sizes", [(8 * MIB,), (4096, MIB, 8 * MIB)], ids=["large", "mixed"])
def test_background_transfers_fill_the_link_and_meet_their_deadline(
    nodes: int, round_trip_s: float, mbit: int, sizes: tuple[int, ...]
) -> None:
    link = Link(mbit * 125_000, round_trip_s, sizes).add_nodes(nodes)
    link.use(200)
    assert link.use(300) >= 0.9
    assert max(link.times_s) < 150


@pytest.mark.deep
@pytest.mark.parametrize("nodes", [1, 3, 8])
@pytest.mark.parametrize(("mbit", "round_trip_s"), [(2, 0.03), (2, 0.1), (20, 0.01), (20, 0.03)])
@pytest.mark.parametrize("size_bytes", [MIB, 8 * MIB])
def test_a_small_request_takes_about_twice_as_long_at_most(
    nodes: int, mbit: int, round_trip_s: float, size_bytes: int
) -> None:
    link = Link(mbit * 125_000, round_trip_s, (size_bytes,)).add_nodes(nodes)
    link.use(1000)
    assert link.use(1000) >= 0.9
    assert link.client_s / link.small_request_s(0) < 2.1  # The excess comes from trials.


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_link_is_filled_even_if_lost_packets_slow_each_transfer_down(nodes: int) -> None:
    link = Link(20 * 125_000, 0.03, (4 * MIB,), flow_bytes=15_000).add_nodes(nodes)
    link.use(60)
    assert link.use(100) >= 0.9


def test_downloads_of_clients_wait_only_when_the_most_are_running() -> None:
    limit = TransferLimit(Mock(monotonic_s=lambda: 0.0), has_deadlines=False)
    clients = [limit.enqueue(4 * MIB, is_background=False) for _ in range(LIMIT_MAX + 1)]
    assert [each.admitted.is_set() for each in clients] == [True] * LIMIT_MAX + [False]


@pytest.mark.parametrize(("before", "after"), [(1000, 2), (2, 1000), (200, 20)])
def test_the_limit_follows_a_link_whose_speed_changes(before: int, after: int) -> None:
    link = Link(before * 125_000, 0.1, (8 * MIB,)).add_nodes(3)
    link.use(200)
    link.bytes_per_s = after * 125_000
    link.use(200)
    assert link.use(200) >= 0.9
    assert max(link.times_s) < 150


def test_the_parallel_transfers_of_a_client_do_not_make_a_full_link_look_empty() -> None:
    link = Link(6 * 125_000, 0.03, (4 * MIB,))
    limit = TransferLimit(Mock(monotonic_s=lambda: link.now_s), has_deadlines=False)
    link.flows += (Flow(limit, limit.enqueue(4 * MIB, is_background=False), 0, 4 * MIB) for _ in range(5))
    link.use(5)
    link.enqueue(limit)
    assert link.use(30) >= 0.9
    assert max(link.times_s) < 3.5 * 4 * MIB / link.bytes_per_s


@pytest.mark.deep
@pytest.mark.parametrize("is_moving", [False, True])
def test_only_a_transfer_that_gets_no_response_is_passed(is_moving: bool) -> None:
    async def scenario() -> None:
        limit = TransferLimit(LoopClock())
        limit.enqueue(8 * MIB, is_background=True)
        waiting = asyncio.create_task(limit.enqueue(MIB, is_background=True).wait())
        for _ in range(3 * int(IDLE_S)):
            limit.moved(8 * MIB if is_moving else 1000)
            limit.measured(1000, 0.1)
            await asyncio.sleep(1)
        assert waiting.done() != is_moving

    run_in_idle_time(scenario())


def test_a_client_never_waits_for_the_background_and_can_promote_what_it_needs() -> None:
    limit = TransferLimit(Mock(monotonic_s=lambda: 0.0))
    first, second, third = (limit.enqueue(8 * MIB, is_background=True) for _ in range(3))
    third.promote()
    clients = [limit.enqueue(8 * MIB, is_background=False) for _ in range(CLIENTS_EXTRA + 1)]
    assert [each.admitted.is_set() for each in (first, second, third)] == [True, False, True]
    assert [each.admitted.is_set() for each in clients] == [True] * CLIENTS_EXTRA + [False]
    assert limit.enqueue(SMALL_BYTES, is_background=False).admitted.is_set()
    third.end()
    assert clients[-1].admitted.is_set() and not second.admitted.is_set()
    first.end()
    assert second.admitted.is_set(), "the background does not starve"
