"""Draws a run from a seed: a scenario that comes with the harness, often with a fault of another one. Pure."""

import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from tracegen.core.fault_spec import ARCHIVE_NEMESES, LOSES_COPIES, NODES_FOR, FaultSpec
from tracegen.core.scenario import Scenario
from tracegen.core.schedule import OF_LINKS

CROSSED_SHARE: Final = 0.6
QUIET_S: Final = 1.0
"""The least time between two faults of the same sort, so that their effects can be told apart."""
APART: Final = ({"loss", "delay"}, {"loss", "drop"})
"""Faults that exclude each other in a run: links use either the kernel's packet filters or the harness's proxies."""
MUTANTS: Final = "mutants"
"""The group of scenarios that were made for one mutant each."""


def draw(seed: int, catalogue: Sequence[Scenario], is_able: Callable[[Scenario], bool]) -> Scenario:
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


def may_join(fault: FaultSpec, base: Scenario) -> bool:
    """Can this fault be added? The scenario must have its targets, and it must not conflict with the other faults."""
    nodes = base.cluster.node_ids
    named = set(fault.target.split("+")) - {"random", "next", "minority", "coordinator", "all"}
    has_all = named <= set(nodes) and len(nodes) >= NODES_FOR[fault.shape]
    if fault.nemesis in OF_LINKS:
        has_all = has_all and len(nodes) > 1
    if fault.nemesis in ARCHIVE_NEMESES:
        is_late = fault.nemesis == "archive_late" and fault.late_s >= base.archive.request_lifetime_s
        has_all = has_all and base.archive.kind == "s3" and not is_late
    if fault.nemesis in LOSES_COPIES and base.cluster.changes != "none":
        return False  # beside a node that is declared dead, that is one loss too many
    if any({fault.nemesis, other.nemesis} in APART for other in base.faults):
        return False
    return has_all and fault.ends_s <= base.duration_s and all(may_meet(fault, other) for other in base.faults)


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
