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
"""A check that runs just before a change is proposed, and raises to cancel it. See `Coordinator.run`."""


class Committed(NamedTuple):
    """The durable result of a write, the outcome to report to its client, and the number of nodes that have it."""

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
    """If true, heads include their older versions, and the page includes deleted paths that have versions."""
    is_abridged: bool = False
    """If true, the caller needs only the ETag, the size and the time of each head."""


class ObjectStore(Protocol):
    """Stores the heads and the bodies of paths. Reads and writes of one path are linearizable.

    Every method may raise NoQuorum, NotReady or Overloaded. After these errors, nothing has changed.
    """

    async def head(self, path: str) -> Head | None:
        """Return the current head of a path, or None if it was never written or its tombstone was collected."""

    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """Yield the bytes [start, end) of a body that is not in its head. Raises ChecksumMismatch if it is lost."""

    async def list(self, query: ListQuery) -> Listing:
        """Return a page of paths with their heads, in the order of the paths' UTF-8 bytes."""

    async def list_objects(self, prefix: str, limit: int, after: str | None, is_grouped: bool) -> ObjectListing:
        """Return a page of up to `limit` objects that are not deleted, as `Node.list_objects` describes."""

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
        """Apply a change that the node makes for itself, such as a step of a flush, and return its result.

        The change only has to be durable in the cluster, and not at an origin. If the register may have been forgotten,
        `confirm` is awaited before the proposal, and may raise an exception to cancel the change.
        """


class ExternalCopies(Protocol):
    """The interface through which a node's maintenance uses copies of objects outside the cluster, at origins.

    A coroutine that cannot find out the answer must raise AmberioError, and not guess.
    """

    def source(self, path: str, head: Head) -> Source | None:
        """Return a function that fetches the parts of a head from outside, or None if they cannot be there."""

    async def import_all(self) -> None:
        """Create a register for each object that exists only at an origin."""

    async def verify(self, path: str, generation: int) -> bool:
        """Read the origin's copy of a generation of a path, and return True if the copy is intact.

        Return False if the path has changed meanwhile. Raises ChecksumMismatch if the copy is damaged.
        """

    async def has_amended_body(self, path: str) -> bool:
        """Return whether a path's last write changed only attributes, and the origin's copy of its body is intact."""

    async def replace_copy(self, path: str) -> int:
        """Send an object to its origin again in place of a damaged copy, and return the new copy's generation."""

    async def may_forget(self, path: str, tombstone: Register, confirm: Callable[[], Awaitable[bool]]) -> bool:
        """Return whether a tombstone can be removed without a copy at the origin bringing the object back.

        `confirm` asks all replicas, and returns whether none of them has accepted another head than the tombstone.
        """

    def may_have_copy(self, path: str) -> bool:
        """Return whether writes of this path were being copied to an origin when the node last checked."""

    async def queue_versions(self, path: str, head: Head) -> None:
        """Give all versions of a head their own registers, if those are needed to ship the versions to an origin."""
