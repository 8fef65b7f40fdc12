"""Chooses the scenario of a seed. Most seeds draw one; some take one of the group "corners", in rotation.

A corner needs several settings and faults to coincide, which independent draws bring about too seldom. The seed still
decides its limits, its timing and what clients do. Seeds from 1,000,000 on draw changes of membership as well,
those from 2,000,000 on erasure codes, and those from 3,000,000 on changes in brief runs. Those from 4,000,000 on add
glitches to what the first three ranges draw.
"""

from dataclasses import replace
from functools import cache
from typing import Final

from tracegen.core.scenario import SCENARIOS, Scenario, load
from tracegen.search.swarm import draw_changes, draw_codes, draw_glitches
from tracegen.search.swarm.draw import draw
from tracegen.search.swarm.patience import asks_for_patience, hanging

GROUP: Final = "corners"
EVERY: Final = 3
"""One in this many seeds."""


@cache
def corners() -> tuple[Scenario, ...]:
    """The scenarios of the group, by name."""
    return tuple(
        each
        for each in map(load, sorted(SCENARIOS.glob("*/*.toml"), key=lambda file: file.name))
        if each.group == GROUP
    )


def scenario_of(seed: int) -> Scenario:
    """The scenario that the swarm simulates with this seed."""
    if seed in draw_glitches.SEEDS:
        return draw_glitches.draw_with_glitches(seed)
    if seed in draw_changes.SEEDS:
        return draw_changes.with_changes(seed, draw(seed))
    if seed in draw_changes.BRIEF_SEEDS:
        return draw_changes.brief(seed)
    if seed in draw_codes.SEEDS:
        return draw_codes.with_a_code(seed, draw(seed))
    if seed % EVERY == 0:
        return replace(corners()[seed // EVERY % len(corners())], seed=seed)
    return hanging(seed) if asks_for_patience(seed) else draw(seed)
