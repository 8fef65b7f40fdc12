"""Decides which faults may be active at the same time, so that none spoils the evidence of another. Pure."""

import itertools
from collections.abc import Sequence

from tracegen.faults.disk import DiskRestored
from tracegen.faults.registry import declaration
from tracegen.faults.schedule import PlannedFault, links


def may_overlap(faults: Sequence[PlannedFault], nodes: tuple[str, ...]) -> bool:
    """Return whether these faults can all be active at once without spoiling each other's evidence.

    The faults must be built in, and their targets must be known. `nodes` are all nodes of the cluster.
    """
    kinds = [declaration(fault.spec.nemesis) for fault in faults]
    if any(kind.is_exclusive for kind in kinds):
        return len(faults) == 1
    if any(set(one.nodes) & set(other.nodes) for one, other in itertools.combinations(faults, 2)):
        return False
    if sum(kind.breaks_links for kind in kinds) > 1:  # they share links, and the first to end would open those
        return False
    if sum(kind.loses_copies or kind is DiskRestored for kind in kinds) > 1:
        return False
    return all(_shows(fault, [other for other in faults if other is not fault], nodes) for fault in faults)


def _shows(fault: PlannedFault, others: Sequence[PlannedFault], nodes: tuple[str, ...]) -> bool:
    """Return whether the effect of a fault can still be observed while the other faults are active."""
    kind = declaration(fault.spec.nemesis)
    if kind.needs_writes:
        return 2 * sum(len(other.nodes) for other in others) < len(nodes)
    stopped = {node for other in others if declaration(other.spec.nemesis).stops_nodes for node in other.nodes}
    if not kind.breaks_links or not stopped:
        return True
    return not kind.needs_peers and any(stopped.isdisjoint(link) for link in links(fault.spec, fault.nodes, nodes))
