"""Exclusive origins as the services and the APIs see them: their interfaces, and the values that these return."""

from collections.abc import Mapping, Sequence
from typing import Literal, Protocol, Self

import msgspec

from impl.base.model import Applied, Head, Quarantine, Stored
from impl.node.interface import ObjectNode
from impl.origin.definition.origin import OriginMode

DiscoveryState = Literal["off", "running", "done"]


class Lag(msgspec.Struct, frozen=True):
    """A summary of the writes that one node has yet to ship to its exclusive origins.

    `pending` is the number of unshipped registers, `pending_bytes` is their size, and `oldest_s` is the age of the
    oldest. They exclude the objects that an origin refuses, which `quarantined` counts. `circuit` is `open` if any
    origin is leaving requests unanswered, and `trouble` says why an origin cannot be used. `mode` is the mode of the
    default origin, and `discovery` is the state of the search for its buckets.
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
    """The reason why an origin cannot be used.

    Only operators may see `reason`, because it can name buckets and addresses. `is_fenced` is true if the origin's
    fence forbids this site to write.
    """

    reason: str
    is_fenced: bool
    is_fence_unreadable: bool = False


class OriginRecord(msgspec.Struct, frozen=True):
    """A node's knowledge of how far one path has been shipped to its origin.

    Attributes:
        archived: The generation that is recorded as shipped, or 0.
        is_finalized: Whether no older request can still replace that generation at the origin.
        target: The path's key at the origin, or "" if it has no origin.
        here: The digests of the body's parts that are on this node's disks.
    """

    path: str
    head: Head
    archived: int
    is_finalized: bool
    target: str
    here: frozenset[str]


class IndexPage(msgspec.Struct, frozen=True):
    """A page of a node's shipping records.

    Attributes:
        next_after: The path after which the next page starts, or None on the last page.
        is_complete: False if records may be missing, because a disk has failed or has not caught up.
    """

    records: Sequence[OriginRecord]
    next_after: str | None
    is_complete: bool


class QuarantineOperations(Protocol):
    """The operator's access to quarantined paths, which an origin refuses while it accepts others."""

    async def named(self, after: str, limit: int) -> Sequence[tuple[str, Quarantine]]:
        """Return up to `limit` paths after `after` that are quarantined on this node, each with the reason."""

    async def drop(self, path: str) -> int:
        """Give up shipping a quarantined head, and return its generation. Raises NeverWritten if there is none."""


class ConflictOperations(Protocol):
    """The two ways to resolve a conflict, in which another writer has changed an object at an exclusive origin.

    Both raise NeverWritten if the path has no conflict.
    """

    async def keep_ours(self, path: str) -> int:
        """Ship the cluster's head over the other writer's change, and return its generation."""

    async def take_theirs(self, path: str) -> int:
        """Make the origin's object, or its absence, the current version, and return the new generation."""


class ShippingOperations(Protocol):
    """The operations with which APIs inspect and control a node's shipping to origins. `Tiering` implements them."""

    @property
    def refusals(self) -> QuarantineOperations: ...
    @property
    def conflicts(self) -> ConflictOperations: ...
    def lag(self) -> Lag: ...
    async def ship_now(self, path: str) -> tuple[int, str]:
        """Ship a path's head to its origin now, and return its generation and its key there."""

    async def verify(self, path: str, generation: int) -> bool:
        """Read the origin's copy of a generation, and return True if it is intact or False if the path has changed.

        Raises ChecksumMismatch if the copy is missing or damaged.
        """

    async def index(self, prefix: str, after: str | None, limit: int) -> IndexPage:
        """Return this node's shipping state for up to `limit` paths with a prefix, beginning after `after`."""


class ArchiveOperations(Protocol):
    """The operations on bodies that an origin has moved to a storage class which needs a restore, such as GLACIER.

    `version_id` is the id that a client has named, or "" for the current version. `head` is that version.
    """

    def note(self, path: str, version_id: str) -> None:
        """Remember on this node that a read has raised ObjectArchived."""

    async def state(self, path: str, version_id: str, head: Head) -> Mapping[str, str]:
        """Return the origin's headers about a version's storage class and restore, if it is known to be archived.

        Any other version costs no request. The result is also empty if the origin fails.
        """

    async def restore(self, path: str, version_id: str, head: Head | None, document: bytes) -> int | None:
        """Pass the document of a RestoreObject on to the origin, and return the status of its response.

        `head` is None if the object cannot even be looked up until it is restored. Returns None if the origin has not
        archived the body. Raises OriginReadOnly, or an OriginError that the client gets as the origin has sent it.
        """


class ColdTier(Protocol):
    """The operations with which lifecycle transitions move bodies from the cluster's disks to an origin."""

    @property
    def archived(self) -> ArchiveOperations: ...
    @property
    def evicts(self) -> bool:
        """Whether `archive.evict` is set, which allows evicting the bodies that the default origin has."""

    async def ship_now(self, path: str) -> tuple[int, str]:
        """Ship a path's head to its origin now, and return its generation and its key there."""

    async def restore_own_import(self, path: str) -> bool:
        """Copy an imported object to the disks and return True, or return False if it may be another writer's.

        A change of an imported object's attributes is shipped to the origin only after the object has been restored.
        """

    def evict_transitioned(self) -> None:
        """Make the next eviction pass remove this node's parts of transitioned objects that are safely shipped."""


class RoutedNode(ObjectNode, Protocol):
    """A node on which the log tier may store some of the paths."""

    @property
    def log_name(self) -> str | None:
        """The setting `log.name`, or None if the node has no log tier."""

    def is_logged(self, path: str) -> bool:
        """Return whether the log tier stores this path."""

    def stores(self) -> Sequence[Self]:
        """Return a view of this node that uses only the registers, followed by one that uses only the log, if any.

        The views ignore the setting `log.buckets`. See impl/services/stores.py.
        """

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
        """Return whether the default origin has objects with this prefix while its buckets are still being found.

        Raises OriginError if the origin cannot be listed.
        """

    async def await_versions(self, prefix: str) -> None:
        """Wait until a recovered site has imported all versions of a bucket. Raises NotReady, NoQuorum."""

    async def envelope_at_origin(self, path: str) -> str:
        """Return the encryption envelope of the origin's copy of a path, or "" if there is no encrypted copy.

        Raises OriginError if a request fails.
        """

    async def restore(self, path: str) -> int:
        """Copy a path's body from its origin back to the disks of its replicas, and return its size in bytes.

        On return, a write quorum has stored each part that the head names, with its digest verified.

        Raises:
            NeverWritten: The path has no object.
            ChecksumMismatch: There is no intact copy of the body.
            ForeignObject: Someone else wrote the object to the origin, where shipping it again could lose properties.
            NoQuorum, DiskFull, Overloaded: The cluster cannot store the body now.
        """

    async def ship_again(self, path: str) -> int:
        """Replace the origin's copy of a path, and return the generation that was shipped. Raises AmberioError."""

    async def confirm_upload_part(self, path: str, stored: Stored) -> None:
        """Make sure that the bytes of an upload's part were not evicted before the part's record was written.

        `path` is that of the object. Raises NotReady if no copy is left; NoQuorum, DiskFull, Overloaded.
        """

    async def await_origin(self, path: str, head: Head, applied: Applied) -> None:
        """Wait until a retried write may be acknowledged. In write-through mode, the origin must have it first.

        Call this before responding to a retry from `applied`, which is the write's entry in `head.recent`.

        Raises:
            OutcomeUnknown: The origin has failed or takes too long. The write is shipped later.
            NotShipped: The origin refuses this object.
        """
