"""The variations that guided search applies to a random scenario, such as more faults or fewer keys.

A correct server must survive every result, as with newly drawn scenarios, so the rules of
`tracegen/amberio/scenarios/generator/base.py` apply here too. A variation keeps roughly the scenario's length, so that
all seeds cost about the same.
"""

import random
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from tracegen.amberio.scenarios.generator.base import OF_LINKS, OF_NODES, are_independent, draw_fault, draw_origin_fault
from tracegen.amberio.scenarios.generator.triggers import with_faults_at_events, with_rivals
from tracegen.amberio.scenarios.operations import KINDS_OF
from tracegen.amberio.scenarios.scenario import AmberioScenario, ClusterShape
from tracegen.core.nemesis import FaultSpec
from tracegen.faults.registry import ORIGIN_NEMESES

TRIES: Final = 12
FAULTS_MAX: Final = 6
KEYS_MAX: Final = 40
KINDS_BOOSTED: Final = 3

Variation = Callable[[random.Random, AmberioScenario, AmberioScenario], AmberioScenario]
"""A function that returns a variation of the first scenario, and may borrow elements from the second."""


def same_again(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` unchanged, so that only the new run's seed, and thus its timing, differs."""
    return scenario


def more_of_a_fault(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with one more fault, often of a kind that it already has, or unchanged if none fits."""
    able = _able(scenario)
    kinds = [fault.nemesis for fault in scenario.faults if fault.nemesis in able] if rng.random() < 0.6 else able
    if len(scenario.faults) >= FAULTS_MAX or not (kinds or able):
        return scenario
    return _with_fault(rng, scenario, rng.choice(kinds or able))


def other_faults(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with all its faults drawn anew, from the kinds that `other` has where possible."""
    able = _able(scenario)
    kinds = [fault.nemesis for fault in other.faults if fault.nemesis in able] or able
    varied = replace(scenario, faults=())
    for _ in range(max(1, len(scenario.faults))):
        varied = _with_fault(rng, varied, rng.choice(kinds))
    return varied


def other_replicas(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with the cluster of `other`, or with a random number of replicas and write quorum."""
    if rng.random() < 0.5:
        return _on(scenario, other.cluster)
    nodes, factor = scenario.cluster.nodes, rng.randint(1, scenario.cluster.nodes)
    return _on(scenario, ClusterShape(nodes, factor, rng.randint(factor // 2 + 1, factor)))


def more_keys(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with more keys, up to `KEYS_MAX`, so that first writes to a key happen more often."""
    load = scenario.workload
    keys = min(KEYS_MAX, load.keys * rng.randint(2, 6))
    return _loaded(scenario, keys=keys, hot_share=round(load.hot_share * rng.random(), 2))


def fewer_keys(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with a third of its keys and requests at random nodes, so that nodes compete more often."""
    keys = max(1, scenario.workload.keys // 3)
    return _loaded(scenario, keys=keys, hot_keys=min(scenario.workload.hot_keys, keys), roam=1.0)


def more_of_some_kinds(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with more weight on a few random kinds of operations, which may be new to it."""
    mix = dict(scenario.workload.mix)
    for kind in rng.sample(KINDS_OF[scenario.workload.api], KINDS_BOOSTED):
        mix[kind] = round(max(mix.get(kind, 0.0), 1.0) * rng.uniform(2.0, 8.0), 1)
    return _loaded(scenario, mix=mix)


def only_some_kinds(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with a new mix of operations: puts, and up to five other random kinds."""
    able = KINDS_OF[scenario.workload.api]
    kinds = {"put", *rng.sample(able, rng.randint(1, 5))}
    return _loaded(scenario, mix={kind: round(rng.uniform(1.0, 6.0), 1) for kind in able if kind in kinds})


def load_of_the_other(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with the API, versioning and mix of operations of `other`."""
    load = other.workload
    return _loaded(scenario, api=load.api, versioning=load.versioning, mix=load.mix)


def other_pace(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with new random timeouts, retries, node switching and pacing for its clients."""
    return _loaded(
        scenario,
        deadline_s=round(rng.uniform(0.1, 2.0), 2),
        retries=rng.randint(0, 3),
        roam=round(rng.random(), 2),
        loop=rng.choice(("open", "closed")),
    )


def faults_at_events(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with added faults that wait for trace events, unless it already has `FAULTS_MAX` faults."""
    return with_faults_at_events(rng, scenario) if len(scenario.faults) < FAULTS_MAX else scenario


def rivals_at_events(rng: random.Random, scenario: AmberioScenario, other: AmberioScenario) -> AmberioScenario:
    """Return `scenario` with competing writes that are sent while a node's task is suspended at a trace event."""
    return with_rivals(rng, scenario)


OF_ANY_SCENARIO: Final[tuple[Variation, ...]] = (same_again, faults_at_events, rivals_at_events)
"""The variations that keep cluster and load, and so also suit the scenarios of `extensions.py`."""
VARIATIONS: Final[tuple[Variation, ...]] = (
    *OF_ANY_SCENARIO,
    more_of_a_fault,
    other_faults,
    other_replicas,
    more_keys,
    fewer_keys,
    more_of_some_kinds,
    only_some_kinds,
    load_of_the_other,
    other_pace,
)


def _loaded(scenario: AmberioScenario, **changed: object) -> AmberioScenario:
    load, shape = replace(scenario.workload, **changed), scenario.cluster  # type: ignore[arg-type]
    if any(kind.startswith("multipart") for kind in load.mix):  # for the reason given in `base.draw`
        shape = replace(shape, parts_grace_s=0.0)
    return replace(scenario, workload=load, cluster=shape)


def _able(scenario: AmberioScenario) -> list[str]:
    """Return the kinds of faults that the scenario's cluster can have and survive, by the rules of `base.py`."""
    has_parts = any(size.max_bytes > 65_536 for size in scenario.workload.sizes)
    able = [*OF_NODES, *(OF_LINKS if scenario.cluster.nodes > 1 else ())]
    able += ORIGIN_NEMESES if scenario.origin.is_there else ()
    return able if has_parts and scenario.cluster.factor >= 3 else [kind for kind in able if kind != "bit_rot"]


def _with_fault(rng: random.Random, scenario: AmberioScenario, nemesis: str) -> AmberioScenario:
    for _ in range(TRIES):
        fault = _draw(rng, scenario, nemesis)
        if all(are_independent(fault, known) for known in scenario.faults):
            return replace(scenario, faults=tuple(sorted((*scenario.faults, fault), key=lambda each: each.at_s)))
    return scenario


def _draw(rng: random.Random, scenario: AmberioScenario, nemesis: str) -> FaultSpec:
    if nemesis in ORIGIN_NEMESES:
        return draw_origin_fault(rng, scenario.cluster, scenario.origin, nemesis, scenario.duration_s)
    return draw_fault(rng, scenario.cluster, nemesis, scenario.duration_s)


def _on(scenario: AmberioScenario, cluster: ClusterShape) -> AmberioScenario:
    """Move the scenario to another cluster, with those of its faults that fit it."""
    clients = scenario.cluster.nodes * scenario.workload.clients_per_node
    varied = _loaded(replace(scenario, cluster=cluster), clients_per_node=max(1, clients // cluster.nodes))
    able = _able(varied)
    return replace(varied, faults=tuple(fault for fault in scenario.faults if _fits(fault, cluster, able)))


def _fits(fault: FaultSpec, cluster: ClusterShape, able: list[str]) -> bool:
    hit = set(fault.target.split("+")) if fault.target != "all" else set()
    if fault.nemesis not in able or not hit <= set(cluster.node_ids):
        return False
    return fault.nemesis not in OF_LINKS or len(hit) <= max(1, cluster.nodes // 2)
