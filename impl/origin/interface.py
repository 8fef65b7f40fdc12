"""Exclusive origins as the services and the APIs see them: their interfaces, and the values that these return."""

from collections.abc import Sequence
from typing import Literal, Protocol, Self

import msgspec

from impl.base.model import Applied, Head, Quarantine, Stored
from impl.node.interface import ObjectNode
from impl.origin.definition import OriginMode

DiscoveryState = Literal["off", "running", "done"]


class Lag(msgspec.Struct, frozen=True):
    """The backlog of one node: registers that are not shipped yet, their bytes, and the age of the oldest.

    `quarantined` counts those that the origin refuses; they are not part of the lag. `trouble` is why the origin does
    not answer. `discovery` is the search for the buckets of the default origin.
    """

    pending: int
    pending_bytes: int
    oldest_s: float
    quarantined: int
    shipping_failures: int
    circuit: str
    trouble: str | None
    mode: OriginMode
    discovery: DiscoveryState


class OriginTrouble(msgspec.Struct, frozen=True):
    """Why an origin cannot be used. Only operators may see the `reason`, since it can name buckets and addresses."""

    reason: str
    is_fenced: bool
    is_fence_unreadable: bool = False


class OriginRecord(msgspec.Struct, frozen=True):
    """What this node has recorded about a path and its origin copy; `here` are the parts on its disk."""

    path: str
    head: Head
    archived: int
    is_finalized: bool
    target: str
    here: frozenset[str]


class QuarantineOperations(Protocol):
    """The paths that the origin refuses while it accepts others."""

    async def named(self, after: str, limit: int) -> Sequence[tuple[str, Quarantine]]: ...
    async def drop(self, path: str) -> int: ...


class ConflictOperations(Protocol):
    """The two ways to resolve a conflict at an origin. Each returns the path's generation."""

    async def keep_ours(self, path: str) -> int: ...
    async def take_theirs(self, path: str) -> int: ...


class ShippingOperations(Protocol):
    """The origin operations of a node, run by its background task."""

    @property
    def refusals(self) -> QuarantineOperations: ...
    @property
    def conflicts(self) -> ConflictOperations: ...
    def lag(self) -> Lag: ...
    async def ship_now(self, path: str) -> tuple[int, str]: ...
    async def verify(self, path: str, generation: int) -> bool: ...
    async def index(self, prefix: str, after: str | None, limit: int) -> tuple[Sequence[OriginRecord], str | None]: ...


class ColdTier(Protocol):
    """The origin, as lifecycle transitions use it."""

    @property
    def evicts(self) -> bool: ...

    async def ship_now(self, path: str) -> tuple[int, str]: ...

    def evict_transitioned(self) -> None: ...


class RoutedNode(ObjectNode, Protocol):
    """A node on which the log tier may store some of the paths."""

    @property
    def log_name(self) -> str | None:
        """The setting `log.name`, or None if the node has no log tier."""

    def is_logged(self, path: str) -> bool:
        """Return whether the log tier stores this path."""

    def stores(self) -> Sequence[Self]:
        """Return a view of the registers, and then one of any log, whatever `log.buckets` says (services/stores.py)."""

    async def await_log_shipped(self) -> None:
        """Wait until the origin has all entries of the log so far, if there is a log. Raises NotReady."""


class TieredNode(RoutedNode, Protocol):
    """A node that also has the operations for exclusive origins (`impl/server/tiered_node.py`)."""

    @property
    def cold_tier(self) -> ColdTier | None:
        """The origins, as the place to which lifecycle rules move bodies."""

    def lag(self) -> Lag | None:
        """Return this node's backlog for all exclusive origins, or None if it knows of no such origin."""

    def origin_trouble(self) -> OriginTrouble | None:
        """Return why one of this node's origins, in any mode, cannot be used. Return None if all can."""

    def latest_origin_id(self, path: str) -> str:
        """Return the id of the exclusive origin to which a path's bucket was last seen attached, or "" if none."""

    def is_importing(self) -> bool:
        """Return whether the default origin may have buckets that the cluster has not found yet."""

    async def awaits_import(self, prefix: str) -> bool:
        """Return whether objects with this prefix may be in a bucket that is not found yet. Raises OriginError."""

    async def await_versions(self, prefix: str) -> None:
        """Wait until a recovered site has imported all versions of a bucket. Raises NotReady, NoQuorum."""

    async def envelope_at_origin(self, path: str) -> str:
        """Return the envelope of the origin's copy of a path, or "" if none is encrypted. Raises OriginError."""

    async def restore(self, path: str) -> int:
        """Bring a path's body back to the disks of its replicas, and return its size in bytes.

        On return, a write quorum has stored each part that the head names, with its digest verified. Raises
        NeverWritten, ChecksumMismatch if there is no intact copy, NoQuorum, DiskFull, Overloaded.
        """

    async def ship_again(self, path: str) -> int:
        """Replace the origin's copy of a path, and return the generation that was shipped. Raises AmberioError."""

    async def confirm_upload_part(self, path: str, stored: Stored) -> None:
        """Make sure that the bytes of an upload's part were not evicted before the part's record was written.

        `path` is that of the object. Raises NotReady if no copy is left; NoQuorum, DiskFull, Overloaded.
        """

    async def await_origin(self, path: str, head: Head, applied: Applied) -> None:
        """Wait for the origin as the write `applied` did, before a retry of that write is answered from `head.recent`.

        Raises OutcomeUnknown, NotShipped.
        """
