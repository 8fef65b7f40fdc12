"""The pure functions that choose the nodes that hold each slot, and the disk on each node.

The placement table is computed and stored when the cluster is initialised, and the first table stored wins. Afterwards
only moves change it (membership.py). The disks of a node have a separate table (disks.py).

Placement uses weighted rendezvous hashing, with Schindelhauer and Schomaker's logarithmic method. Each node scores
-weight / ln(u), where u comes from a hash of the slot and the node, and the highest scores win. A node's share
therefore follows its weight, and adding or removing a node moves only the slots that it gains or had. A rack gets a
second replica of a slot only if every rack already has one. The first node of a replica set is the slot's preferred
coordinator.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec
import xxhash


class Site(msgspec.Struct, frozen=True):
    """A node as an input to placement, with its rack and its relative capacity (the sum of its disks' weights)."""

    node_id: str
    rack: str
    weight: float = 1.0


Table = tuple[tuple[str, ...], ...]
"""The node ids of each slot's replicas, indexed by slot, with the preferred coordinator first."""


def place(sites: Sequence[Site], factor: int, total_slots: int) -> Table:
    """Return the replicas of every slot: `min(factor, len(sites))` distinct nodes, in different racks if possible."""
    return tuple(_replicas(slot, sites, factor) for slot in range(total_slots))


def homes(slot: int, sites: Sequence[Site], width: int) -> tuple[str, ...]:
    """Return the id of the node that should hold each of the `width` shards of a stripe in this slot.

    No node gets a second shard while another has none. Within that rule, shards are spread evenly over racks.
    """
    ranked = _ranked(slot, sites)
    on_node: Counter[str] = Counter()
    in_rack: Counter[str] = Counter()
    chosen = []
    for _ in range(width):
        site = min(ranked, key=lambda site: (on_node[site.node_id], in_rack[site.rack]))
        on_node[site.node_id] += 1
        in_rack[site.rack] += 1
        chosen.append(site.node_id)
    return tuple(chosen)


def place_on_disks(node_id: str, weights: Mapping[int, float], total_slots: int) -> tuple[int, ...]:
    """Return the number of the disk for each slot on a node. `weights` maps disk numbers to their weights.

    Every slot gets a disk even if the node is not its replica, because parts for other nodes may pass through.
    """
    if len(weights) == 1:
        return tuple(weights) * total_slots
    return tuple(rank_disks(node_id, weights, slot)[0] for slot in range(total_slots))


def rank_disks(node_id: str, weights: Mapping[int, float], slot: int) -> tuple[int, ...]:
    """Return a node's disk numbers in their order of preference for a slot. `weights` maps disk numbers to weights."""
    return tuple(sorted(weights, key=lambda disk: (-_score(slot, Site(f"{node_id}/{disk}", "", weights[disk])), disk)))


def _replicas(slot: int, sites: Sequence[Site], factor: int) -> tuple[str, ...]:
    ranked = _ranked(slot, sites)
    chosen: list[Site] = []
    for site in ranked:
        if len(chosen) < factor and site.rack not in {other.rack for other in chosen}:
            chosen.append(site)
    for site in ranked:
        if len(chosen) < factor and site not in chosen:
            chosen.append(site)
    assert len(chosen) == min(factor, len(sites)), "a slot has as many replicas as it can"
    return tuple(site.node_id for site in chosen)


def _ranked(slot: int, sites: Sequence[Site]) -> list[Site]:
    return sorted(sites, key=lambda site: (-_score(slot, site), site.node_id))


def _score(slot: int, site: Site) -> float:
    draw = (xxhash.xxh3_64_intdigest(f"{slot}/{site.node_id}".encode()) + 1) / (2**64 + 1)
    return -site.weight / math.log(draw)
