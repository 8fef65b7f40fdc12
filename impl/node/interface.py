"""The node as the layers above it see it: its interfaces, and the values that they return."""

import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Protocol

import msgspec

from impl.base.model import (
    INLINE_BODY_BYTES_MAX,
    NULL_VERSION,
    Attributes,
    DiskStatus,
    Head,
    PartRef,
    Register,
    ReplicaSet,
    Stored,
)
from impl.base.summary import Summary
from impl.config.limits import AdvancedSettings
from impl.protocol.events import Outcome
from impl.protocol.membership import Membership
from impl.protocol.operations import Condition
from impl.protocol.retention import QuorumTime
from impl.protocol.upgrade import Feature

Source = Callable[[PartRef], Awaitable[bytes]]
"""Fetches a part that no replica has from elsewhere; its digest is verified already."""


def inline(body: bytes) -> Stored:
    """A small body as it is stored in the head; its ETag is the first 128 bits of its SHA-256."""
    return Stored(body, (), len(body), hashlib.sha256(body).hexdigest()[:32])


class WriteResult(Protocol):
    """The result of a write to a path."""

    @property
    def generation(self) -> int: ...
    @property
    def etag(self) -> str | None: ...
    @property
    def version(self) -> int: ...


class Written(msgspec.Struct, frozen=True):
    """The result of a put or delete. For `refused`, generation and etag are those found.

    `version` is the one that was created, removed or amended, and `marker` says whether that is a delete marker. If
    `is_id_taken`, another write already used the write id: all fields describe that write, and nothing was done.
    `updated_at_ms` is that of the version that was created, for a retry too.
    `applied_at_ms` is the write's own `Applied.at_ms`.
    `global_id` is added above the node (impl/services/objects/versions.py).
    """

    outcome: Outcome
    slot: int
    generation: int
    etag: str | None
    size_bytes: int
    deleted: bool
    committed_replicas: int
    version: int = NULL_VERSION
    marker: bool = False
    is_id_taken: bool = False
    updated_at_ms: int = 0
    applied_at_ms: int = 0
    global_id: str = ""


class Listing(msgspec.Struct, frozen=True):
    """A page, in the order of the paths' UTF-8 bytes; `next_after` is None on the last one.

    `scans` has the trace events of the responses that it was merged from.
    """

    items: list[tuple[str, Head]]
    next_after: str | None
    scans: tuple[str, ...] = ()


class ObjectListing(msgspec.Struct, frozen=True):
    """A `Listing` of objects, with only the fields that S3's lists show."""

    items: list[Summary]
    next_after: str | None
    scans: tuple[str, ...] = ()


class MemberStatus(msgspec.Struct, frozen=True):
    """A node of the cluster as this one sees it."""

    node_id: str
    address: str
    status: str
    incarnation: int | None


class BodySource(Protocol):
    """A request body as it arrives. `size_bytes` is None if the client did not declare it."""

    size_bytes: int | None

    async def read(self) -> bytes:
        """The next piece, b"" at the end; raises BodyCutShort if the client stops before its declared length."""
        ...


class HashedSource:
    """A `BodySource` that may compute the SHA-256 of its bytes anyway. If they are one part, that is its name."""

    sha256 = ""
    """In hex, of all that `read` has returned, once that has ended. It stays "" if it was not computed."""


StoreBody = Callable[[BodySource], Awaitable[Stored]]
"""Reads a body to its end, verifies it, and makes it durable in the cluster."""


class ObjectWriter(Protocol):
    """All changes of objects, and the read that they are based on."""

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


class Node(ObjectWriter, Protocol):
    """The coordinator of client requests."""

    @property
    def node_id(self) -> str: ...
    @property
    def cluster_id(self) -> str: ...
    @property
    def advanced(self) -> AdvancedSettings: ...
    @property
    def incarnation(self) -> int: ...
    def disks(self) -> Mapping[int, DiskStatus]: ...
    def not_ready(self) -> str | None: ...
    def no_quorum(self) -> str | None: ...
    def membership(self) -> Membership: ...
    def has(self, feature: Feature) -> bool: ...

    def members(self) -> Sequence[MemberStatus]: ...
    def locate(self, path: str) -> tuple[int, ReplicaSet]: ...
    def by_preference(self, nodes: Sequence[str]) -> Sequence[str]: ...
    def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]: ...
    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing: ...


class ObjectNode(Node, Protocol):
    """A node that can also store a body before its head, which the S3 API needs. `impl/node/node.py` implements it."""

    def quorum_time(self) -> QuorumTime: ...
    async def list_objects(self, prefix: str, limit: int, after: str | None) -> ObjectListing: ...
    async def check_free_space(self, path: str) -> None: ...
    async def store(self, path: str, body: BodySource, inline_bytes_max: int = INLINE_BODY_BYTES_MAX) -> Stored: ...


class HealResult(msgspec.Struct):
    """The result of a comparison with another node: paths that were behind, and how many caught up or failed."""

    behind: int = 0
    healed: int = 0
    errors: int = 0


class HealerOperations(Protocol):
    """Adopts heads that another node has accepted."""

    async def compare(self, node: str) -> HealResult: ...
    async def repair(self, source: str, slot: int, paths: Sequence[str], dry_run: bool) -> HealResult: ...


class Slotlet(Protocol):
    """The heads of a slot whose hash begins with `prefix`: their number, and one digest of them all."""

    @property
    def prefix(self) -> str: ...
    @property
    def digest(self) -> str: ...
    @property
    def objects(self) -> int: ...


class ReplicaOperations(Protocol):
    """This node's own store, read without a quorum, for tools and for healing."""

    async def register(self, slot: int, path: str) -> Register: ...
    def live_heads(self, prefix: str) -> AsyncIterator[tuple[str, Head]]: ...
    async def put_part(self, slot: int, digest: str, pieces: list[bytes]) -> bool: ...
    async def get_part(self, slot: int, digest: str) -> bytes | None: ...
    async def slotlets(self, slot: int, prefix_len: int) -> Sequence[Slotlet]: ...
    async def heads(self, slot: int, prefixes: Sequence[str]) -> Sequence[tuple[str, Head]]: ...
