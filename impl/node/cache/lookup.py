"""Looks up at the origin a path that has no register, and imports the object's head. Spec: Lookup.tla.

The registers are an overlay over the origin. They are forgotten again, so "no register" does not show that nothing has
happened since the origin was asked. But a register outlasts the last change of its object at the origin by a lookup
lifetime. So a response is still true if, less than that after the request began, the path is found without a register.
"""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from impl.archive import labels
from impl.archive.interface import ArchivedObject
from impl.client import ARRIVAL, note_miss
from impl.errors import ArchiveChanged, ArchiveError, ArchiveUnavailable, LookupExpired, NotInArchive, OriginConflict
from impl.model import FOREIGN, INLINE_BODY_BYTES_MAX, Head, Register, present, with_attribute
from impl.node.cache.resolver import Resolver, Route
from impl.node.cache.tier import OriginTier
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Chosen, Coordinator
from impl.node.coordinator.reader import Reader
from impl.protocol.change import Change, Condition

ATTEMPTS_MAX: Final = 4
OPTIONAL_S: Final = 3.0
"""How long a write waits for a lookup that it can do without."""


def decides(route: Route, head: Head | None) -> bool:
    """Does this head hide what the origin has? A deletion from before the origin was attached does not.

    Such a tombstone can appear at any time, if only some replicas have forgotten it.
    """
    if head is None or head.is_dropped:
        return False
    if head.version_ids or route.lookup is None or not route.lookup.bucket:
        return True
    return any(tier.id == head.origin for tier in route.tiers) or (route.transfer == "fetch" and not head.origin)


