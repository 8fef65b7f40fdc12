"""Which shards a write waits for, which ones a read and a repair fetch, and what a pass of repair reports."""

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock, patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.environment import RealClock
from impl.base.errors import ChecksumMismatch, DiskFull, NeverWritten, NoQuorum, PeerError
from impl.base.model import Code, PartRef, ReplicaSet
from impl.bodies import shard
from impl.bodies.shard import Piece, Shard
from impl.cluster.endpoint import Epochs
from impl.cluster.liveness import Liveness
from impl.cluster.wire import Sender
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.config.storage import BodySettings
from impl.node.erasure import gathering
from impl.node.erasure.calls import FindShards, FoundShards, ShardCall, ShardListing, StripeQuery
from impl.node.erasure.holder import StripeTotals
from impl.node.erasure.holders import Holders
from impl.node.erasure.homes import Homes
from impl.node.erasure.stripes import Stripes
from impl.node.maintenance.stripe_repairer import PassSchedule, Repairer, RepairPacer
from impl.node.tests.rig import context_of, seen_by
from impl.protocol.membership import founded
from impl.protocol.placement import Site
from impl.protocol.striping import Copy
from impl.storage.parts import sha256

RS, LRC = Code(4, 0, 2, "isa_l_cauchy"), Code(6, 2, 2, "isa_l_vandermonde")


def schedule_on(clock: Any) -> PassSchedule:
    liveness = Liveness(Sender("n0", 1), [], RealClock())
    return PassSchedule(seen_by("n0", ReplicaSet(("n0",), 1)), liveness, clock, every_s=3600, again_s=1)


class Cluster(Holders):
    """The shard holders of one slot, in memory. Nodes in `failing` refuse writes, and reads from `hanging` hang."""

    def __init__(self, code: Code, racks: int = 0) -> None:
        sites = [Site(f"n{number}", str(number % (racks or code.width))) for number in range(code.width)]
        epochs = Epochs(founded(sites, (("n0",),), 1))
        self.code, self.homes = code, Homes(epochs, BodySettings())
        self.at = self.homes.of(0, code).nodes
        self.shards: dict[tuple[str, str], Shard] = {}
        self.failing: set[str] = set()
        self.hanging: set[str] = set()
        self.lists_only: set[str] = set()
        self.fetched: list[Shard] = []
        self.fetched_bytes = 0
        self.garbage: set[PartRef] = set()
        self.totals = StripeTotals()
        self.own = cast(
            Any,
            SimpleNamespace(
                new_task=lambda: ("n0", 1, 1), damaged={}, on_damage=lambda *_: None, trace_view=lambda *_: None
            ),
        )
        self.stripes = Stripes(context_of(epochs=epochs), self, self.homes, StripeTotals())

    @property
    def nodes(self) -> list[str]:
        return list(self.at)

    def is_up(self, node: str) -> bool:
        return True

    async def put(self, node: str, slot: int, one: Shard, task: object) -> str:
        if node in self.failing:
            raise DiskFull(node)
        self.shards[node, one.name] = one
        return ""

    async def get(self, copy: Copy, slot: int, stripe: PartRef, span: range) -> Piece:
        if copy[0] in self.hanging:
            await asyncio.Event().wait()
        if (found := self.shards.get((copy[0], shard.name_of(stripe, copy[1])))) is None:
            raise NeverWritten(copy[0])
        self.fetched.append(found)
        self.fetched_bytes += len(span)
        return Piece(found.digests, bytes(found.content[span.start : span.stop]))

    async def ask(self, node: str, call: ShardCall, result: Any, locally: object = None) -> Any:
        own = [one for (at, _), one in self.shards.items() if at == node]
        if not isinstance(call, FindShards):
            return ShardListing([(0, one.name) for one in own], [])
        if node in self.lists_only:
            raise PeerError(node)
        return [FoundShards(tuple(one.number for one in own if one.stripe == ask.stripe)) for ask in call.asks]

    def holding(self, body: bytes, without: Sequence[int] = ()) -> PartRef:
        stripe = PartRef(sha256([body]), len(body), self.code)
        for one in shard.split(stripe, [body]):
            if one.number not in without:
                self.shards[self.at[one.number], one.name] = one
        return stripe

    def left_after_a_pass(
        self, advanced: AdvancedSettings = ADVANCED_DEFAULTS, schedule: PassSchedule | None = None
    ) -> int:
        async def denials(asks: Sequence[StripeQuery]) -> tuple[list[object], float]:
            return [{} if ask.stripe in self.garbage else None for ask in asks], 0.0

        async def named(stripes: Sequence[tuple[int, PartRef]]) -> list[tuple[int, PartRef]]:
            return [each for each in stripes if each[1] not in self.garbage]

        due: Any = SimpleNamespace(among=denials, named_among=named, first_live=min)
        topology, pace = seen_by("n0", ReplicaSet(("n0",), 1)), RepairPacer(RealClock(), 2**40)
        one = Repairer(
            context_of(advanced, topology=topology, liveness=due),
            self,
            self.homes,
            due,
            self.totals,
            retire=Mock(),
            schedule=schedule or schedule_on(RealClock()),
            pace=pace,
        )
        asyncio.run(one.run_pass())
        return one.report.left


