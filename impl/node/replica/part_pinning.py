"""A replica accepts a head only once it has every part that the head refers to. All handling of parts relies on this.

So the parts of a chosen head are on a write quorum, the replicas that accepted it, no matter who stored them there and
when. And a node can tell from its own registers alone which of its parts are garbage
(maintenance/garbage_collector.py). The consequences:

- *A request to accept arrives late*, even days after its parts were stored, and they have been collected since. The
  replica fetches them from another replica first, and refuses the request if none has them. Nothing is chosen that
  cannot be read, and what was chosen before stays.
- *Parts are collected while a head that refers to them is being written*: a hold on the parts begins before the replica
  looks for them, and ends when the head is durable. A part that is held, or was since it was seen unused, is not
  collected.
- *A crash at any point*: holds, and the record of what was seen unused, are in memory only; both start afresh.
- *A part is referred to, but no longer exists anywhere* (bit rot, a lost disk): parts of the replica's own current head
  are not required again, so the path can still be overwritten and deleted. Repair is left to the scrubber. A replica
  that lost its disk takes the head over without the part: otherwise one lost body would keep it out forever.
  So does the register of a version, whose parts its object's head has kept until then.
- *A part was evicted*: it is only in the origin, which keeps one body for each path. Only a head that keeps this body
  as it is can do without the part. For any other, such as that of a new version, the part is brought back first.
  A replica that recovers a lost register leaves the part there. To find the origin, it would have to read the bucket's
  register, which may have no quorum until this very recovery has ended.
- *A part belongs to a kept head* (impl/protocol/order.py): it is fetched if possible, but not required. The head may
  have been shipped and evicted without its writer's knowledge.

Of a part that is a stripe, the replica need not have any shard. It finds enough of them on their holders instead
(impl/node/erasure/names.py).

The registers of an upload's parts (/p/...) refer to parts in the slot of the object, perhaps on other nodes. They are
accepted without this check, and the garbage collector asks for them.

Every step that takes a head passes through `held`, so read leases are recalled there, too (grants.py).
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from typing import Final

import structlog

from impl.base.errors import (
    AmberioError,
    ChecksumMismatch,
    DiskFull,
    NotAtOrigin,
    NotReady,
    OriginCorrupted,
    RegisterLost,
)
from impl.base.model import (
    NULL_VERSION,
    UNPROMISED,
    UPLOAD_PARTS_START,
    VERSIONS_START,
    Head,
    PartRef,
    Register,
    replicated,
)
from impl.node.context import NodeContext
from impl.node.erasure.names import StripePinning
from impl.node.interface import Source
from impl.node.parts.uploads import Uploads
from impl.node.replica.grants import Grants
from impl.protocol.messages import LEASED
from impl.protocol.origin_fields import inline_part
from impl.protocol.striping import stripes_of
from impl.protocol.tiering import may_evict

RECHECK_S: Final = 0.05
"""The interval at which a replica looks again for a missing part that may be on its way."""
RECHECKS: Final = 8
"""The number of times that a replica looks again for a missing part before it asks another replica."""


log = structlog.get_logger(__name__)


def names_parts(path: str, head: Head | None) -> bool:
    """Return whether a head refers to parts that a replica must check for before it accepts the head.

    The result is False for the register of an upload's part, whose bytes are in the slot of the object.
    """
    if head is None or path.startswith(UPLOAD_PARTS_START):
        return False
    return head.names_parts


class PartPinning:
    """Ensures that this replica has all parts of a head, safe from collection, while it accepts that head."""

    def __init__(
        self,
        context: NodeContext,
        uploads: Uploads,
        stripes: StripePinning,
        grants: Grants,
        *,
        at_origin: Callable[[str, Head], Source | None],
        on_accepted: Callable[[str, Head], None],
    ) -> None:
        """Create the part pinning of a node.

        Args:
            at_origin: A function that returns a way to fetch a head's parts from its origin, or None.
            on_accepted: A callback that gets the path and the head after a head with parts was accepted.
        """
        self._registers = context.store.registers
        self._parts = context.parts
        self._uploads = uploads
        self._locate = context.topology.locate
        self._clock = context.clock
        self._shipping = context.settings.shipping
        self._topology = context.topology
        self._stripes = stripes
        self._grants = grants
        self._at_origin = at_origin
        self._on_accepted = on_accepted

    def held(
        self, path: str, head: Head | None, rechecks: int = 0, *, is_recovery: bool = False
    ) -> AbstractAsyncContextManager[None]:
        """Return a context in which this replica may accept a head.

        Entering fetches the missing parts of the head, and recalls the path's read leases. Until the context ends, no
        part of the head is collected, and no lease is granted.

        Args:
            rechecks: The number of times to look again for a part that may be on its way, before fetching it.
            is_recovery: Whether the replica recovers a lost register. A part that no replica has is then not required.

        Raises:
            NotReady: A part cannot be fetched, or the membership changed during the wait.
            DiskFull: There is no space for a part.
            InternalError: The disk failed.
        """
        parts: AbstractAsyncContextManager[None] = nullcontext()
        may_be_lost = is_recovery or path.startswith(VERSIONS_START)
        if head is not None and names_parts(path, head):
            parts = self._with_parts(path, head, rechecks, may_be_lost, is_recovery)
            if stripes := stripes_of(head):
                parts = self._with_stripes(path, head, stripes, parts, may_be_lost)
        waits = self._without_leases(path, parts) if path.startswith(LEASED) else parts
        return waits if isinstance(waits, nullcontext) else self._in_one_epoch(waits)

    @asynccontextmanager
    async def _in_one_epoch(self, waits: AbstractAsyncContextManager[None]) -> AsyncIterator[None]:
        """Enter `waits`, and raise NotReady if the membership changed meanwhile, as the slot may have moved away."""
        epoch = self._topology.epoch
        async with waits:
            if epoch != self._topology.epoch:
                raise NotReady("the membership has changed meanwhile")
            yield

    @asynccontextmanager
    async def _without_leases(self, path: str, parts: AbstractAsyncContextManager[None]) -> AsyncIterator[None]:
        async with parts, self._grants.recalled(path):
            yield

    @asynccontextmanager
    async def _with_parts(
        self, path: str, head: Head, rechecks: int, may_be_lost: bool, is_recovery: bool
    ) -> AsyncIterator[None]:
        named = {ref.digest: ref for version in head.versions for ref in replicated(version.parts)}
        slot, _ = self._locate(path)
        kept = {ref.digest: ref for each in head.kept for ref in replicated(each.parts)}
        self._parts.hold(slot, held := named | kept)
        try:
            own = await self._own(path)  # only now, as a part that is not held may be evicted at any time
            relied_on = _relied_on(own, head)
            needed = [ref for digest, ref in named.items() if digest not in relied_on]
            if needed:
                missing = await self._still_missing(slot, needed, rechecks)
                if is_recovery and self._shipping.is_cache(head.origin):
                    missing = await self._copy_unless_evicted(path, slot, missing, head)
                await self._have(path, slot, missing, self._source(path, head, own.head), may_be_lost)
            if invalidated := _invalidated(own, head):
                missing = await self._missing(slot, invalidated)
                await self._have(path, slot, missing, self._source(path, head, own.head), may_be_lost=True)
            if lacking := _kept_elsewhere(own, head):
                with suppress(NotReady):
                    await self._have(path, slot, await self._missing(slot, lacking), None, may_be_lost=True)
            yield
            self._on_accepted(path, head)
        finally:
            self._parts.release(slot, held)

    @asynccontextmanager
    async def _with_stripes(
        self, path: str, head: Head, stripes: list[PartRef], parts: AbstractAsyncContextManager[None], may_be_lost: bool
    ) -> AsyncIterator[None]:
        with self._stripes.pinned(self._locate(path)[0], stripes) as asks:
            own = (await self._own(path)).head
            named = set(stripes_of(own))
            new = [ask for ask in asks if ask.stripe not in named]
            if new:
                needed = {ref for version in head.versions for ref in version.parts}
                may_be_lost = may_be_lost or not any(ask.stripe in needed for ask in new)  # only kept heads have them
                new = await self._stripes.admit(new, self._source(path, head, own), may_be_lost=may_be_lost)
            async with parts:
                for ask in new:
                    self._stripes.name(ask)
                yield

    async def _own(self, path: str) -> Register:
        """Return this replica's register of a path, or an empty register if its row is corrupt."""
        try:
            return await self._registers.read(path)
        except RegisterLost:
            return UNPROMISED

    def _source(self, path: str, head: Head, own: Head | None) -> Source | None:
        """Return a function that fetches a part which no replica has, or None if there is nowhere else to look.

        The origin may have the body of `head` by now, or still that of this replica's current head, `own`. An inline
        body that other replicas have evicted may also still be in `own`.
        """
        if own is not None and (body := own.body) and head.parts == (inline_part(body),) and not head.older:
            return lambda _: asyncio.sleep(0, body)
        sources = [source for each in (head, own) if each is not None and (source := self._at_origin(path, each))]
        if len(sources) < 2:
            return next(iter(sources), None)
        of_head, of_own = sources

        async def either(ref: PartRef) -> bytes:
            try:
                return await of_head(ref)
            except (NotAtOrigin, OriginCorrupted):
                return await of_own(ref)

        return either

    async def _copy_unless_evicted(self, path: str, slot: int, missing: list[PartRef], head: Head) -> list[PartRef]:
        """Copy the current version's parts that another replica has, and return the parts of older versions."""
        for ref in (ref for ref in missing if ref in head.parts):
            with suppress(ChecksumMismatch):
                await self._uploads.have(slot, self._locate(path)[1], [ref])
        return [ref for ref in missing if ref not in head.parts]

    async def _still_missing(self, slot: int, needed: list[PartRef], rechecks: int) -> list[PartRef]:
        missing = await self._missing(slot, needed)
        for _ in range(rechecks):
            if not missing:
                break
            await self._clock.sleep(RECHECK_S)
            missing = await self._missing(slot, missing)
        return missing

    async def _have(
        self, path: str, slot: int, missing: list[PartRef], source: Source | None, may_be_lost: bool
    ) -> None:
        for ref in missing:
            try:
                await self._uploads.have(slot, self._locate(path)[1], [ref], source)
            except DiskFull:
                raise
            except AmberioError as error:
                if not (may_be_lost and isinstance(error, ChecksumMismatch)):
                    raise NotReady(f"a head of {path!r} names parts that are not here yet: {error}") from error
                log.error("a body is lost: no replica has all of it", path=path, reason=str(error))

    async def _missing(self, slot: int, refs: list[PartRef]) -> list[PartRef]:
        missing = await self._parts.missing(slot, [ref.digest for ref in refs])
        return [ref for ref in refs if ref.digest in missing]