class Lookup:
    """Reads and changes paths as if every object of their origin had a register."""

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        reader: Reader,
        coordinator: Coordinator,
        finish_copy: Callable[[str], Awaitable[Head | None]],
    ) -> None:
        """`finish_copy` is that of the shipper."""
        self._finish_copy = finish_copy
        self._resolver = resolver
        self._reader = reader
        self._coordinator = coordinator
        self._clock = context.clock
        self._clocks = context.liveness.clocks
        self._cluster_id = context.topology.identity.cluster_id
        self._random = context.random
        self._missing_max = context.settings.advanced.grace_timers_max
        log_tier = context.settings.log
        self._reserved = () if log_tier.backend == "none" else (log_tier.prefix,)  # its files are not objects
        self.valid_s = context.settings.archive.lookup_lifetime_s / 2
        """For how long a response counts, from before its request. The other half allows for the rates of clocks."""
        self._missing_since_s: OrderedDict[tuple[str, str], float] = OrderedDict()
        self._asking: dict[str, asyncio.Event] = {}

    def may_have(self, tier: OriginTier, path: str) -> bool:
        """Can an origin have an object for this path?"""
        return tier.can_hold(path) and not path.startswith(self._reserved)

    async def head(self, path: str) -> Head | None:
        """The head of a path. For a GET, a small body comes with it. Raises NoQuorum, ArchiveError."""
        if not self._resolver.is_in_memory(path) and (head := await self._read(path)) and head.version_ids:
            return head  # it does not depend on the slot of its bucket
        arrival = ARRIVAL.get()
        return (await self._find(path, with_body=arrival is not None and arrival.is_get))[0]

    async def listed(self, tier: OriginTier, path: str) -> Head | None:
        """As `head`, for a path that an origin has just listed."""
        self._missing_since_s.pop((tier.id, path), None)
        return (await self._find(path))[0]

    def forget_missing(self, prefix: str) -> None:
        """Ask again for the paths with this prefix that their origin did not have."""
        for known in [each for each in self._missing_since_s if each[1].startswith(prefix)]:
            del self._missing_since_s[known]

    async def run(self, path: str, change: Change) -> Chosen:
        """Make a change that may depend on the origin's object. Raises what `head` and `Coordinator.run` do."""
        if (tier := (await self._resolver.route(path)).lookup) is None:
            return await self._coordinator.run(path, change)
        if change.operation == "put" and change.condition.kind == "none" and not change.versioned:
            try:
                found = await self.try_to_find(tier, path)
            except OriginConflict:  # it admits nothing, so its shipment reports the conflict
                return await self._coordinator.run(path, change)
            if found:
                with suppress(LookupExpired):  # its register was evicted meanwhile
                    return await self._coordinator.run(path, change, absent_until_s=found[1])
            change = replace(change, unseen_before_ms=self._clocks.quorum_time().latest_ms)
            return await self._coordinator.run(path, change)
        for _ in range(ATTEMPTS_MAX):
            _, missing_until_s = await self._find(path)
            try:
                return await self._coordinator.run(path, change, absent_until_s=missing_until_s)
            except LookupExpired:
                continue
        raise self.too_slow(path)

    async def may_forget(self, path: str, tombstone: Register) -> bool:
        """Would a lookup find nothing without this tombstone? Raises NoQuorum, ArchiveError.

        One that is shipped to the origin is forgotten only once it is finalized there (impl/protocol/garbage.py).
        """
        if present(tombstone.head) is None:
            return True
        route = await self._resolver.route(path)
        if route.former is not None:
            return False
        tier = route.lookup
        if tier is None or tier.id == tombstone.origin or not decides(route, tombstone.head):
            return True
        return not self.may_have(tier, path) or (not tier.monitor.trouble and await _ask(tier, path, False) is None)

    def too_slow(self, path: str) -> ArchiveUnavailable:
        """The error for a path or prefix whose responses keep expiring."""
        return ArchiveUnavailable(f"looking up {path!r} at its origin takes longer than {self.valid_s:g} s; try again")

    async def try_to_find(self, tier: OriginTier, path: str) -> tuple[Head | None, float] | None:
        """An overwrite should know which object it replaces, but must go on in an outage.

        Raises OriginConflict instead of importing a foreign object, which would be destroyed unread.
        """
        if tier.monitor.trouble is None:
            with suppress(ArchiveError):
                return await self._find(path, is_overwrite=True)
        return None

    async def _read(self, path: str) -> Head | None:
        """The register's head, but never a pending copy."""
        head = await self._reader.head(path)
        return await self._finish_copy(path) if head is not None and head.is_pending_copy else head

    async def _find(
        self, path: str, *, with_body: bool = False, is_overwrite: bool = False
    ) -> tuple[Head | None, float]:
        """The head, and until when the path has no object if it is found without a register."""
        asked: dict[str, float] = {}
        for attempt in range(ATTEMPTS_MAX):
            route = await self._resolver.route(path)  # first: a transfer that ends after the read may import the path
            head = await self._read(path)
            if (tier := route.lookup) is None or not self.may_have(tier, path):
                return head, math.inf
            if decides(route, head):
                return head, -math.inf
            since_s = self._missing_since_s.get((tier.id, path), asked.get(tier.id, -math.inf))
            if self._clock.monotonic_s() - since_s < self.valid_s:
                return head, since_s + self.valid_s
            note_miss()
            if path in self._asking and not attempt and not is_overwrite:
                await self._asking[path].wait()
                continue
            asking = self._asking.setdefault(path, asyncio.Event())
            try:
                with suppress(LookupExpired, ArchiveChanged):
                    await self._import(tier, path, head, with_body, is_overwrite)
                # other lookups may displace the entry before the next attempt
                asked[tier.id] = self._missing_since_s.get((tier.id, path), -math.inf)
            finally:
                asking.set()
                if self._asking.get(path) is asking:
                    del self._asking[path]
        raise self.too_slow(path)

    async def _import(
        self, tier: OriginTier, path: str, found: Head | None, with_body: bool, is_overwrite: bool
    ) -> None:
        """Write the head of the origin's object in the place of `found`, or remember that there is none."""
        asked_s = self._clock.monotonic_s()
        if (response := await _ask(tier, path, with_body, OPTIONAL_S if is_overwrite else None)) is None:
            self._missing_since_s[tier.id, path] = asked_s
            self._missing_since_s.move_to_end((tier.id, path))
            if len(self._missing_since_s) > self._missing_max:
                self._missing_since_s.popitem(last=False)
            return
        about, body = response
        if (is_foreign := tier.is_foreign(about, self._cluster_id)) and is_overwrite:
            raise OriginConflict(f"someone else has written {path!r} at the origin")
        seen = await labels.imported(tier.archive, tier.key_of(path), about)
        change = Change(
            operation="put",
            write_id=f"import-{about.etag}" if found is None else f"import-{self._random.token()}",
            condition=Condition("generation_is", generation=found.generation if found else 0),
            etag=seen.etag,
            size_bytes=seen.size_bytes,
            content_type=about.content_type,
            updated_at_ms=about.modified_at_ms,
            body=body,
            attributes=with_attribute(seen.attributes, FOREIGN, "true" if is_foreign else ""),
            is_imported=True,
            origin=tier.id,
        )
        if await self._is_source(tier, path):
            await self._coordinator.run(path, change, absent_until_s=asked_s + self.valid_s)

    async def _is_source(self, tier: OriginTier, path: str) -> bool:
        """The origin may have been detached while it was asked."""
        source = (await self._resolver.route(path)).lookup
        return source is not None and source.id == tier.id


async def _ask(
    tier: OriginTier, path: str, with_body: bool, timeout_s: float | None = None
) -> tuple[ArchivedObject, bytes | None] | None:
    """A path's object, and its body if that is wanted and fits into a head; None if there is no object."""
    try:
        async with asyncio.timeout(timeout_s):
            if not with_body:
                return await tier.archive.head(tier.key_of(path)), None
            fetched = await tier.archive.get(tier.key_of(path), 0, INLINE_BODY_BYTES_MAX)
            if fetched.stop < fetched.about.size_bytes or labels.ENCRYPTED in fetched.about.metadata:
                return fetched.about, None
            return fetched.about, b"".join([chunk async for chunk in fetched.chunks])
    except NotInArchive:
        return None
    except (ArchiveUnavailable, TimeoutError) as error:
        failure = ArchiveUnavailable(str(error) or f"no response within {timeout_s} s")
        tier.monitor.failed(failure)
        raise failure from error
