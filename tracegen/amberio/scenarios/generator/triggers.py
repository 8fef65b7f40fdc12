"""The addition of faults and competing writes at trace events (`sim/triggers.py`) to a random scenario."""

import random
from dataclasses import replace
from typing import Final

from tracegen.amberio.scenarios.generator.base import QUIET_S, are_independent
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.core.nemesis import ANY_EVENT, FaultSpec

FAULTS_SHARE: Final = 0.35
RIVALS_SHARE: Final = 0.35
NEMESES: Final = ("kill", "power_cut", "power_cut", "pause", "partition")
ADDED_MAX: Final = 3
HOLD_MS: Final = (40.0, 150.0, 600.0)
"""The choices for how long a node's task is suspended while a competing write runs.

The write takes less than the first of these times, and its shipment to an origin less than the last.
"""
HOLDS_OF_A_KIND: Final = (2, 5)
"""The choices for how often a task is suspended at each kind of trace event in a run, on all nodes together."""


def with_triggers(seed: int, scenario: AmberioScenario) -> AmberioScenario:
    """Return the scenario with the faults and competing writes at trace events that the seed draws, if any."""
    rng = random.Random(f"{seed}/swarm/triggers")
    has_faults, has_rivals = rng.random() < FAULTS_SHARE, rng.random() < RIVALS_SHARE
    scenario = with_faults_at_events(rng, scenario) if has_faults else scenario
    return with_rivals(rng, scenario) if has_rivals else scenario


def with_faults_at_events(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    """Return the scenario with faults that are triggered by trace events.

    Faults that waited for a write now wait for any event, and up to `ADDED_MAX` short faults are added where they fit.
    A hand-written scenario, or one with a rolled-back disk, is returned unchanged.
    """
    if not _takes_triggers(scenario):
        return scenario
    faults = [replace(each, when=ANY_EVENT) if each.when == "mid_write" else each for each in scenario.faults]
    nodes = scenario.cluster.founders
    for nemesis in rng.choices(NEMESES, k=ADDED_MAX):
        at_s = round(rng.uniform(QUIET_S, scenario.duration_s - 3 * QUIET_S), 2)
        fault = FaultSpec(nemesis, at_s, QUIET_S, target=rng.choice(nodes), when=ANY_EVENT)
        if (nodes[1:] or nemesis != "partition") and all(are_independent(fault, other) for other in faults):
            faults.append(fault)
    return replace(scenario, faults=tuple(faults))


def with_rivals(rng: random.Random, scenario: AmberioScenario) -> AmberioScenario:
    """Return the scenario with the fault `rivals` for the whole load, replacing any earlier fault of that kind.

    That fault suspends a node's task at a trace event while another client writes the same path. A hand-written
    scenario, or one with a rolled-back disk, is returned unchanged.
    """
    if not _takes_triggers(scenario):
        return scenario
    period_s = min(60.0, round(scenario.duration_s * scenario.cluster.nodes / rng.choice(HOLDS_OF_A_KIND), 2))
    rivals = FaultSpec(
        "rivals", 0.0, scenario.duration_s, target="all", period_s=period_s, delay_ms=rng.choice(HOLD_MS)
    )
    return replace(scenario, faults=(*(each for each in scenario.faults if each.nemesis != "rivals"), rivals))


def _takes_triggers(scenario: AmberioScenario) -> bool:
    """Return whether a scenario tolerates changed timing: it must be generated, and have no rolled-back disk."""
    return scenario.group == "swarm" and all(each.nemesis != "disk_restored" for each in scenario.faults)
