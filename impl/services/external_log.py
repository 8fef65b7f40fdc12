"""The interface of a log that stores some buckets instead of the registers. The log tier implements it."""

from abc import abstractmethod
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final, Protocol

from impl.base.background import Job
from impl.config.settings import ExternalLogSettings
from impl.node.interface import ObjectWriter
from impl.node.store import ObjectStore
from impl.protocol.operations import Write

BeforeWrite = Callable[[str, Write], Awaitable[None]]
"""Returns once a write may go into the log, which ships it without further checks. Raises AmberioError."""


class LoggedStore(ObjectStore, Protocol):
    """A store that keeps every path in the log."""

    async def restore(self, path: str) -> int:
        """Read and verify the body of a path, and return its size. Raises NeverWritten, ChecksumMismatch."""

    def beside(self, registers: ObjectStore) -> ObjectStore:
        """Return a store that uses this one for the paths that the log decides, and `registers` for all others."""


class ExternalLog(Job):
    """One node's access to the log, which ships its entries to the default origin. Coroutines raise AmberioError."""

    settings: ExternalLogSettings

    @abstractmethod
    def store(self, registers: ObjectWriter, before_write: BeforeWrite) -> LoggedStore:
        """Return a store on the log. The store uses `registers` to record that the cluster has used this log."""

    @property
    @abstractmethod
    def shipped_seq(self) -> int:
        """The sequence number up to which this node knows that the origin has the log."""

    @property
    @abstractmethod
    def lag_s(self) -> float:
        """The time for which this node has had an entry that the origin lacks."""

    @abstractmethod
    async def last_seq(self) -> int:
        """Return the sequence number of the log's last entry."""

    @abstractmethod
    async def await_shipped(self) -> None:
        """Wait until the origin has all entries so far."""

    @abstractmethod
    async def verify(self) -> list[str]:
        """Read everything that was shipped, and return the problems that would prevent a restore."""

    @abstractmethod
    async def resume(self, seeder: str) -> None:
        """Make the log usable at a recovered site.

        If the log was lost, the node `seeder` continues it from the origin. Other nodes raise NotReady until then.
        """

    @abstractmethod
    def trouble(self) -> str:
        """Return a problem for the health check, or "" if there is none."""


@dataclass
class Viewpoint:
    """`at` is the exact sequence number to read at, or None for the present, which is not before `at_least`.

    A follower may answer a request that `only_reads` without asking the log. `seen` is set by the node: the sequence
    number of the request's last read or write; None if the log decides none of them.
    """

    only_reads: bool = False
    at_least: int = 0
    at: int | None = None
    seen: int | None = None


VIEWPOINT: Final[ContextVar[Viewpoint | None]] = ContextVar("viewpoint", default=None)
