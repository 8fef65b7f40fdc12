"""A node's durable copy of its membership: a file with a checksum on each disk. There is none in epoch 0.

A node enters an epoch at once, and records it soon after. Whatever relies on its staying there waits for `keep`.
"""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import xxhash

from impl.cluster import epochs
from impl.cluster.epochs import Epochs
from impl.environment import Disk
from impl.errors import ConfigError, NotReady
from impl.protocol.membership import Membership
from impl.storage.layout import replacement

NAME: Final = "membership"
CHECKSUM_BYTES: Final = 8


class Record:
    """Reads the membership from `disks`, by directory; `first` is that of epoch 0. Raises ConfigError."""

    def __init__(self, disks: Mapping[Path, Disk], first: Membership) -> None:
        self._disks = disks
        found = [_read(directory, disk) or first for directory, disk in disks.items()]
        self.epochs = Epochs(max(found, key=lambda membership: membership.epoch))
        self._kept = 0  # the process that wrote the file may have been killed before it was durable
        self._writing = asyncio.Lock()

    @property
    def is_kept(self) -> bool:
        """Would the node be in this epoch after a restart?"""
        return self._kept == self.epochs.current.epoch

    async def keep(self) -> None:
        """Return once the current epoch is durable (spec: Keep). Raises NotReady."""
        async with self._writing:
            while not self.is_kept:
                membership = self.epochs.current
                await asyncio.to_thread(self._write, epochs.encode(membership))
                self._kept = membership.epoch

    def _write(self, content: bytes) -> None:
        """One disk is enough: a node that loses it learns the epoch from all others before it votes again."""
        reasons = []
        for directory, disk in self._disks.items():
            try:
                disk.write_durably(directory / NAME, (xxhash.xxh3_64_digest(content), content))
            except OSError as error:
                reasons.append(f"{directory}: {error.strerror}")
        if len(reasons) == len(self._disks):
            raise NotReady(f"the membership cannot be written: {'; '.join(reasons)}")


def _read(directory: Path, disk: Disk) -> Membership | None:
    try:
        content = disk.read(directory / NAME)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError(f"{directory / NAME}: cannot be read: {error.strerror}; check disks[].path") from None
    if xxhash.xxh3_64_digest(content[CHECKSUM_BYTES:]) != content[:CHECKSUM_BYTES]:
        raise ConfigError(f"{directory / NAME}: has rotted; {replacement(directory)}")
    return epochs.decode(content[CHECKSUM_BYTES:])
