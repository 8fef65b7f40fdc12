"""Draws a run from a seed: from the scenarios that come with the harness, or from what a plug-in declares. Pure."""

import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from tracegen.core.nemesis import FaultSpec
from tracegen.core.scenario import Rotation, Scenario
from tracegen.core.system import System
from tracegen.faults.registry import ARCHIVE_NEMESES, LOSES_COPIES, OF_LINKS, PRESETS, errors_in
from tracegen.faults.schedule import draw_spec
from tracegen.systems.amberio.scenario import AmberioScenario
from tracegen.systems.loading import default_scenario

CROSSED_SHARE: Final = 0.6
QUIET_S: Final = 1.0
"""The least time between two faults of the same sort, so that their effects can be told apart."""
APART: Final = ({"loss", "delay"}, {"loss", "drop"})
"""Faults that exclude each other in a run: links use either the kernel's packet filters or the harness's proxies."""
PLUGIN_RUN_S: Final = 12.0
PLUGIN_FAULTS_MAX: Final = 5
ROTATION_SHARE: Final = 0.3
MUTANTS: Final = "mutants"
"""The group of scenarios that were made for one mutant each."""


def draw(
    seed: int, catalogue: Sequence[AmberioScenario], is_able: Callable[[AmberioScenario], bool]
) -> AmberioScenario:
    """The scenario for this seed, from those in the catalogue that the backend supports."""
    able = [scenario for scenario in catalogue if scenario.group != MUTANTS and is_able(scenario)]
    rng = random.Random(f"{seed}/soak")
    base = rng.choice(able)
    others = [fault for other in able if other is not base for fault in other.faults if may_join(fault, base)]
    faults, says = base.faults, base.says
    if others and rng.random() < CROSSED_SHARE:
        more = rng.choice(others)
        faults = (*faults, more)
        says = f"{says} And {more.nemesis} of {more.target} at {more.at_s:g} s."
    return replace(base, name=f"soak-{base.name}", says=says, seed=seed, faults=faults, prefix=base.key_prefix)


def draw_for(system: System, seed: int) -> Scenario:
    """One of a plug-in's workloads, with built-in faults at random times, or with all its faults in random order."""
    rng = random.Random(f"{seed}/soak")
    workload = rng.choice([each if isinstance(each, str) else each.name for each in system.workloads] or [""])
    base = default_scenario(system, duration_s=PLUGIN_RUN_S, workload=workload)
    assert base.rotation is not None
    names = rng.sample(base.rotation.faults, len(base.rotation.faults))
    base = replace(base, name=f"soak-{base.name}", seed=seed, rotation=Rotation(tuple(names)))
    built_in = [name for name in names if name in PRESETS and name not in system.own_faults()]
    planned = replace(base, says="Faults at random times.", rotation=None)
    for name in rng.choices(built_in, k=PLUGIN_FAULTS_MAX) if built_in else ():
        fault = draw_spec(name, rng, Rotation.for_s)
        fault = replace(fault, at_s=round(rng.uniform(QUIET_S, PLUGIN_RUN_S - fault.for_s), 2))
        if may_join(fault, planned):
            planned = replace(planned, faults=(*planned.faults, fault))
    return planned if planned.faults and rng.random() >= ROTATION_SHARE else base


def may_join(fault: FaultSpec, base: Scenario) -> bool:
    """Can this fault be added? The scenario must have its targets, and it must not conflict with the other faults."""
    if any(errors_in(fault, base)) or (fault.nemesis in OF_LINKS and len(base.nodes) < 2):
        return False
    if fault.nemesis in LOSES_COPIES and isinstance(base, AmberioScenario) and base.cluster.changes != "none":
        return False  # beside a node that is declared dead, that is one loss too many
    if any({fault.nemesis, other.nemesis} in APART for other in base.faults):
        return False
    return all(may_meet(fault, other) for other in base.faults)


def may_meet(one: FaultSpec, other: FaultSpec) -> bool:
    """Faults of the same sort (nodes, links, or one kind at the archive) must not overlap in time.

    Two must not both destroy copies.
    """
    if {one.nemesis, other.nemesis} <= LOSES_COPIES:
        return False
    if _sort(one) != _sort(other):
        return True
    first, second = sorted((one, other), key=lambda fault: fault.at_s)
    return first.ends_s + QUIET_S <= second.at_s - second.jitter_s


def _sort(fault: FaultSpec) -> str:
    if fault.nemesis in ARCHIVE_NEMESES:
        return fault.nemesis
    return "links" if fault.nemesis in OF_LINKS else "nodes"
