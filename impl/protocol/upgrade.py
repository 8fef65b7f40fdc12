"""Cluster versions: which formats the nodes of a cluster use, and when that changes. Pure; spec/upgrade/Upgrade.tla.

A start raises the disks of any earlier version to the oldest in VERSIONS, and nodes refuse peers that lack it. So the
upgrade to a release with one version needs a stop of all nodes.

A release may also support the version before its own. It then writes and sends only the formats of the cluster's
version, so nodes of two releases serve together, and a node can go back. Finalizing raises the version in two phases:

1. Every node *prepares*: its disks take the new format, which the earlier release refuses to open.
2. Then no node can go back, and one *enters* the version. The others enter it when they hear from one that has.

The version only rises, so it needs no consensus. Any node that has prepared may complete both phases.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple


class Formats(NamedTuple):
    """The network protocol and the storage formats of one cluster version.

    `release` is the first software release that supports the version.
    """

    release: str
    link_protocol: str
    sqlite_format: int
    keyvalue_format: int


VERSIONS: Final[Mapping[int, Formats]] = {
    8: Formats("1.7.0", "amberio-rpc/15", 22, 10),
}
"""The formats of each cluster version that this release supports.

An entry never changes once it is released (docs/status.md#what-stays-stable).
"""
OLDEST: Final = min(VERSIONS)
NEWEST: Final = max(VERSIONS)
UNDECIDED: Final = 0
"""The cluster version that a node reports if it has never served."""


def initial_version(wanted: int, others: Collection[str], reported: Mapping[str, int]) -> int:
    """Return the cluster version in which a node that has never served should start (spec: Start).

    If any peer has a version, the highest is used. Otherwise, if a majority of nodes is known to be undecided, the
    cluster is new and `wanted` is used. In all other cases the result is the oldest version, which is always safe,
    because the node follows any peer with a later one.

    Args:
        others: The ids of all other nodes.
        reported: The version, or UNDECIDED, of each node that has responded.
    """
    if decided := [version for version in reported.values() if version != UNDECIDED]:
        return max(decided)
    undecided = 1 + sum(node in reported for node in others)
    return wanted if 2 * undecided > len(others) + 1 else OLDEST


def obstacles(target: int, newest: Mapping[str, int | None]) -> list[str]:
    """Return a message for each node that prevents finalizing the cluster version `target`, or [] if none does.

    `newest` maps each node id to the newest version that the node supports, or to None if it is unreachable.
    """
    return [
        f"{node} is down, or cannot be reached"
        if supported is None
        else f"{node} runs a release before {VERSIONS[target].release}"
        for node, supported in sorted(newest.items())
        if supported is None or supported < target
    ]