def _relied_on(own: Register, head: Head) -> set[str]:
    """Return the digests of the parts that `head` does not need here, because the replica's head names them."""
    if own.head is None:
        return set()
    older = {ref.digest for version in own.head.older for ref in replicated(version.parts)}
    if own.head.body and may_evict(own) and own.head.recent == head.recent:  # it evicts the inline body
        return older | {inline_part(own.head.body).digest}
    may_be_evicted = own.archived > 0 and own.head.version == NULL_VERSION
    if may_be_evicted and not _keeps_body(own.head, head):
        return older
    return older | {ref.digest for ref in replicated(own.head.parts)}


def _kept_elsewhere(own: Register, head: Head) -> list[PartRef]:
    """Return the parts of the unshipped kept heads that this replica's own head does not name."""
    if not head.kept:
        return []
    named = {ref for body in own.head.bodies for ref in body.parts} if own.head else set()
    unshipped = (each for each in head.kept if each.generation > own.archived)
    return [ref for each in unshipped for ref in replicated(each.parts) if ref not in named]


def _invalidated(own: Register, head: Head) -> list[PartRef]:
    """Return the parts that `head` keeps, and that may have been evicted before the origin's record was dropped.

    A register whose record was dropped (spec: Invalidate) looks like one that was never shipped.
    """
    if own.head is None or own.archived or own.head.version != NULL_VERSION or _keeps_body(own.head, head):
        return []
    named = {ref for version in head.versions for ref in version.parts}
    return [ref for ref in replicated(own.head.parts) if ref in named]


def _keeps_body(own: Head, head: Head) -> bool:
    """Return whether `head` is `own` or its direct successor, with the same origin and the same null version body.

    After a gap, the origin may have had another body in between, and no longer have this one. A different origin does
    not have the body yet.
    """
    if head.origin != own.origin:
        return False
    is_next = bool(own.recent) and own.recent[-1] in head.recent[-2:]
    return is_next and head.version == NULL_VERSION and head.parts == own.parts