@pytest.mark.parametrize(("racks", "failing", "is_stored"), [(0, 1, True), (0, 2, False), (3, 0, True), (3, 1, False)])
def test_a_write_needs_enough_shards_to_survive_the_loss_of_a_node_or_a_rack(
    racks: int, failing: int, is_stored: bool
) -> None:
    cluster = Cluster(RS, racks)
    cluster.failing = set(cluster.at[:failing])
    assert asyncio.run(cluster.stripes.try_to_store(0, PartRef("0" * 64, 4, RS), [b"body"])) == is_stored


def test_a_read_does_not_wait_for_a_holder_that_hangs_and_asks_for_one_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gathering, "HEDGE_S", 0.01)
    cluster, body = Cluster(RS), bytes(range(200))
    stripe, cluster.hanging = cluster.holding(body), {cluster.at[1]}
    assert asyncio.run(asyncio.wait_for(cluster.stripes.read(0, stripe, range(200)), 20)) == body
    assert [one.number for one in cluster.fetched] == [0, 2, 3, 4]


@pytest.mark.parametrize("span", [range(7, 9), range(45, 55), range(49, 151), range(200)])
def test_a_read_fetches_only_its_own_bytes(span: range) -> None:
    cluster, body = Cluster(RS), bytes(range(200))
    assert asyncio.run(cluster.stripes.read(0, cluster.holding(body), span)) == bytes(span)
    assert cluster.fetched_bytes == len(span)


@given(
    st.sampled_from([RS, LRC, Code(1, 0, 2, "")]),
    st.sets(st.integers(0, 201), min_size=2, max_size=2),
    st.dictionaries(st.integers(0, 9), st.sampled_from(["lost", "hanging", "moved"]), max_size=2),
)
def test_any_range_is_read_whatever_happens_to_two_shards(code: Code, ends: set[int], faults: dict[int, str]) -> None:
    cluster, span = Cluster(code), range(*sorted(ends))
    stripe = cluster.holding(bytes(range(201)))
    for index, node in enumerate(cluster.at):
        name = shard.name_of(stripe, index)
        if faults.get(index) == "hanging":
            cluster.hanging.add(node)
        elif faults.get(index) == "moved":
            cluster.shards[cluster.at[index - 1], name] = cluster.shards.pop((node, name))
        elif faults.get(index) == "lost":
            del cluster.shards[node, name]
    with patch.object(gathering, "HEDGE_S", 0.001):
        assert asyncio.run(asyncio.wait_for(cluster.stripes.read(0, stripe, span), 20)) == bytes(span)


def test_ranges_of_different_writes_are_not_combined() -> None:
    cluster = Cluster(RS)
    stripe = cluster.holding(b"a" * 200)
    cluster.shards[cluster.at[1], shard.name_of(stripe, 1)] = shard.split(stripe, [b"b" * 200])[1]
    with pytest.raises(ChecksumMismatch, match="different writes"):
        asyncio.run(cluster.stripes.read(0, stripe, range(45, 55)))


