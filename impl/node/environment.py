"""Everything that a node gets from outside. The program passes the real things, and the simulator its own."""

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
    """The interfaces of `impl/base/environment.py`, and the functions that open data directories."""

    clock: Clock
    random: Random
    disk: Disk
    network: Network
    disk_at: Callable[[Path], Disk]
    space_at: Callable[[Path], Space]
    lock: Callable[[Path], HeldLock]
    """These three take a data directory."""
    is_new: bool = False
    """The caller's assurance that the disks were never used (startup/bootstrap.py)."""
