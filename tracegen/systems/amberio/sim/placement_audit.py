"""Checks where a membership puts its slots against what docs/operate/membership.md promises. Pure.

A cluster with badly placed slots answers every request correctly, so no check of traces or histories notices it.
"""

import math
import random
from collections import Counter
from collections.abc import Iterator
from typing import Final

from impl.protocol.membership import Membership

DRAWS: Final = 2000
DEVIATIONS_MAX: Final = 3.5


def misplaced(first: Membership, now: Membership) -> Iterator[str]:
    """What is wrong with a membership of the cluster that began with `first`."""
    if now.move > now.epoch:
        yield f"it has the move {now.move}, which has not begun"
    dead = set(now.nodes("dead"))
    for slot, group in enumerate(now.groups):
        old, new = set(group.source.nodes), set(group.target.nodes)
        if len(old) == len(new) and len(old - new) > 1:
            yield f"the slot {slot} swaps several replicas at once"
        if len(old) == len(new) and old != new and old & dead and not (old - new) & dead:
            yield f"the slot {slot} swaps a live replica before a dead one"
        if not group.sides and group.is_claimable and group.preferred != first.groups[slot].preferred:
            yield f"{group.preferred} may claim paths of the slot {slot}, as another node could before"
    if now.is_finalized and len(now.nodes("active")) >= now.factor:
        yield from _short_of_goal(now)


def moved_needlessly(first: Membership, now: Membership, old: str, new: str) -> Iterator[str]:
    """The slots that are not where they were, if `new` has replaced `old` and nothing else has changed."""
    for slot, (before, after) in enumerate(zip(first.groups, now.groups, strict=True)):
        if {new if node == old else node for node in before.nodes} != set(after.nodes):
            yield f"the slot {slot} has moved to {', '.join(after.nodes)}, though {new} only replaced {old}"


def unfair_shares(now: Membership) -> Iterator[str]:
    """The nodes whose number of slots is far from what drawing by weight gives. Each must have a rack of its own."""
    weights = {member.node: member.weight for member in now.members if member.state == "active"}
    rng, drawn = random.Random(0), Counter[str]()
    for _ in range(DRAWS):
        drawn.update(sorted(weights, key=lambda node: rng.expovariate(weights[node]))[: now.factor])
    held, slots = Counter(node for group in now.groups for node in group.nodes), len(now.groups)
    for node, weight in weights.items():
        share = drawn[node] / DRAWS
        if abs(held[node] - share * slots) > DEVIATIONS_MAX * math.sqrt(slots * share * (1 - share)):
            yield f"{node} has {held[node]} slots, and its weight of {weight:g} is worth about {share * slots:.0f}"


def _short_of_goal(now: Membership) -> Iterator[str]:
    racks = {member.node: member.rack for member in now.members if member.state == "active"}
    yield from (f"it is finalized, and {node} is not removed" for node in now.nodes("leaving", "dead"))
    for slot, group in enumerate(now.groups):
        nodes = ", ".join(group.nodes)
        if len(group.nodes) != now.factor or len(racks.keys() & set(group.nodes)) != now.factor:
            yield f"it is finalized with the factor {now.factor}, and the slot {slot} is on {nodes}"
        elif len({racks[node] for node in group.nodes}) < min(now.factor, len(set(racks.values()))):
            yield f"the slot {slot} is on {nodes}, which share a rack while another has no replica"
        if group.write_quorum != now.write_quorum:
            yield f"it is finalized with the write quorum {now.write_quorum}, and slots have {group.write_quorum}"