def test_a_stripe_is_not_called_lost_while_a_node_has_not_answered() -> None:
    cluster = Cluster(RS)
    stripe, cluster.lists_only = cluster.holding(b"body", without=(0, 1, 2)), {cluster.at[0]}
    with pytest.raises(NoQuorum):
        asyncio.run(cluster.stripes.read(0, stripe, range(4)))


def test_a_lost_stripe_that_is_read_from_the_origin_is_stored_again() -> None:
    async def archived(stripe: PartRef) -> bytes:
        return b"body"

    cluster = Cluster(RS)
    stripe = cluster.holding(b"body", without=range(6))
    assert asyncio.run(cluster.stripes.read(0, stripe, range(1, 3), archived)) == b"od"
    assert len(cluster.shards) == 6


def test_one_shard_of_a_local_code_is_rebuilt_from_its_group() -> None:
    cluster = Cluster(LRC)
    cluster.holding(bytes(range(200)), without=[4])
    assert (cluster.left_after_a_pass(), len(cluster.shards)) == (0, 10)
    assert [one.number for one in cluster.fetched] == [3, 5, 7]


def test_the_stripe_with_the_fewest_spare_shards_is_repaired_first() -> None:
    cluster = Cluster(RS)
    stripes = [cluster.holding(b"%d" % at, without) for at, without in enumerate(([5], [4, 5], [3]))]
    cluster.left_after_a_pass(AdvancedSettings(part_concurrency=1))
    assert cluster.fetched[0].stripe == stripes[1]


@pytest.mark.parametrize("trouble", ["failing", "lists_only"])
def test_a_pass_reports_a_stripe_that_it_could_not_make_whole(trouble: str) -> None:
    cluster = Cluster(RS)
    cluster.holding(b"body", without=[5])
    setattr(cluster, trouble, set(cluster.at[5:] if trouble == "failing" else cluster.at[:2]))
    assert cluster.left_after_a_pass() == 1


def test_a_stripe_with_too_few_shards_to_read_is_damaged_unless_it_is_garbage_and_holds_up_no_move() -> None:
    cluster = Cluster(RS)
    cluster.holding(b"lost", without=(0, 1, 2))
    cluster.garbage = {cluster.holding(b"half collected", without=(0, 1, 2))}
    assert (cluster.left_after_a_pass(), cluster.totals.damaged) == (0, 1)


def test_a_repair_pass_is_due_when_a_node_stops_draining() -> None:
    async def one_pass() -> bool:
        passes.append(liveness.draining)
        return True

    liveness, passes = Liveness(Sender("n0", 1), ["n1"], RealClock()), list[bool]()
    topology = seen_by("n0", ReplicaSet(("n0", "n1"), 2))
    schedule = PassSchedule(topology, liveness, RealClock(), every_s=3600, again_s=1)
    for is_draining in (True, True, False, False):
        liveness.draining = is_draining
        asyncio.run(schedule.run_if_due(one_pass))
    assert passes == [True, False]


def test_a_full_batch_of_garbage_does_not_keep_other_stripes_from_repair() -> None:
    cluster = Cluster(RS)
    cluster.garbage = {cluster.holding(b"deleted", without=(4, 5))}
    needed = cluster.holding(b"body", without=[5])
    assert [cluster.left_after_a_pass(AdvancedSettings(stripes_batch=1)) for _ in range(2)] == [1, 0]
    assert (cluster.at[5], shard.name_of(needed, 5)) in cluster.shards


def test_passes_do_not_back_off_while_each_repairs_a_full_batch() -> None:
    cluster, left = Cluster(RS), list[int]()
    schedule = schedule_on(SimpleNamespace(monotonic_s=left.__len__))  # a second for each call
    for size_bytes in range(1, 6):
        cluster.holding(bytes(size_bytes), without=[5])
    while len(left) < 5:
        left.append(cluster.left_after_a_pass(AdvancedSettings(stripes_batch=1), schedule))
    assert left == [4, 3, 2, 1, 0]
