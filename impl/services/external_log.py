"""The interface of a log that stores some buckets instead of the registers. The log tier implements it."""

import asyncio
from abc import abstractmethod
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Final, Protocol

import msgspec

from impl.base.background import Job
from impl.base.errors import ConfigError
from impl.config.settings import ExternalLogSettings
from impl.node.interface import ObjectWriter
from impl.node.store import ObjectStore
from impl.protocol.operations import Write

BeforeWrite = Callable[[str, Write], Awaitable[None]]
"""A hook that receives a path and a write, and waits until the write may be appended to the log.

The log ships its entries to the origin without further checks. The hook raises `AmberioError` to refuse the write.
"""


class LoggedStore(ObjectStore, Protocol):
    """An object store that keeps all its paths in the external log, instead of in replicated registers."""

    async def restore(self, path: str) -> int:
        """Read and verify the body of a path, and return its size in bytes.

        Raises:
            NeverWritten: There is no object at the path.
            ChecksumMismatch: The body is corrupt.
        """

    def beside(self, registers: ObjectStore) -> ObjectStore:
        """Return a combined store that routes the logged paths to this store, and all others to `registers`."""


class StartCheck(Job):
    """A check of the configuration against stored data, which a node can make only once it reaches other nodes.

    Attributes:
        attempted: An event that is set when the first attempt has ended, with or without a result.
        failed: An event that is set if the node must stop with the error `failure`.
    """

    def __init__(self) -> None:
        self.attempted, self.failed = asyncio.Event(), asyncio.Event()
        self.failure: ConfigError | None = None

    async def require(self) -> None:
        """Return once the check has passed. Raises AmberioError if it has failed, or cannot be made now."""


class ExternalLog(Job):
    """A node's interface to the external log, which stores some buckets and ships its entries to the default origin.

    An implementation must report the failures of its asynchronous methods as `AmberioError`.
    """

    settings: ExternalLogSettings
    start_check: StartCheck
    """The check that the choice of logged buckets hides no data."""

    @abstractmethod
    def store(self, registers: ObjectWriter, before_write: BeforeWrite) -> LoggedStore:
        """Return an object store that keeps its objects in this log.

        Args:
            registers: The replicated store in which to record that the cluster has used this log.
            before_write: Awaited before a write is appended to the log.
        """

    @property
    @abstractmethod
    def shipped_seq(self) -> int:
        """The sequence number up to which this node knows the log to have been shipped to the origin."""

    @property
    @abstractmethod
    def lag_s(self) -> float:
        """The number of seconds for which this node has had a log entry that is not yet at the origin."""

    @abstractmethod
    async def last_seq(self) -> int:
        """Return the sequence number of the log's last entry."""

    @abstractmethod
    async def await_shipped(self) -> None:
        """Wait until all entries that are now in the log have been shipped to the origin."""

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


class Viewpoint(msgspec.Struct):
    """The position in the external log at which one request reads, and the position that it has observed.

    Attributes:
        only_reads: Whether the request only reads, so that a follower may answer it without asking the log.
        at_least: The lowest sequence number that a read of the current state must reflect.
        at: The exact sequence number at which to read, or None for the current state.
        seen: Set by the node to the sequence number of the request's last read or write. It stays None if the request
            touches no logged path.
    """

    only_reads: bool = False
    at_least: int = 0
    at: int | None = None
    seen: int | None = None


VIEWPOINT: Final[ContextVar[Viewpoint | None]] = ContextVar("viewpoint", default=None)
