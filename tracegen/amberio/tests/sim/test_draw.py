"""Drawn scenarios: valid, healed at the end, the same for the same seed, and with all features over many seeds."""

import dataclasses
import itertools
import tomllib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.generator import base
from tracegen.amberio.scenarios.generator.base import OF_LINKS, OF_NODES, QUIET_S, are_independent, draw
from tracegen.amberio.scenarios.generator.extensions import OF_S3
from tracegen.amberio.scenarios.operations import KINDS
from tracegen.core.nemesis import FaultSpec
from tracegen.faults.registry import FOR_PLUGINS, NEMESES, OF_RELEASES, ORIGIN_NEMESES
from tracegen.faults.schedule import plan
from tracegen.runner.scenario_file import to_toml

SEEDS = st.integers(0, 2**32)
MANY = range(1000)


@given(SEEDS)
def test_every_drawn_scenario_is_a_valid_scenario_file(seed: int) -> None:
    drawn = draw(seed)
    read = scenarios.parse(tomllib.loads(to_toml(drawn)), Path("drawn.toml"))
    assert dataclasses.replace(read, path=drawn.path) == drawn


@given(SEEDS)
def test_the_same_seed_draws_the_same_scenario(seed: int) -> None:
    assert draw(seed) == draw(seed)


@given(SEEDS)
def test_every_fault_ends_before_the_load_ends(seed: int) -> None:
    drawn = draw(seed)
    assert all(fault.at_s > 0 and fault.ends_s < drawn.duration_s for fault in drawn.faults)
    assert all(fault.nodes for fault in plan(drawn, seed))
    assert all(fault.links for fault in plan(drawn, seed) if fault.spec.nemesis in OF_LINKS)


@given(SEEDS)
def test_no_two_faults_heal_each_other(seed: int) -> None:
    def spans(faults: list[FaultSpec]) -> list[tuple[float, float]]:
        return sorted((fault.at_s, fault.ends_s) for fault in faults)

    drawn = draw(seed)
    groups = [[fault for fault in drawn.faults if fault.nemesis in OF_LINKS]]
    groups += [
        [fault for fault in drawn.faults if fault.nemesis in OF_NODES and node in fault.target.split("+")]
        for node in drawn.cluster.node_ids
    ]
    for faults in groups:
        ordered = spans(faults)
        assert all(after[0] - before[1] > QUIET_S - 1e-6 for before, after in itertools.pairwise(ordered))


@given(SEEDS)
def test_a_write_quorum_always_holds_a_majority(seed: int) -> None:
    shape = draw(seed).cluster
    assert 1 <= shape.factor <= min(5, shape.nodes) and shape.factor < 2 * shape.min_write_replicas
    assert shape.min_write_replicas <= shape.factor


@pytest.mark.deep
@pytest.mark.parametrize("nemesis", ["bit_rot", "bad_sectors"])
def test_parts_are_damaged_only_where_there_are_two_copies_of_them(nemesis: str) -> None:
    damaged = [drawn for drawn in map(draw, MANY) if any(fault.nemesis == nemesis for fault in drawn.faults)]
    assert damaged
    for drawn in damaged:
        assert drawn.cluster.min_write_replicas >= 2
        assert sum(fault.nemesis in ("bit_rot", "bad_sectors") for fault in drawn.faults) == 1


@given(SEEDS)
def test_drawing_an_origin_adds_only_the_origin_and_valid_origin_faults(seed: int) -> None:
    """Some scenarios with an origin also run longer. That is switched off here."""
    was, was_long = base.ORIGIN_SHARE, base.LONG_SHARE
    try:
        base.LONG_SHARE = 0.0  # type: ignore[misc]  # as below
        base.ORIGIN_SHARE = 0.0  # type: ignore[misc]  # a constant, of all but this test
        without = draw(seed)
        base.ORIGIN_SHARE = 1.0  # type: ignore[misc]
        drawn = draw(seed)
    finally:
        base.ORIGIN_SHARE = was  # type: ignore[misc]
        base.LONG_SHARE = was_long  # type: ignore[misc]
    read = scenarios.parse(tomllib.loads(to_toml(drawn)), Path("drawn.toml"))
    assert dataclasses.replace(read, path=drawn.path) == drawn
    others = tuple(fault for fault in drawn.faults if fault.nemesis not in ORIGIN_NEMESES)
    assert dataclasses.replace(drawn, origin=without.origin, faults=others) == without
    assert all(are_independent(one, other) for one, other in itertools.combinations(drawn.faults, 2))
    assert all(0 < fault.at_s < fault.ends_s < drawn.duration_s for fault in drawn.faults)


@pytest.mark.deep
def test_a_thousand_seeds_cover_the_faults_operations_and_cluster_shapes() -> None:
    drawn = [draw(seed) for seed in MANY]
    every = {*OF_NODES, *OF_LINKS, *base.OF_ORIGINS, "bad_sectors", "disk_lost", "disk_restored", "corrupt_rows"}
    assert {fault.nemesis for one in drawn for fault in one.faults} == every
    not_drawn = {
        "memory_limit",
        "packet_loss",
        "bandwidth",
        "origin_bandwidth",
        *OF_S3,
        "glitches",
        "rivals",
        "foreign_writer",
        "finalize",
        *FOR_PLUGINS,
        *OF_RELEASES,
    }
    assert set(NEMESES) - not_drawn == every, "glitches have a range of their own, and conflicts a scenario"
    assert {fault.slows for one in drawn for fault in one.faults} == {"all", "syncs"}
    assert {fault.table for one in drawn for fault in one.faults} == {"registers", "events"}
    assert {kind for one in drawn for kind in one.workload.mix} == set(KINDS)
    assert {one.cluster.nodes for one in drawn} == {1, 2, 3, 4, 5, 6, 7}
    assert {one.cluster.factor for one in drawn} == {1, 2, 3, 4, 5}
    assert {len(one.faults) for one in drawn} == set(range(9)), "up to four, and four of the origin"
    assert any(one.workload.sizes[-1].max_bytes > 65_536 for one in drawn)
    assert any(
        fault.nemesis == "power_cut" and len(fault.target.split("+")) == one.cluster.nodes > 2
        for one in drawn
        for fault in one.faults
        if one.workload.sizes[-1].max_bytes > 65_536
    ), "a whole cluster loses its power, with bodies of all sizes"
    assert {one.workload.parts_max for one in drawn} == set(base.PARTS_MAX)
    assert {one.cluster.slots for one in drawn} == {0, 1}
    assert any(one.workload.repeat_share and one.cluster.slots for one in drawn)
