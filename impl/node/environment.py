"""Everything that a node gets from outside. The program passes the real things, and the simulator its own."""

from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from impl.archive.interface import Archive
from impl.archive.retries import ArchiveLimits
from impl.config.settings import Settings
from impl.config.tiers import ArchiveSettings
from impl.environment import Clock, Disk, Network, Random
from impl.origin.transport import Transport
from impl.storage.reserve import Space

if TYPE_CHECKING:
    from impl.logtier.tier import LogEnvironment

OpenLogTier = Callable[[Settings, str, ExitStack], Awaitable["LogEnvironment"]]


class HeldLock(Protocol):
    """A lock on a data directory."""

    def release(self) -> None: ...


@dataclass(frozen=True, kw_only=True)
class NodeEnvironment:
    """The interfaces of `impl/environment.py`, and the functions that open what the settings name."""

    clock: Clock
    random: Random
    disk: Disk
    network: Network
    disk_at: Callable[[Path], Disk]
    space_at: Callable[[Path], Space]
    lock: Callable[[Path], HeldLock]
    """These three take a data directory."""
    open_archive: Callable[[ArchiveSettings, bool], Awaitable[Archive]]
    """The flag says whether this origin has responded before."""
    open_transport: Callable[[], Awaitable[Transport]]
    """Called before the first request to an origin."""
    open_log_tier: OpenLogTier
    """Opens the log, archive and files of a node's log tier, and adds their locks to the stack."""
    origin_limits: ArchiveLimits = field(default_factory=ArchiveLimits)
    """The time-outs, retries and part sizes of requests to exclusive origins. The simulator draws smaller ones."""
    is_new: bool = False
    """The caller's assurance that the disks were never used (startup/bootstrap.py)."""
