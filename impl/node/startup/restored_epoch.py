"""The file `restored-epoch`, which describes the copy from which a node was restored, for comparison with its peers'.

`start --restored` writes the file, and the node compares it with those of its peers at its next start. Two things make
copies incompatible:

- A change of membership moves data between nodes. If one node was copied before a move and another after it, neither
  copy may have that data. The nodes' current epochs cannot reveal this, because the first link raises the lower one.
- If one copy lacks a deletion whose tombstone another has already collected, the object reappears. The collector raises
  the needed watermarks first (impl/cluster/watermarks.py), so the older copy has a watermark below the needed one. The
  disks cannot reveal this later, because `--restored` resets their watermarks.

The file's first line is the epoch. Each further line has a key and a watermark, as in `copied n1/1 7`.

An operator who has no better backup removes the file, and the node then takes no part in the comparison.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from impl.base.environment import Disk
from impl.base.errors import ConfigError
from impl.cluster.watermarks import NEEDED
from impl.storage.layout import RESTORED_EPOCH
from impl.storage.watermarks import StoredWatermarks, highest

COPIED: Final = "copied "
"""The prefix that turns a disk's name into the key of the watermark that its copy had."""


class RestoredCopy(NamedTuple):
    """The membership epoch of a node's copy, and its watermarks, whose keys begin with `COPIED` or `NEEDED`."""

    epoch: int
    watermarks: dict[str, int]


def record_copy(disks: Mapping[Path, Disk], node_id: str, epoch: int, stored: StoredWatermarks) -> None:
    """Record the epoch and the watermarks of a restored copy in each data directory. Raises ConfigError."""
    lines = [
        f"{epoch}\n",
        *(f"{COPIED}{node_id}/{number} {watermark}\n" for number, watermark in stored.own.items()),
        *(f"{key} {watermark}\n" for key, watermark in stored.known.items() if key.startswith(NEEDED)),
    ]
    for directory, disk in disks.items():
        try:
            disk.write_durably(file := directory / RESTORED_EPOCH, ["".join(lines).encode()])
        except OSError as error:
            raise ConfigError(f"{file}: cannot be written: {error.strerror}; check its disk") from None


def recorded_copy(disks: Mapping[Path, Disk]) -> RestoredCopy | None:
    """Return what `record_copy` has recorded, or None if no data directory has a readable record."""
    for directory, disk in disks.items():
        with suppress(OSError, ValueError):
            epoch, *lines = disk.read(directory / RESTORED_EPOCH).decode().splitlines()
            pairs = (line.rsplit(" ", 1) for line in lines)
            return RestoredCopy(int(epoch), {key: int(watermark) for key, watermark in pairs})
    return None


def require_same_epoch(node_id: str, own: int, others: Mapping[str, int], disks: Mapping[Path, Disk]) -> None:
    """Raise ConfigError if the epoch of this node's copy, `own`, differs from that of another node's copy."""
    if differing := [f"{node} in epoch {epoch}" for node, epoch in sorted(others.items()) if epoch != own]:
        raise ConfigError(
            f"the membership changed between the backups, so data that moved may be in none of them: {node_id} was "
            f"copied in epoch {own}, but {', '.join(differing)}; restore all nodes from backups of one epoch, or, to "
            f"accept the loss, remove {_files(disks)}"
        )


def require_all_deletions(copies: Sequence[Mapping[str, int]], disks: Mapping[Path, Disk]) -> None:
    """Raise ConfigError if one of the copies, given by their watermarks, may lack a deletion that another forgot."""
    merged = highest(copies)
    copied = {key.removeprefix(COPIED): watermark for key, watermark in merged.items() if key.startswith(COPIED)}
    if old := {
        disk.partition("/")[0] for disk, watermark in copied.items() if watermark < merged.get(NEEDED + disk, 0)
    }:
        raise ConfigError(
            f"the backup of {', '.join(sorted(old))} is too much older than another node's, so deleted objects could "
            "reappear; restore all nodes from backups that are closer together than healing.tombstone_grace_s, or, "
            f"to accept that, remove {_files(disks)}"
        )


def _files(disks: Mapping[Path, Disk]) -> str:
    return " and ".join(str(directory / RESTORED_EPOCH) for directory in disks)
