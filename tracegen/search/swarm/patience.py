"""Some seeds test this instead of a drawn scenario: do clients notice that a node hangs?

Clients may notice drawn faults, so this needs a scenario of its own.
"""

from dataclasses import replace
from typing import Final

from tracegen.core import scenario as scenarios
from tracegen.core.scenario import Scenario

EVERY: Final = 20
"""One in this many seeds."""


def asks_for_patience(seed: int) -> bool:
    """Is this one of these seeds?"""
    return seed % EVERY == EVERY - 1


def hanging(seed: int) -> Scenario:
    """The scenario minority-hangs for this seed, shorter and with smaller bodies, as simulated time is exact."""
    usual = scenarios.find("minority-hangs")
    load = replace(usual.workload, sizes=usual.workload.sizes[:2], wait_max_s=1.0)
    faults = (replace(usual.faults[0], at_s=0.3, for_s=2.0),)
    return replace(usual, name=f"swarm-{seed}", seed=seed, duration_s=2.5, workload=load, faults=faults)
