"""The interfaces of the node that the API uses. Protocols only, so that neither side imports the other."""

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from typing import Protocol

from impl.model import (
    INLINE_BODY_BYTES_MAX,
    NULL_VERSION,
    Attributes,
    DiskStatus,
    Head,
    Register,
    ReplicaSet,
    SetAside,
    Stored,
)
from impl.protocol.change import Condition
from impl.protocol.events import Outcome
from impl.protocol.membership import Membership
from impl.protocol.retention import QuorumTime
from impl.summary import Summary


class Made(Protocol):
    """The result of a write to a path."""

    @property
    def generation(self) -> int: ...
    @property
    def etag(self) -> str | None: ...
    @property
    def version(self) -> int: ...


class Written(Made, Protocol):
    """The outcome of a put or delete. If refused, generation and etag are those of the head that caused the refusal.

    `is_id_taken`: nothing was done, because the write id belongs to another write.
    """

    @property
    def outcome(self) -> Outcome: ...
    @property
    def size_bytes(self) -> int: ...
    @property
    def deleted(self) -> bool: ...
    @property
    def committed_replicas(self) -> int: ...
    @property
    def slot(self) -> int: ...
    @property
    def marker(self) -> bool: ...
    @property
    def is_id_taken(self) -> bool: ...
    @property
    def updated_at_ms(self) -> int: ...


class Listing(Protocol):
    """A page of heads, in UTF-8 byte order of their paths. `next_after` is its last path, or None at the end."""

    @property
    def items(self) -> Sequence[tuple[str, Head]]: ...
    @property
    def next_after(self) -> str | None: ...


class Objects(Protocol):
    """A `Listing` of objects, of which there is only what S3's lists show."""

    @property
    def items(self) -> Sequence[Summary]: ...
    @property
    def next_after(self) -> str | None: ...


class Member(Protocol):
    """A node as seen from this one. `incarnation` is None until it has been heard from."""

    @property
    def node_id(self) -> str: ...
    @property
    def address(self) -> str: ...
    @property
    def status(self) -> str: ...
    @property
    def incarnation(self) -> int | None: ...


class BodySource(Protocol):
    """A body that is still arriving. `size_bytes` is None if unannounced; `read` returns b"" at the end."""

    size_bytes: int | None

    async def read(self) -> bytes: ...


class Lag(Protocol):
    """What is waiting on one node to be shipped to the archive."""

    @property
    def pending(self) -> int: ...
    @property
    def pending_bytes(self) -> int: ...
    @property
    def oldest_s(self) -> float: ...
    @property
    def trouble(self) -> str | None: ...
    @property
    def imported(self) -> int: ...
    @property
    def is_import_done(self) -> bool: ...


class Indexed(Protocol):
    """A node's archive record of a path. `here` holds the digests of the parts on its disk."""

    @property
    def path(self) -> str: ...
    @property
    def head(self) -> Head: ...
    @property
    def archived(self) -> int: ...
    @property
    def is_settled(self) -> bool: ...
    @property
    def target(self) -> str: ...
    @property
    def here(self) -> Collection[str]: ...


class Restorer(Protocol):
    """A node that can bring an archived body back to the disks of its replicas."""

    async def restore(self, path: str) -> int: ...


class Refusals(Protocol):
    """The paths that the archive refuses while it accepts others."""

    async def named(self, after: str, limit: int) -> Sequence[tuple[str, SetAside]]: ...
    async def drop(self, path: str) -> int: ...


class ArchiveOperations(Protocol):
    """The archive operations of a node, run by its background task."""

    @property
    def refusals(self) -> Refusals: ...
    def lag(self) -> Lag: ...
    async def archive(self, path: str) -> tuple[int, str]: ...
    async def index(self, prefix: str, after: str | None, limit: int) -> tuple[Sequence[Indexed], str | None]: ...


class ColdTier(Protocol):
    """The archive, as lifecycle transitions use it."""

    async def archive(self, path: str) -> tuple[int, str]: ...

    def evict_transitioned(self) -> None: ...


