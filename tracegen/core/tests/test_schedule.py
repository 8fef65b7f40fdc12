"""The fault schedule of a seed: always the same, always within its bounds, and every node is hit in turn."""

import dataclasses
import itertools
import random
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tracegen.core.nemesis import FaultSpec
from tracegen.core.scenario import Scenario
from tracegen.faults.overlap import may_overlap
from tracegen.faults.registry import NEMESES, OF_LINKS
from tracegen.faults.schedule import PlannedFault, draw_spec, plan, targets

SEEDS = st.integers(0, 2**32)
TARGETS = ("random", "next", "minority", "n2")


@st.composite
def fault_specs(draw: st.DrawFn) -> FaultSpec:
    for_s, jitter_s = draw(st.floats(0.1, 3)), draw(st.floats(0, 2))
    return FaultSpec(
        nemesis=draw(st.sampled_from(list(NEMESES))),
        at_s=draw(st.floats(0, 5)),
        for_s=for_s,
        jitter_s=jitter_s,
        target=draw(st.sampled_from(TARGETS)),
        times=draw(st.integers(1, 4)),
        every_s=for_s + 2 * jitter_s + draw(st.floats(0, 2)),
        direction=draw(st.sampled_from(("in", "out"))),
    )


def scenario_of(faults: list[FaultSpec], nodes: int = 3) -> Scenario:
    names = tuple(f"n{number}" for number in range(1, nodes + 1))
    return Scenario("x", "description", "group", 60.0, 1, faults=tuple(faults), nodes=names, path=Path("x.toml"))


@given(st.lists(fault_specs(), max_size=4), SEEDS)
def test_a_seed_makes_the_same_schedule_every_time(faults: list[FaultSpec], seed: int) -> None:
    assert plan(scenario_of(faults), seed) == plan(scenario_of(faults), seed)


@given(st.lists(fault_specs(), max_size=4), SEEDS, st.integers(2, 7))
def test_faults_come_in_order_and_are_over_when_the_file_says(faults: list[FaultSpec], seed: int, nodes: int) -> None:
    planned = plan(scenario_of(faults, nodes), seed)
    assert len(planned) == sum(fault.times for fault in faults)
    assert [fault.start_s for fault in planned] == sorted(fault.start_s for fault in planned)
    for fault in planned:
        assert fault.start_s >= 0
        assert fault.end_s <= max(fault.spec.ends_s, fault.spec.for_s) + 1e-6
        assert set(fault.nodes) <= {f"n{number}" for number in range(1, nodes + 1)} and fault.nodes


@pytest.mark.parametrize("kind", ["kill", "power_cut"])
def test_a_preset_hits_one_node_unless_its_name_says_all(kind: str) -> None:
    rng, nodes = random.Random(1), ("n1", "n2", "n3")
    assert [len(targets(draw_spec(name, rng, 1.0), nodes, rng, 0)) for name in (kind, f"{kind}_all")] == [1, 3]


@pytest.mark.parametrize(
    ("faults", "is_allowed"),
    [
        ("kill n1, pause n2, clock_jump n3", True),
        ("partition n1, kill n2", True),
        ("delay n1, slow_disk n2", True),
        ("kill n1, pause n1", False),
        ("partition n1, delay n2", False),
        ("partition n1, kill n2, pause n3", False),
        ("partition_bridge n1, kill n2", False),
        ("one_way n1, pause n2", False),
        ("disk_restored n1, bit_flip n2", False),
        ("disk_full n1, kill n2, kill n3", False),
    ],
)
def test_faults_overlap_only_if_each_keeps_its_evidence(faults: str, is_allowed: bool) -> None:
    planned = [
        PlannedFault(kind, draw_spec(kind, random.Random(1), 1.0), (node,), (), 0.0, 1.0, "")
        for kind, node in map(str.split, faults.split(","))
    ]
    assert may_overlap(planned, ("n1", "n2", "n3")) == is_allowed


@given(fault_specs(), SEEDS)
def test_the_injections_of_one_fault_do_not_overlap(spec: FaultSpec, seed: int) -> None:
    # a fault that would begin before the load begins with it instead, and could get too close to the next injection
    planned = plan(scenario_of([dataclasses.replace(spec, at_s=spec.at_s + spec.jitter_s)]), seed)
    for earlier, later in itertools.pairwise(planned):
        assert earlier.end_s <= later.start_s + 1e-6


@given(st.lists(fault_specs(), min_size=1, max_size=3), fault_specs(), SEEDS)
def test_adding_a_fault_does_not_move_the_others(faults: list[FaultSpec], more: FaultSpec, seed: int) -> None:
    before = plan(scenario_of(faults), seed)
    after = plan(scenario_of([*faults, more]), seed)
    assert set(before) <= set(after)


@given(fault_specs(), SEEDS, st.integers(2, 7))
def test_only_network_faults_have_links_and_these_cross_the_partition(spec: FaultSpec, seed: int, nodes: int) -> None:
    for fault in plan(scenario_of([spec], nodes), seed):
        if spec.nemesis not in OF_LINKS:
            assert fault.links == ()
            continue
        assert all((a in fault.nodes) != (b in fault.nodes) for a, b in fault.links)
        cut = len(fault.nodes) * (nodes - len(fault.nodes))
        if spec.nemesis == "one_way":
            assert len(fault.links) == cut
            assert all((a in fault.nodes) == (spec.direction == "out") for a, _ in fault.links)
        else:
            assert set(fault.links) == {(b, a) for a, b in fault.links}
            assert len(set(fault.links)) == 2 * cut


@given(SEEDS)
def test_the_target_next_hits_every_node_before_it_repeats_one(seed: int) -> None:
    spec = FaultSpec("kill", 0.0, 1.0, target="next", times=3, every_s=2.0)
    assert {fault.nodes[0] for fault in plan(scenario_of([spec]), seed)} == {"n1", "n2", "n3"}


@given(SEEDS, st.integers(2, 9))
def test_a_minority_leaves_a_majority(seed: int, nodes: int) -> None:
    (fault,) = plan(scenario_of([FaultSpec("partition", 0.0, 1.0, target="minority")], nodes), seed)
    assert len(fault.nodes) * 2 < nodes or nodes == 2


def test_every_node_is_hit_by_some_seed() -> None:
    spec = FaultSpec("kill", 0.0, 1.0)
    assert {plan(scenario_of([spec]), seed)[0].nodes[0] for seed in range(30)} == {"n1", "n2", "n3"}


def test_a_coordinator_is_only_known_when_the_cluster_runs() -> None:
    (fault,) = plan(scenario_of([FaultSpec("kill", 0.0, 1.0, target="coordinator")]), 1)
    assert fault.nodes == () and fault.links == ()


def test_a_bridge_is_all_that_joins_two_halves() -> None:
    spec = FaultSpec("partition", 0.0, 1.0, target="n2", shape="bridge")
    (fault,) = plan(scenario_of([spec], 5), 1)
    left, right = ("n1", "n3"), ("n4", "n5")
    assert set(fault.links) == {(a, b) for a in left for b in right} | {(b, a) for a in left for b in right}


@given(st.integers(4, 9))
def test_in_a_ring_each_node_reaches_the_one_before_and_the_one_after_it(nodes: int) -> None:
    (fault,) = plan(scenario_of([FaultSpec("partition", 0.0, 1.0, target="all", shape="ring")], nodes), 1)
    names = [f"n{number}" for number in range(1, nodes + 1)]
    for at, node in enumerate(names):
        reached = {other for other in names if other != node and (node, other) not in fault.links}
        assert reached == {names[at - 1], names[(at + 1) % nodes]}
