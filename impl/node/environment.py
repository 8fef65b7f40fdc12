"""A node's access to time, randomness, disks and the network, which the simulator can replace."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from impl.base.environment import Clock, Disk, Network, Random
from impl.storage.reserve import Space


class HeldLock(Protocol):
    """A lock on a data directory."""

    def release(self) -> None: ...


@dataclass(frozen=True, kw_only=True)
class NodeEnvironment:
    """The clock, random source, file system and network that a node uses, either real or simulated.

    The interfaces are defined in `impl/base/environment.py`.
    """

    clock: Clock
    random: Random
    disk: Disk
    network: Network
    disk_at: Callable[[Path], Disk]
    """A function that returns the file system of a data directory."""
    space_at: Callable[[Path], Space]
    """A function that returns an object which measures the space of a data directory."""
    lock: Callable[[Path], HeldLock]
    """A function that locks a data directory, and raises DirectoryInUse if another process has done so."""
    is_copy: Callable[[Path], bool] = lambda directory: False
    """A function that returns whether a data directory was copied since `stamp_birth` (impl/host/birth_stamp.py).

    By default no copy is recognised, as on a file system without birth times.
    """
    stamp_birth: Callable[[Path], None] = lambda directory: None
    is_new: bool = False
    """True if the caller guarantees that the disks were never used.

    The node then does not ask other nodes whether it has lost an earlier disk (startup/bootstrap.py). Nor does it
    learn a random cluster id, so the caller must give each cluster a record with an id of its own.
    """
