"""The file `restored-epoch`, which names the membership epoch of the copy from which a node was restored.

A change of membership moves data between nodes. If one node was copied before a move and another after it, neither copy
may have that data. The nodes' current epochs cannot reveal this, because the first link raises the lower one. So
`start --restored` records the copy's epoch, and the node compares it with those of its peers at its next start.

An operator who has no better backup removes the file, and the node then takes no part in the comparison.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from impl.base.environment import Disk
from impl.base.errors import ConfigError
from impl.storage.layout import RESTORED_EPOCH


def record_epoch(disks: Mapping[Path, Disk], epoch: int) -> None:
    """Record the epoch of a restored copy in each data directory. Raises ConfigError."""
    for directory, disk in disks.items():
        try:
            disk.write_durably(file := directory / RESTORED_EPOCH, [b"%d\n" % epoch])
        except OSError as error:
            raise ConfigError(f"{file}: cannot be written: {error.strerror}; check its disk") from None


def recorded_epoch(disks: Mapping[Path, Disk]) -> int | None:
    """Return the epoch that `record_epoch` has recorded, or None if no data directory has a readable record."""
    for directory, disk in disks.items():
        with suppress(OSError, ValueError):
            return int(disk.read(directory / RESTORED_EPOCH))
    return None


def require_same_epoch(node_id: str, own: int, others: Mapping[str, int], disks: Mapping[Path, Disk]) -> None:
    """Raise ConfigError if the epoch of this node's copy, `own`, differs from that of another node's copy."""
    if differing := [f"{node} in epoch {epoch}" for node, epoch in sorted(others.items()) if epoch != own]:
        files = " and ".join(str(directory / RESTORED_EPOCH) for directory in disks)
        raise ConfigError(
            f"the membership changed between the backups, so data that moved may be in none of them: {node_id} was "
            f"copied in epoch {own}, but {', '.join(differing)}; restore all nodes from backups of one epoch, or, to "
            f"accept the loss, remove {files}"
        )
