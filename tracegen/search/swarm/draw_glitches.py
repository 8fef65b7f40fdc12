"""Adds glitches to a drawn scenario, for the seeds of a range of their own. Pure."""

import random
from dataclasses import replace
from typing import Final

from tracegen.core.fault_spec import FaultSpec
from tracegen.core.scenario import Scenario
from tracegen.search.swarm.draw import draw
from tracegen.search.swarm.draw_changes import with_changes
from tracegen.search.swarm.draw_codes import with_a_code

SEEDS: Final = range(4_000_000, 5_000_000)
PERIODS_S: Final = (0.3, 1.0, 3.0)
LONGEST_MS: Final = (100.0, 500.0, 1500.0)


def draw_with_glitches(seed: int) -> Scenario:
    """A quarter of these change their membership, and a quarter have an erasure code."""
    rng, scenario = random.Random(f"{seed}/swarm/glitches"), draw(seed)
    if extend := rng.choice((None, None, with_changes, with_a_code)):
        scenario = extend(seed, scenario)
    period_s, delay_ms = rng.choice(PERIODS_S), rng.choice(LONGEST_MS)
    glitches = FaultSpec("glitches", 0.0, scenario.duration_s, target="all", period_s=period_s, delay_ms=delay_ms)
    # whether an old copy of a disk is noticed depends on what has got through
    others = (fault for fault in scenario.faults if fault.nemesis != "disk_restored")
    return replace(scenario, faults=(*others, glitches))
