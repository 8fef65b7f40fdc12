"""Which nodes hold a slot, and on which of their disks. Pure.

The table is computed at first init, and persisted (first wins); after that, only moves change it (membership.py). The
disks of a node have a table of their own (disks.py).

Weighted rendezvous hashing (highest random weight; Schindelhauer and Schomaker's logarithmic method for weights): each
node scores -weight / ln(u) with u drawn from a hash of (slot, node), the highest scores win. So a node's share follows
its weight, and adding or removing one moves only the slots it gains or had. A rack holds at most one replica of a slot
while there are racks left; the first node of a set is the slot's preferred coordinator.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec
import xxhash


class Site(msgspec.Struct, frozen=True):
    """A node as placement sees it: its rack, and its capacity (the sum of its disks' weights)."""

    node_id: str
    rack: str
    weight: float = 1.0


Table = tuple[tuple[str, ...], ...]
"""slot -> its replica set, preferred coordinator first."""


def place(sites: Sequence[Site], factor: int, total_slots: int) -> Table:
    """The replica set of every slot: `min(factor, len(sites))` distinct nodes each."""
    return tuple(_replicas(slot, sites, factor) for slot in range(total_slots))


def homes(slot: int, sites: Sequence[Site], width: int) -> tuple[str, ...]:
    """The node for each of the `width` shards of a slot's stripes.

    No node gets a second shard while another has none, and the racks get as equal numbers as that allows.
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
    """slot -> the number of the node's disk that keeps it; `weights` maps disk numbers to weights.

    Every slot has a disk, even if the node holds no replica of it: parts for other nodes may pass through.
    """
    if len(weights) == 1:
        return tuple(weights) * total_slots
    return tuple(rank_disks(node_id, weights, slot)[0] for slot in range(total_slots))


def rank_disks(node_id: str, weights: Mapping[int, float], slot: int) -> tuple[int, ...]:
    """The numbers of a node's disks, by their scores for a slot; the highest first."""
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
