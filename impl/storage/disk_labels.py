"""Which disks a node has, from what each disk records about itself: so that no disk is mistaken for another, or missed.

The disks of a node are numbered from 1 at its first start, in the order of the configuration, and keep their numbers
wherever they are mounted later. Each disk's database has the whole list, and its own number. Slots are placed by the
numbers and weights of that first start (`place_on_disks`). As with the cluster's own table, the first configuration
wins: a slot that silently moves to another disk is an acceptor that has forgotten what it promised.

The list is first written to all disks (*named*), and then each disk records that all have it (*finalized*). The node
does not vote before that. So an empty disk beside a finalized one was replaced, and an empty disk beside one that is
only named belongs to a first start that crashed. `DiskEntry.disk_generation` counts how often a number was given to an
empty disk: a disk with a lower count was removed permanently. A replacement disk gets its number in the transaction in
which its node begins a new disk generation with it (records.py). Until then it is empty, however often the node tries
to start.

From cluster version 2, the disk table takes over from this list once it is written (impl/protocol/disks.py). The list
is kept up to date, so that a node whose tables were deleted refuses to start with fewer disks.

`identify` is the rule, and pure; `disks.py` reads and writes what a disk records.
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
    """What a disk records about itself: its number (0 if it has none), the list, and whether it was ever used."""

    disk: int = 0
    is_finalized: bool = False
    is_used: bool = False
    listed: tuple[DiskEntry, ...] = ()


class ConfiguredDisk(msgspec.Struct, frozen=True):
    """A disk in the configuration."""

    path: Path
    weight: float


class DiskNumbers(msgspec.Struct, frozen=True):
    """The result: `disks[i]` is the number of the i-th configured disk; `fresh` are the empty replacements."""

    disks: tuple[int, ...]
    listed: tuple[DiskEntry, ...]
    fresh: frozenset[int] = frozenset()


def identify(node_id: str, configured: Sequence[ConfiguredDisk], labels: Sequence[DiskLabel]) -> DiskNumbers:
    """Match each configured disk to one of the node's disks. `claims[i]` is the claim of the i-th one.

    Raises ConfigError for a disk of another node, for one that appears twice or was removed before, and for a list of
    disks that differs from that of the first start.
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
    """The latest disk generation of each disk number that any disk has recorded."""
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
    """The number of each disk that has one, and 0 for the others."""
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
    """The list of disks once the fresh ones belong to the node; the disks that they replace are then retired."""
    return tuple(
        msgspec.structs.replace(disk, disk_generation=disk.disk_generation + 1) if disk.disk in numbers.fresh else disk
        for disk in numbers.listed
    )