class Node(Protocol):
    """The coordinator of client requests."""

    @property
    def node_id(self) -> str: ...
    @property
    def cluster_id(self) -> str: ...
    @property
    def incarnation(self) -> int: ...
    def disks(self) -> Mapping[int, DiskStatus]: ...
    def not_ready(self) -> str | None: ...
    def no_quorum(self) -> str | None: ...
    def membership(self) -> Membership: ...

    def members(self) -> Sequence[Member]: ...
    def lag(self) -> Lag | None: ...
    def locate(self, path: str) -> tuple[int, ReplicaSet]: ...
    def by_preference(self, nodes: Sequence[str]) -> Sequence[str]: ...
    async def put(
        self, path: str, body: bytes | BodySource, *, condition: Condition, write_id: str | None, content_type: str
    ) -> Written: ...
    async def delete(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int = NULL_VERSION,
        bypass: bool = False,
    ) -> Written: ...
    async def head(self, path: str) -> Head | None: ...
    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]: ...
    async def list(
        self, prefix: str, limit: int, after: str | None, include_deleted: bool, with_older: bool = False
    ) -> Listing: ...


class ObjectNode(Node, Restorer, Protocol):
    """What the S3 API also needs: to store a body first, then write a head that refers to it, with attributes."""

    @property
    def cold_tier(self) -> ColdTier | None: ...

    def quorum_time(self) -> QuorumTime: ...

    @property
    def log_name(self) -> str | None: ...
    def is_logged(self, path: str) -> bool: ...
    def stores(self) -> Sequence["ObjectNode"]: ...
    async def awaits_import(self, prefix: str) -> bool: ...
    async def archived_envelope(self, path: str) -> str: ...
    async def rearchive(self, path: str) -> None: ...
    async def await_log_shipped(self) -> None: ...
    async def list_objects(self, prefix: str, limit: int, after: str | None) -> Objects: ...
    def check_room(self, path: str) -> None: ...
    async def store(self, path: str, body: BodySource, inline_bytes_max: int = INLINE_BODY_BYTES_MAX) -> Stored: ...
    async def write(
        self,
        path: str,
        stored: Stored,
        *,
        condition: Condition,
        write_id: str | None,
        content_type: str,
        attributes: Attributes = (),
        versioned: bool = False,
    ) -> Written: ...
    async def mark(
        self, path: str, *, condition: Condition, write_id: str | None, versioned: bool, attributes: Attributes = ()
    ) -> Written: ...
    async def await_archive(self, path: str, head: Head) -> None:
        """Before a retry is answered from `head.recent`: with write-through, wait as the write did."""

    async def amend(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int,
        attributes: Attributes,
        bypass: bool = False,
    ) -> Written: ...


class Healed(Protocol):
    """The result of healing: how many paths were behind, how many of them caught up, and how many failed."""

    @property
    def behind(self) -> int: ...
    @property
    def healed(self) -> int: ...
    @property
    def errors(self) -> int: ...


class Healer(Protocol):
    """Adopts heads that another node has accepted."""

    async def compare(self, node: str) -> Healed: ...
    async def repair(self, source: str, slot: int, paths: Sequence[str], dry_run: bool) -> Healed: ...


class Slotlet(Protocol):
    """The heads of a slot whose hash begins with `prefix`: their number, and one digest of them all."""

    @property
    def prefix(self) -> str: ...
    @property
    def digest(self) -> str: ...
    @property
    def objects(self) -> int: ...


class Replica(Protocol):
    """This node's own store, read without a quorum, for tools and for healing."""

    async def register(self, slot: int, path: str) -> Register: ...
    async def put_part(self, slot: int, digest: str, pieces: list[bytes]) -> bool: ...
    async def get_part(self, slot: int, digest: str) -> bytes | None: ...
    async def slotlets(self, slot: int, prefix_len: int) -> Sequence[Slotlet]: ...
    async def heads(self, slot: int, prefixes: Sequence[str]) -> Sequence[tuple[str, Head]]: ...
