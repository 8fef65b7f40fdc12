"""Adds changes of membership to a drawn scenario, for the seeds of a range of their own. Pure.

A change follows the last one sooner or later than a move takes, so some moves finish and some are abandoned. As in all
drawn scenarios, there is always a quorum to come back to: a node is declared dead, or the factor changed, only in runs
that lose no copies.
"""

import random
from dataclasses import replace
from itertools import count
from typing import Final

from tracegen.core.fault_spec import LOSES_COPIES
from tracegen.core.scenario import ClusterShape, Scenario
from tracegen.search.swarm.draw import draw
from tracegen.search.swarm.draw_rare import RESPONSE_MS

SEEDS: Final = range(1_000_000, 2_000_000)
BRIEF_SEEDS: Final = range(3_000_000, 4_000_000)
BRIEF_S: Final = 3.0
BRIEF_LONGER_S: Final = 1.0
LONGER_S: Final = 4.0
"""A move takes two seconds at least, as it outwaits read leases."""
LARGE: Final = 16
LARGE_SHARE: Final = 0.04
"""The share of these seeds whose cluster grows to LARGE nodes. Each costs as much as five others."""
LARGE_GRACE_S: Final = 0.1
"""The least grace period there: a node collects a part only if it can list the uploads of all nodes in half of it."""
SLOTS: Final = (2, 4, 8)
PAUSE_S: Final = (0.0, 0.6, 1.5, 3.0, 3.0)
FACTOR_MAX: Final = 5
STEPS: Final = ("add", "swap", "swap", "remove", "dead", "weight", "factor", "pause")


def with_changes(seed: int, scenario: Scenario) -> Scenario:
    """The same scenario with spare nodes and operators. It is longer, but has about as many operations."""
    rng = random.Random(f"{seed}/swarm/changes")
    nodes = LARGE if rng.random() < LARGE_SHARE else scenario.cluster.nodes + rng.randint(1, 2)
    return _with_operators(rng, scenario, nodes, LONGER_S)


def brief(seed: int) -> Scenario:
    """A short scenario on three nodes at most and a spare one, without an archive.

    It costs about half as much, and a larger share of its operations and faults meet a move.
    """
    drawn = (draw(seed + turn * len(BRIEF_SEEDS)) for turn in count())
    scenario = next(each for each in drawn if _is_small(each))
    scenario = replace(scenario, name=f"swarm-{seed}", says=f"What seed {seed} draws.", seed=seed)
    return _with_operators(random.Random(f"{seed}/swarm/changes"), scenario, scenario.cluster.nodes + 1, BRIEF_LONGER_S)


def _is_small(scenario: Scenario) -> bool:
    return scenario.cluster.nodes <= 3 and scenario.duration_s <= BRIEF_S and not scenario.archive.is_there


def _with_operators(rng: random.Random, scenario: Scenario, nodes: int, longer_s: float) -> Scenario:
    before, load = scenario.cluster, scenario.workload
    shape = replace(before, nodes=nodes, spares=nodes - before.nodes, slots=before.slots or rng.choice(SLOTS))
    if nodes == LARGE and shape.parts_grace_s:
        shape = replace(shape, parts_grace_s=max(shape.parts_grace_s, LARGE_GRACE_S))
    duration_s = round(scenario.duration_s + longer_s, 2)
    is_safe = {*LOSES_COPIES, "disk_restored"}.isdisjoint(fault.nemesis for fault in scenario.faults)
    slower, later_s = duration_s / scenario.duration_s, round(rng.uniform(0, longer_s / 2), 2)
    return replace(
        scenario,
        duration_s=duration_s,
        cluster=replace(shape, changes="; ".join(_script(rng, shape, duration_s, is_safe))),
        workload=replace(
            load,
            think_ms=round((load.think_ms + RESPONSE_MS) * slower - RESPONSE_MS, 1),
            rate_per_s=round(load.rate_per_s / slower, 1),
        ),
        faults=tuple(replace(fault, at_s=round(fault.at_s + later_s, 2)) for fault in scenario.faults),
    )


def _script(rng: random.Random, shape: ClusterShape, duration_s: float, is_safe: bool) -> list[str]:
    """Steps that the cluster has no reason to refuse."""
    active, factor = list(shape.founders), shape.factor
    may_die = is_safe and shape.min_write_replicas < shape.factor
    at_s = round(rng.uniform(0.0, 1.0), 2)
    steps = [f"sleep {at_s}"]
    first = ("add",) if shape.nodes == LARGE else ("add", "swap", "swap")
    while at_s < duration_s - 1:
        out = [node for node in shape.node_ids if node not in active]
        coming = out if shape.nodes == LARGE else rng.sample(out, min(len(out), rng.randint(1, 2)))
        going = rng.sample(active, min(len(active), rng.randint(1, max(2, len(active) // 2))))
        match rng.choice(STEPS if steps[1:] else first):
            case "add" if coming:
                step, active = f"add {' '.join(coming)}", active + coming
            case "swap" if coming:
                step = rng.choice(("add {1}, remove {0}", "replace {0} {1}")).format(going[0], coming[0])
                active = [*_without(active, going[:1]), coming[0]]
            case "remove" if len(active) - len(going) >= factor:
                step, active = f"remove {' '.join(going)}", _without(active, going)
            case "dead" if may_die and len(active) > factor:
                step, active, may_die = f"dead {going[0]}", _without(active, going[:1]), False
            case "factor" if is_safe and len(active) >= 3 and shape.factor > 1:
                factor = rng.randint(3, min(FACTOR_MAX, len(active)))
                step = f"factor {factor}"
            case "pause":
                step = "pause; sleep 0.3; resume"
            case _:
                step = f"weight {going[0]} {rng.choice((0.2, 5))}"
        pause_s = rng.choice(PAUSE_S)
        steps += [step, f"sleep {pause_s}"]
        at_s += pause_s + 0.2
    return steps


def _without(nodes: list[str], going: list[str]) -> list[str]:
    return [node for node in nodes if node not in going]
