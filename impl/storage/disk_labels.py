"""Identification of a node's disks from their labels, so that no disk is missed or mistaken for another.

The disks of a node are numbered from 1 at its first start, in the order of the configuration, and keep their numbers
wherever they are mounted later. Each disk's database stores the disk's own number and the list of all disks. Slots are
placed by the numbers and weights of the first start (`place_on_disks`). As with the cluster's own table, the first
configuration wins: if a slot silently moved to another disk, its acceptor would forget its promises.

Labels are written in two phases, and the node does not vote until both have finished. First the list is written to all
disks (they are *named*). Then each disk records that all disks have the list (it is *finalized*). An empty disk beside
a finalized disk is therefore a replacement, whereas an empty disk beside a disk that is only named belongs to a first
start that crashed.

`DiskEntry.disk_generation` counts how often a number was given to an empty disk, so a disk with a lower count has been
permanently replaced. A replacement gets its number in the transaction that begins the node's new disk generation
(records.py). Until then the replacement stays empty, however often the node tries to start.

From cluster version 2, the disk table supersedes this list once it is written (impl/protocol/disks.py). The list is
still kept up to date, so that a node whose tables were deleted refuses to start with fewer disks.

This module is pure, and `identify` is its entry point. `disks.py` reads and writes the labels.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from impl.base.errors import ConfigError

FIRST: Final = 1


class DiskEntry(msgspec.Struct, frozen=True, array_like=True):
    """An entry in a node's list of disks."""

    disk: int
    node_id: str
    weight: float
    disk_generation: int = 1


class DiskLabel(msgspec.Struct, frozen=True):
    """The identity that a disk records in its own database.

    Attributes:
        disk: The disk's number within its node, or 0 if it has none yet.
        is_finalized: Whether all disks of the node are known to have stored the list of disks.
        is_used: Whether a node has recorded a start or a disk generation on the disk.
        listed: All disks of the node.
    """

    disk: int = 0
    is_finalized: bool = False
    is_used: bool = False
    listed: tuple[DiskEntry, ...] = ()


class ConfiguredDisk(msgspec.Struct, frozen=True):
    """A disk in the configuration."""

    path: Path
    weight: float


class DiskNumbers(msgspec.Struct, frozen=True):
    """The assignment of disk numbers to a node's configured disks.

    Attributes:
        disks: The number of each disk, in the order of the configuration.
        listed: The node's list of disks.
        fresh: The numbers that were assigned to empty replacement disks.
    """

    disks: tuple[int, ...]
    listed: tuple[DiskEntry, ...]
    fresh: frozenset[int] = frozenset()


def identify(node_id: str, configured: Sequence[ConfiguredDisk], labels: Sequence[DiskLabel]) -> DiskNumbers:
    """Determine the number of each configured disk from the labels found on the disks.

    `labels[i]` is the label of `configured[i]`. At the first start, disks are numbered in order. At a later start, an
    empty disk takes the number of a missing disk, preferably one of the same weight.

    Raises:
        ConfigError: A disk belongs to another node, appears twice or was replaced earlier, or the number or the weights
            of the disks differ from the recorded list.
    """
    for place, label in zip(configured, labels, strict=True):
        owner = label.listed[0].node_id if label.listed else node_id
        if owner != node_id:
            raise ConfigError(f"{place.path}: holds the data of node {owner}, not of {node_id}; check disks[].path")
    finalized = [label for label in labels if label.is_finalized]
    if not finalized:
        return _first_start(node_id, configured, labels)
    listed = _newest(finalized)
    _check_count(node_id, configured, labels, listed)
    disks = _known(configured, labels, listed)
    fresh = set()
    for at, (place, label) in enumerate(zip(configured, labels, strict=True)):
        if disks[at]:
            continue
        if label.is_used:
            raise ConfigError(
                f"{place.path}: holds data of a node that had this disk only, and {node_id} has several; "
                "check disks[].path"
            )
        free = [disk for disk in listed if disk not in disks]
        disks[at] = next((disk for disk in free if listed[disk].weight == place.weight), free[0])
        fresh.add(disks[at])
    for place, disk in zip(configured, disks, strict=True):
        if listed[disk].weight != place.weight:
            raise ConfigError(
                f"{place.path}: weight is {place.weight:g} but the node was initialised with {listed[disk].weight:g}; "
                "set it back"
            )
    return DiskNumbers(tuple(disks), tuple(listed.values()), frozenset(fresh))


def _first_start(node_id: str, configured: Sequence[ConfiguredDisk], labels: Sequence[DiskLabel]) -> DiskNumbers:
    for place, label in zip(configured, labels, strict=True):
        if label.is_used and len(configured) > 1:
            raise ConfigError(
                f"{place.path}: holds the data of a node with one disk, and {node_id} is given {len(configured)}; "
                "give it this one only, and use `amberio disk add` once the cluster is finalized"
            )
    numbers = tuple(range(FIRST, FIRST + len(configured)))
    listed = tuple(DiskEntry(disk, node_id, place.weight) for disk, place in zip(numbers, configured, strict=True))
    return DiskNumbers(numbers, listed)


def _newest(finalized: Sequence[DiskLabel]) -> dict[int, DiskEntry]:
    """Return, for each disk number, the entry with the highest disk generation in any of the labels."""
    newest: dict[int, DiskEntry] = {}
    for label in finalized:
        for disk in label.listed:
            if disk.disk not in newest or newest[disk.disk].disk_generation < disk.disk_generation:
                newest[disk.disk] = disk
    return dict(sorted(newest.items()))


def _check_count(
    node_id: str, configured: Sequence[ConfiguredDisk], labels: Sequence[DiskLabel], listed: dict[int, DiskEntry]
) -> None:
    if len(configured) == len(listed):
        return
    unknown = [str(place.path) for place, label in zip(configured, labels, strict=True) if not label.disk]
    hint = f"; {', '.join(unknown)} is not one of them" if unknown else ""
    raise ConfigError(
        f"initial_cluster.nodes: {node_id} is given {_disks(len(configured))} but was initialised with "
        f"{len(listed)}{hint}; set the list back, and use `amberio disk` once the cluster is finalized"
    )


def _known(
    configured: Sequence[ConfiguredDisk], labels: Sequence[DiskLabel], listed: dict[int, DiskEntry]
) -> list[int]:
    """Return the number in each disk's label, or 0 for an unlabelled disk.

    Raises:
        ConfigError: A disk was replaced earlier, or appears twice.
    """
    disks = [0] * len(labels)
    for at, label in enumerate(labels):
        if not label.disk:
            continue
        own = next(disk for disk in label.listed if disk.disk == label.disk)
        if own.disk_generation < listed[label.disk].disk_generation:
            raise ConfigError(
                f"{configured[at].path}: was replaced by another disk and is out of date; "
                "use that one, or empty this one"
            )
        if label.disk in disks:
            other = configured[disks.index(label.disk)].path
            raise ConfigError(f"{configured[at].path}: is the same disk as {other}, or a copy of it; remove one")
        disks[at] = label.disk
    return disks


def _disks(count: int) -> str:
    return "1 disk" if count == 1 else f"{count} disks"


def renewed(numbers: DiskNumbers) -> tuple[DiskEntry, ...]:
    """Return the list of disks with the disk generation of each empty replacement increased by one.

    Once this list is stored, the node refuses the disks that were replaced.
    """
    return tuple(
        msgspec.structs.replace(disk, disk_generation=disk.disk_generation + 1) if disk.disk in numbers.fresh else disk
        for disk in numbers.listed
    )
