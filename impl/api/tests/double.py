"""Doubles of a node and a replica, in memory. They implement `impl/node/interface.py` with the real change function."""

import asyncio
import hashlib
import itertools
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Self

import msgspec

from impl.base.errors import AmberioError
from impl.base.model import (
    INLINE_BODY_BYTES_MAX,
    NULL_VERSION,
    UNPROMISED,
    Applied,
    Attributes,
    DiskStatus,
    Head,
    PartRef,
    Register,
    ReplicaSet,
    Stored,
    slot_of,
)
from impl.base.summary import summary_of
from impl.config.limits import ADVANCED_DEFAULTS
from impl.node.coordinator import locks
from impl.node.interface import BodySource, Listing, MemberStatus, ObjectListing, Written
from impl.protocol.change import apply, is_attempt_of, resolved
from impl.protocol.membership import Membership, founded
from impl.protocol.operations import Amend, Condition, Delete, Mark, Put, Write
from impl.protocol.placement import Site
from impl.protocol.retention import Clearance, QuorumTime

NOW_MS = 1_700_000_000_000
PIECE_BYTES = 64 * 1024


class NodeDouble:
    """A node with its heads in a dict. Operations raise `failure` if it is set, and wait while `gate` is unset.

    After `break_after` bytes, a body raises an error, or just ends if `ends_early`.
    """

    def __init__(self) -> None:
        self.node_id = "n1"
        self.advanced = ADVANCED_DEFAULTS
        self.cluster_id = "c0ffee"
        self.incarnation = 7
        self.heads: dict[str, Head] = {}
        self.failure: Exception | None = None
        self.gate = asyncio.Event()
        self.gate.set()
        self.reason: str | None = None
        self.calls: list[str] = []
        self.bodies_closed = 0
        self.break_after: int | None = None
        self.ends_early = False
        self.now_ms = NOW_MS
        self.cold_tier = None
        self.log_name = None
        self.not_imported: set[str] = set()
        self._tokens = itertools.count()

    async def restore(self, path: str) -> int:
        return self.heads[path].size_bytes

    def quorum_time(self) -> QuorumTime:
        return QuorumTime(self.now_ms, self.now_ms)

    def is_logged(self, path: str) -> bool:
        return False

    def stores(self) -> Sequence[Self]:
        return (self,)

    def latest_origin_id(self, path: str) -> str:
        return ""

    def is_importing(self) -> bool:
        return False

    async def awaits_import(self, prefix: str) -> bool:
        return any(path.startswith(prefix) for path in self.not_imported)

    async def await_versions(self, prefix: str) -> None:
        return None

    async def envelope_at_origin(self, path: str) -> str:
        return ""

    async def ship_again(self, path: str) -> int:
        return self.heads[path].generation

    async def await_log_shipped(self) -> None:
        pass

    def origin_trouble(self) -> None:
        return None

    def lag(self) -> None:
        return None

    def not_ready(self) -> str | None:
        return self.reason

    def no_quorum(self) -> str | None:
        return None

    def disks(self) -> Mapping[int, DiskStatus]:
        return {1: "healthy"}

    def membership(self) -> Membership:
        return founded([Site("n1", "n1")], (("n1",),), 1)

    def members(self) -> Sequence[MemberStatus]:
        return [MemberStatus("n1", "127.0.0.1:1", "healthy", 7), MemberStatus("n2", "127.0.0.1:2", "down", None)]

    def locate(self, path: str) -> tuple[int, ReplicaSet]:
        return slot_of(path), ReplicaSet(("n1", "n2", "n3"), 2)

    def by_preference(self, nodes: Sequence[str]) -> Sequence[str]:
        return nodes

    async def put(
        self, path: str, body: bytes | BodySource, *, condition: Condition, write_id: str | None, content_type: str
    ) -> Written:
        self.calls.append(f"put {path} {'bytes' if isinstance(body, bytes) else 'stream'}")
        await self._pass()
        digest = hashlib.sha256()
        size_bytes = 0
        inline = body if isinstance(body, bytes) else None
        if not isinstance(body, bytes):
            while piece := await body.read():
                digest.update(piece)
                size_bytes += len(piece)
        else:
            digest.update(body)
            size_bytes = len(body)
        parts = () if inline is not None else (PartRef(digest.hexdigest(), size_bytes),)
        change = Put(
            write_id or self._token(),
            condition,
            etag=digest.hexdigest(),
            size_bytes=size_bytes,
            content_type=content_type,
            updated_at_ms=self.now_ms,
            body=inline,
            parts=parts,
        )
        return self._change(path, change)

    async def delete(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int = NULL_VERSION,
        bypass: bool = False,
    ) -> Written:
        self.calls.append(f"delete {path}")
        await self._pass()
        change = Delete(
            write_id or self._token(),
            condition,
            updated_at_ms=self.now_ms,
            version=version,
            clearance=Clearance(self.now_ms, bypass),
        )
        return self._change(path, change)

    async def check_free_space(self, path: str) -> None:
        pass

    async def store(self, path: str, body: BodySource, inline_bytes_max: int = INLINE_BODY_BYTES_MAX) -> Stored:
        whole = b"".join([piece async for piece in _pieces(body)])
        digest = hashlib.sha256(whole).hexdigest()
        if len(whole) <= inline_bytes_max:
            return Stored(whole, (), len(whole), digest)
        return Stored(None, (PartRef(digest, len(whole)),), len(whole), digest)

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
    ) -> Written:
        self.calls.append(f"write {path}")
        await self._pass()
        return self._change(
            path,
            Put(
                write_id or self._token(),
                condition,
                etag=stored.etag,
                size_bytes=stored.size_bytes,
                content_type=content_type,
                updated_at_ms=self.now_ms,
                body=stored.body,
                parts=stored.parts,
                attributes=attributes,
                versioned=versioned,
            ),
        )

    async def mark(
        self, path: str, *, condition: Condition, write_id: str | None, versioned: bool, attributes: Attributes = ()
    ) -> Written:
        self.calls.append(f"mark {path}")
        await self._pass()
        write_id = write_id or self._token()
        return self._change(
            path,
            Mark(write_id, condition, updated_at_ms=self.now_ms, versioned=versioned, attributes=attributes),
        )

    async def confirm_upload_part(self, path: str, stored: Stored) -> None:
        """Do nothing, because the double never evicts parts."""

    async def await_origin(self, path: str, head: Head, applied: Applied) -> None:
        """Return at once, because the double has no origin."""

    async def amend(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int,
        attributes: Attributes,
        bypass: bool = False,
    ) -> Written:
        self.calls.append(f"amend {path}")
        await self._pass()
        change = Amend(
            write_id or self._token(),
            condition,
            attributes=attributes,
            version=version,
            clearance=Clearance(self.now_ms, bypass),
        )
        return self._change(path, change)

    async def head(self, path: str) -> Head | None:
        self.calls.append(f"head {path}")
        await self._pass()
        return self.heads.get(path)

    async def body(self, path: str, head: Head, start: int, end: int) -> AsyncIterator[bytes | memoryview]:
        """Yield zeros for the requested range, because the double does not store large bodies."""
        try:
            while start < end:
                if self.break_after is not None and start >= self.break_after:
                    if self.ends_early:
                        return
                    raise AmberioError("the disk is gone")
                await asyncio.sleep(0)
                yield bytes(min(PIECE_BYTES, end - start))
                start += PIECE_BYTES
        finally:
            self.bodies_closed += 1

    async def list_objects(self, prefix: str, limit: int, after: str | None, is_grouped: bool = False) -> ObjectListing:
        page = await self.list(prefix, limit, after, False)
        return ObjectListing([summary_of(path, head) for path, head in page.items], page.next_after)

    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing:
        self.calls.append("list")
        await self._pass()
        found = [
            (path, head)
            for path, head in sorted(self.heads.items(), key=lambda item: item[0].encode())
            if path.startswith(prefix)
            and (after is None or path.encode() > after.encode())
            and (include_deleted or not head.deleted or (with_older and head.versions))
        ]
        return Listing(found[:limit], found[limit - 1][0] if len(found) > limit else None)

    def _token(self) -> str:
        return f"call {next(self._tokens)}"

    async def _pass(self) -> None:
        await self.gate.wait()
        if self.failure is not None:
            raise self.failure

    def _change(self, path: str, change: Write) -> Written:
        slot = self.locate(path)[0]
        result = apply(change, self.heads.get(path))
        change = resolved(change, result.head)
        if result.is_forbidden:
            raise locks.refusal(path, change, result.lock)
        if result.head is not None:
            self.heads[path] = result.head
        reported = result.applied or result.head
        if reported is None:
            return Written(result.outcome, slot, 0, None, 0, False, 3)
        return Written(
            result.outcome,
            slot,
            reported.generation,
            reported.etag,
            reported.size_bytes,
            reported.deleted,
            3,
            reported.version,
            reported.marker,
            result.outcome == "replayed" and result.applied is not None and not is_attempt_of(change, result.applied),
        )


async def _pieces(body: BodySource) -> AsyncIterator[bytes]:
    while piece := await body.read():
        yield piece


class Slotlet(msgspec.Struct, frozen=True):
    prefix: str
    digest: str
    objects: int


class ReplicaDouble:
    """A replica that keeps its registers and parts in dicts."""

    def __init__(self) -> None:
        self.registers: dict[str, Register] = {}
        self.parts: dict[tuple[int, str], bytes] = {}

    async def register(self, slot: int, path: str) -> Register:
        return self.registers.get(path, UNPROMISED)

    async def put_part(self, slot: int, digest: str, pieces: list[bytes]) -> bool:
        reused = (slot, digest) in self.parts
        self.parts[slot, digest] = b"".join(pieces)
        return reused

    async def get_part(self, slot: int, digest: str) -> bytes | None:
        return self.parts.get((slot, digest))

    async def slotlets(self, slot: int, prefix_len: int) -> Sequence[Slotlet]:
        return [Slotlet("0" * prefix_len, "abc", 3)]

    async def heads(self, slot: int, prefixes: Sequence[str]) -> Sequence[tuple[str, Head]]:
        return [(path, register.head) for path, register in self.registers.items() if register.head is not None]
