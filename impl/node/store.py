"""The two interfaces through which a node is extended from outside.

`ObjectStore` says how paths are stored. `RegisterStore` (register_store.py) implements it with one replicated register
for each path. Exclusive origins and the log tier wrap that store, and the node cannot tell the difference.

`ExternalCopies` tells the node's maintenance about copies that such a store keeps outside the cluster.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import NamedTuple, Protocol

from impl.base.model import Head, Register, Stored
from impl.node.interface import BodySource, Listing, ObjectListing, Source
from impl.protocol.change import Result
from impl.protocol.events import Outcome
from impl.protocol.operations import Change, Write

Confirm = Callable[[], Awaitable[None]]
"""Raises an exception if a change is no longer wanted. See `Coordinator.run`."""


class Committed(NamedTuple):
    """A write that is durable on `replicas` nodes, and the `outcome` that its client is to get."""

    result: Result
    outcome: Outcome
    replicas: int


class ListQuery(NamedTuple):
    """A request for up to `limit` paths that begin with `prefix` and sort after `after`."""

    prefix: str
    limit: int
    after: str | None
    include_deleted: bool = False
    with_older: bool = False
    """If true, the page includes the deleted paths that still have versions."""
    is_abridged: bool = False
    """If true, the caller needs only the ETag, the size and the time of each head."""


class ObjectStore(Protocol):
    """Stores the heads and the bodies of paths. Reads and writes of one path are linearizable.

    Every method may raise NoQuorum, NotReady or Overloaded. After these errors, nothing has changed.
    """

    async def head(self, path: str) -> Head | None:
        """Return the path's head, which is None if the path was never written."""

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """Yield the bytes [start, end) of a body that is not in its head. Raises ChecksumMismatch if it is lost."""

    async def list(self, query: ListQuery) -> Listing:
        """Return a page of paths with their heads, in the order of the paths' UTF-8 bytes."""

    async def list_objects(self, prefix: str, limit: int, after: str | None) -> ObjectListing:
        """Return a page without deleted paths, and with only the fields that the lists of S3 show."""

    async def admit_write(self, path: str) -> None:
        """Raise an AmberioError if the store cannot take a new body for this path now."""

    async def store_body(self, path: str, body: BodySource, inline_bytes_max: int) -> Stored:
        """Make a body durable for a later write of the path. A body of up to `inline_bytes_max` is only returned."""

    async def apply(self, path: str, change: Write) -> Committed:
        """Apply a write, and return as soon as it may be acknowledged.

        Raises:
            OutcomeUnknown: The write may have taken effect. A retry with the same write id finds out.
            Locked: An object lock forbids the write.
            VersionNotLoaded: The caller must repeat the write with the older versions that it needs.
        """

    async def apply_internal(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        """Apply a change that the node makes for itself, such as a step of a flush. It only has to be durable here."""


class ExternalCopies(Protocol):
    """The copies of objects that exist outside the cluster. Each coroutine raises AmberioError if it cannot tell."""

    def source(self, path: str, head: Head) -> Source | None:
        """Return a function that fetches the parts of a head from outside, or None if they cannot be there."""

    async def import_all(self) -> None:
        """Give a register to each object that exists only outside."""

    async def verify(self, path: str, generation: int) -> bool:
        """Read the copy of this generation. Returns False if the path has changed; raises ChecksumMismatch."""

    async def has_amended_body(self, path: str) -> bool:
        """Return whether a path's last write changed only attributes, and the copy of its body is intact."""

    async def replace_copy(self, path: str) -> int:
        """Replace a damaged copy, and return the generation that the new copy has."""

    async def may_forget(self, path: str, tombstone: Register) -> bool:
        """Return whether the path stays deleted without this tombstone."""

    def may_have_copy(self, path: str) -> bool:
        """Return whether writes of this path were copied, when the node last checked."""

    async def queue_versions(self, path: str, head: Head) -> None:
        """Give all versions of a head their own registers, if these are needed to copy the versions."""
