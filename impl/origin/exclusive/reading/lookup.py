"""Looks up at the origin a path that has no register, and imports the object's head. Spec: Lookup.tla.

The registers are an overlay over the origin. They are forgotten again, so "no register" does not show that nothing has
happened since the origin was asked. But a register outlasts the last change of its object at the origin by a lookup
lifetime. So a response is still true if, less than that after the request began, the path is found without a register.
An absence that the index shows (known.py) counts like a response.

An import has only metadata. The bytes that come with a lookup go to the page cache, which keeps a single copy of them.

A plain PUT looks nothing up: its shipment finds out what it replaces. A foreign object is admitted (Tiering.tla) only
by a client's read or copy, or by a change that refers to it. Any other lookup, as for a quota, imports it as unread.
"""

import asyncio
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.base.errors import AmberioError, LookupExpired, NotAtOrigin, OriginChanged, OriginError, OriginUnavailable
from impl.base.model import (
    FOREIGN,
    HIDES,
    INLINE_BODY_BYTES_MAX,
    Head,
    Register,
    attribute,
    is_version,
    present,
    with_attribute,
)
from impl.base.request_scope import unless_client_leaves
from impl.base.requester import current_read, is_copy_source, note_miss
from impl.config.tiers import DEFAULT_START
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Chosen, Coordinator
from impl.node.coordinator.reader import Reader
from impl.origin.cache.calls.lookups import LookUpPath
from impl.origin.cache.lookups import Lookups
from impl.origin.cache.pages.pages import Pages
from impl.origin.exclusive.reading.fetcher import body_at
from impl.origin.exclusive.reading.importer import Importer, checked, described
from impl.origin.exclusive.reading.known import MISSING, KnownKeys, ttl_s
from impl.origin.exclusive.reading.trace import NEVER_ASKED, Asked, LookupTrace
from impl.origin.exclusive.resolver import Resolver, Route
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.interface import Fetched, OriginObject
from impl.origin.remote.client.admission import SMALL_BYTES
from impl.origin.remote.client.exchange import in_exchange
from impl.origin.remote.client.link import SILENT_AFTER_S
from impl.protocol.change import adds_version, is_overwrite
from impl.protocol.operations import Admit, Condition, Import, Put, Write, with_terms
from impl.protocol.tiering import is_foreign

ATTEMPTS_MAX: Final = 5
OPTIONAL_S: Final = 3.0
"""The maximum time for which a request waits for a lookup that it can do without."""
FIRST_BYTES: Final = 1024 * 1024
"""The number of bytes that are fetched together with the lookup of an object that a client reads whole."""
FIRST_BYTES_S: Final = 1.0
"""The time after which a lookup leaves the rest of FIRST_BYTES to the page cache, which streams them to the client."""


def decides(route: Route, head: Head | None) -> bool:
    """Return whether a head overrides whatever the origin has under its key, so that no lookup is needed.

    A missing or evicted head does not. Neither does a tombstone from before the origin was attached, which can reappear
    at any time after it was collected. A later tombstone names the origin: as the one to which it is shipped or, during
    a detachment, in its attribute HIDES.
    """
    if head is None or head.is_dropped:
        return False
    if head.version_ids or not route.own_lookup_id:
        return True
    if route.transfer == "fetch":
        return route.own_lookup_id in (head.origin, attribute(head.attributes, HIDES))
    return any(tier.id == head.origin for tier in route.tiers)


class Lookup:
    """The component that reads and writes paths, and first imports from the origin those that have no register."""

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        reader: Reader,
        coordinator: Coordinator,
        pages: Pages,
        importer: Importer,
        known: KnownKeys,
    ) -> None:
        self.known = known
        self.importer = importer
        self._pages = pages
        self._resolver = resolver
        self._reader = reader
        self._coordinator = coordinator
        self._clock = context.clock
        self._trace = LookupTrace(context)
        self._site = context.site_name
        self._random = context.random
        self._missing_max = context.settings.advanced.grace_timers_max
        log_tier = context.settings.external_log
        self._reserved = () if log_tier is None else (log_tier.prefix,)  # its files are not objects
        self.valid_s = context.settings.shipping.lookup_lifetime_s / 2
        """The time for which an origin's response may be used, counted from before its request.

        It is half the lookup lifetime. The other half allows for different clock rates.
        """
        self._missing: OrderedDict[tuple[str, str], Asked] = OrderedDict()
        self._lookups = Lookups(pages.calls)

    def may_have(self, tier: OriginTier, path: str) -> bool:
        """Return whether a path can be an object at an origin, judging by its name alone."""
        return tier.can_hold(path) and not path.startswith(self._reserved) and not is_version(path)

    async def head(self, path: str) -> Head | None:
        """Return a path's head, importing it from the origin if there is no register, or None if neither has it.

        The head may be a tombstone. During a client's GET, the lookup also fetches the beginning of the body. Raises
        NoQuorum or OriginError if the register or the origin cannot be read.
        """
        if is_version(path):
            return await self.importer.register(path)
        head = None if self._resolver.is_in_memory(path) else await self._reader.head(path)
        if head and head.version_ids and not head.is_unread:
            return head  # it does not depend on the slot of its bucket
        read, body_bytes = current_read(), 0
        if read is not None and read.method == "GET":
            body_bytes = FIRST_BYTES if read.reads_all else INLINE_BODY_BYTES_MAX
        return (await self._find(path, body_bytes=body_bytes, admits=read is not None or is_copy_source(path)))[0]

    async def with_first_pages(self, path: str) -> float:
        """Look a path up at its origin for another node's client, and cache the first pages of its body.

        Returns 0 if the path has a head or is not looked up. If the origin has no such object, returns the seconds for
        which that result remains valid.
        """
        _, missing_until_s = await self._find(path, body_bytes=FIRST_BYTES, admits=True, may_forward=False)
        return missing_until_s - self._clock.monotonic_s() if math.isfinite(missing_until_s) else 0.0

    async def listed(self, tier: OriginTier, path: str, body_bytes: int = 0) -> Head | None:
        """Return the head of a path that an origin has just listed, importing it if necessary.

        Unlike `head`, this ignores an earlier lookup that found no object. The result and the errors are the same.
        The lookup also fetches up to `body_bytes` of the body into the page cache.
        """
        self._missing.pop((tier.id, path), None)
        return (await self._find(path, body_bytes=body_bytes, uses_index=False))[0]

    async def has_opaque_entries(self, tier: OriginTier) -> bool:
        """Return whether an origin's lists may misreport evicted objects; see `OriginTier.has_opaque_entries`."""
        return await tier.has_opaque_entries(self._reader)

    def forget_missing(self, prefix: str) -> None:
        """Forget which paths below a prefix were missing at their origin, so that they are looked up again."""
        for known in [each for each in self._missing if each[1].startswith(prefix)]:
            del self._missing[known]

    async def run(self, path: str, change: Write) -> Chosen:
        """Apply a change to a path, after importing the origin's object if the change may depend on it.

        A plain overwrite usually needs no lookup. Raises the errors of `head` and of `Coordinator.run`.
        """
        route = await self._resolver.route(path)
        if route.lookup is None:
            return await self._coordinator.run(path, change)
        for _ in range(ATTEMPTS_MAX):
            with suppress(LookupExpired):
                if is_overwrite(change) and not adds_version(change) and not await self.importer.sources_of(path):
                    return await self._overwrite(route.lookup, path, change)
                _, missing_until_s = await self._find(path, admits=not (is_overwrite(change) or change.terms.is_blind))
                return await self._coordinator.run(path, change, absent_until_s=missing_until_s)
        raise self.too_slow(path)

    async def _overwrite(self, tier: OriginTier, path: str, change: Write) -> Chosen:
        """Apply an unconditional overwrite, usually without a lookup.

        A lookup is needed only if the write is not shipped to this origin, as during a move.
        """
        is_for_tier = change.terms.origin == tier.id
        if not is_for_tier:
            await self.try_to_find(tier, path)
        return await self._coordinator.run(path, with_terms(change, is_blind=is_for_tier))

    async def may_forget(self, path: str, tombstone: Register, confirm: Callable[[], Awaitable[bool]]) -> bool:
        """Return whether a tombstone may be collected without a later lookup bringing its object back.

        The result is true for a tombstone that is shipped to the origin, because it is collected only once it is
        finalized there (impl/protocol/garbage.py). Any other stays while the origin has the object. The index must
        learn of the deletion first, and `confirm` returns whether the tombstone is still the latest head. Raises
        AmberioError if the result is unknown.
        """
        if present(tombstone.head) is None:
            return True
        route = await self._resolver.route(path)
        if route.former is not None:
            return False
        tier = route.lookup
        if tier is None and (route.target or tombstone.origin.startswith(DEFAULT_START)):
            await self.known.settings.confirm()
        if tier is None or not decides(route, tombstone.head) or not self.may_have(tier, path):
            return True
        is_gone = tier.id == tombstone.origin or (not tier.monitor.has_failed and await _ask(tier, path, 0) is None)
        return is_gone and await self.known.record_register(tier, path, MISSING, confirm) is not None

    def too_slow(self, path: str) -> OriginUnavailable:
        """Return the error for a path or prefix whose origin responds so slowly that its responses expire."""
        return OriginUnavailable(f"looking up {path!r} at its origin takes longer than {self.valid_s:g} s; try again")

    async def try_to_find(self, tier: OriginTier, path: str) -> tuple[Head | None, float] | None:
        """Look a path up for a write that must go on in an outage. Return None if the origin fails or is slow.

        Otherwise returns the path's head or None, and the monotonic time until which the lack of a register proves that
        the path has no object.
        """
        if not tier.monitor.has_failed:
            with suppress(OriginError):
                return await self._find(path, is_optional=True)
        return None

    async def _find(
        self,
        path: str,
        *,
        body_bytes: int = 0,
        admits: bool = False,
        is_optional: bool = False,
        may_forward: bool = True,
        uses_index: bool = True,
    ) -> tuple[Head | None, float]:
        """Read a path's head, and import it from the origin first if necessary.

        Args:
            body_bytes: The number of bytes of the body to fetch with the lookup.
            admits: Whether later shipments may replace the object that is found, even if it is another writer's.
            is_optional: Whether to give up after OPTIONAL_S.
            may_forward: Whether the lookup may be left to the node that caches the object's first pages.
            uses_index: Whether an absence that the index shows is believed.

        Returns:
            The head or None, and the monotonic time until which the lack of a register proves that the path has no
            object.
        """
        asked: dict[str, Asked] = {}
        is_unavailable = False
        for attempt in range(ATTEMPTS_MAX):
            route = await self._resolver.route(path)  # first: a transfer that ends after the read may import the path
            concurrent = self._lookups.running(path)  # Its import may come after the read, and end before it.
            began_s = self._clock.monotonic_s()
            head = await self._reader.head(path)
            if (tier := route.lookup) is None or not self.may_have(tier, path):
                return head, math.inf
            if admits and head is not None and head.is_unread:
                await self._admit(path, head)
            if decides(route, head):
                return head, -math.inf
            missing = max(self._recently_missing(tier, path), asked.get(tier.id, NEVER_ASKED))
            if (read_s := self._clock.monotonic_s()) - missing.at_s < self.valid_s:
                self._trace.answer(missing, path, read_s, [(head, tier.id)])
                return head, missing.at_s + self.valid_s
            is_absent, is_due = await self._absence(route, path) if uses_index else (False, True)
            if is_absent and (is_unavailable or not is_due):
                asked[tier.id] = self._trace.begin()._replace(at_s=began_s)
                self._trace.ask(asked[tier.id], path, "index")
                continue
            note_miss()
            if (concurrent := concurrent or self._lookups.running(path)) and not attempt and not is_optional:
                await unless_client_leaves(self._lookups.outwait(path, concurrent))
                continue
            if attempt or tier.monitor.has_failed:  # the link may be too slow for more
                body_bytes = min(body_bytes, INLINE_BODY_BYTES_MAX)
            with self._lookups.leading(path):
                asking = self._look_up(tier, path, head, body_bytes, admits, is_optional, may_forward)
                response = await (self.known.refresh(asking) if is_absent else asking)
            asked[tier.id], is_unavailable = response or NEVER_ASKED, response is None
        raise self.too_slow(path)

    def _recently_missing(self, tier: OriginTier, path: str) -> Asked:
        """Return the request by which this node has found a path missing within the TTL, or NEVER_ASKED."""
        missing = self._missing.get((tier.id, path), NEVER_ASKED)
        return missing if self._clock.monotonic_s() - missing.at_s < ttl_s(tier) else NEVER_ASKED

    async def _absence(self, route: Route, path: str) -> tuple[bool, bool]:
        """Return the result of `KnownKeys.absence`. A path that may have versions to import is never absent."""
        if (tier := self.known.tier_of(route)) is None or await self.importer.sources_of(path):
            return False, True
        return await self.known.absence(tier, path)

    async def _look_up(
        self,
        tier: OriginTier,
        path: str,
        head: Head | None,
        body_bytes: int,
        admits: bool,
        is_optional: bool,
        may_forward: bool,
    ) -> Asked:
        """Make one attempt of `_find` at the origin. Return the request that found no object, or NEVER_ASKED."""
        self._missing.pop((tier.id, path), None)
        may_forward &= ttl_s(tier) == tier.origin.ttl_s  # Another node would apply the whole TTL.
        may_forward &= body_bytes == FIRST_BYTES
        with suppress(LookupExpired, OriginChanged):
            if not (may_forward and await self._lookups.while_wanted(path, self._forward(tier, path))):
                await self._import(tier, path, head, body_bytes, admits, is_optional)
        return self._missing.get((tier.id, path), NEVER_ASKED)

    async def _forward(self, tier: OriginTier, path: str) -> bool:
        """Ask the node that caches a path's first pages to look it up, so that they are fetched only once.

        Returns False if that node is this one, and otherwise True. The call lasts as long as that node is up and its
        lookup goes on. If it fails, the next attempt is made here. But if it fails after a long wait for the origin,
        OriginUnavailable is raised, so that the client does not wait twice.
        """
        node, calls = self._lookups.nodes_for(body_at(tier, path, "", 0))[0], self._pages.calls
        if node == calls.node_id:
            return False
        asked = self._trace.begin()
        try:
            missing_s = await calls.ask_other(node, LookUpPath(path), float)
        except AmberioError as error:
            if isinstance(error, OriginUnavailable) and self._clock.monotonic_s() - asked.at_s > SILENT_AFTER_S:
                raise
            return True
        if missing_s > 0:
            self._trace.ask(asked, path, "peer")
            self._note_missing(tier, path, Asked(asked.at_s + min(missing_s - self.valid_s, 0), asked.id))
        return True

    def _note_missing(self, tier: OriginTier, path: str, asked: Asked) -> None:
        self._missing[tier.id, path] = asked
        self._missing.move_to_end((tier.id, path))
        if len(self._missing) > self._missing_max:
            self._missing.popitem(last=False)

    async def _admit(self, path: str, head: Head) -> None:
        await self._coordinator.run(path, Admit(head.origin_etag, head.generation))

    async def _import(
        self, tier: OriginTier, path: str, found: Head | None, body_bytes: int, admits: bool, is_optional: bool
    ) -> None:
        """Write the head of the origin's object in the place of `found`, or remember that there is none."""
        asked, has_records = self._trace.begin(), await self.importer.sources_of(path)
        source, tier = tier, await self._moved_to(path) or tier
        ask = partial(_ask, tier, path, body_bytes, OPTIONAL_S if is_optional else None)
        asking = self.known.record_absence(tier, path, ask)
        with in_exchange(asked.id):
            about, body = await self._lookups.while_wanted(path, asking) or (None, None)
        etag = about.etag if about else None
        if about is not None and self._resolver.hides(tier, labels.seen(about, self._site)):
            about = None
        if about is not None and await self._resolver.is_stale(tier, path, labels.seen(about, self._site)):
            about = None
        self._trace.ask(asked, path, "origin", etag, is_hidden=etag is not None and about is None)
        plain = None if about is None else await described(tier, path, about, self._site)
        if about is not None and plain is not None:
            plain = await checked(self._resolver.site, tier, path, about, plain)
        is_theirs = about is not None and await self._is_foreign(tier, path, about)
        change = await self.importer.head_from_records(tier, path, about, plain, is_theirs) if has_records else None
        if change is not None:  # The head comes from records, which Lookup.tla does not have.
            asked = Asked(asked.at_s)
        elif about is not None and plain is not None:
            if body:
                await self._pages.put(
                    body_at(tier, path, about.etag, plain.stored_bytes), 0, body[: plain.stored_bytes]
                )
            change = with_terms(_import_of(plain, is_theirs), is_blind=is_theirs and not admits)
        if change is None:
            self._note_missing(source, path, asked)
            return
        if isinstance(change, Put) and change.parts:  # fetching them may have taken any time
            asked = Asked(self._clock.monotonic_s())
            if (again := await _ask(tier, path, 0)) is None or again[0].etag != change.terms.origin_etag:
                return
        change = replace(
            change,
            write_id=f"import-{about.etag if about and found is None else self._random.token()}",
            condition=Condition("generation_is", generation=found.generation if found else 0),
            terms=replace(change.terms, origin=tier.id),
        )
        if await self._is_source(source, path):
            await self._write_import(path, change, found, asked)

    async def _write_import(self, path: str, change: Write, found: Head | None, asked: Asked) -> None:
        """Write an imported head (spec: Import). Raises LookupExpired, and the other errors of `Coordinator.run`."""
        vacant_at_s: float | None = None

        async def note_vacancy() -> None:
            nonlocal vacant_at_s
            vacant_at_s = self._clock.monotonic_s()

        chosen = await self._coordinator.run(
            path, change, absent_until_s=asked.at_s + self.valid_s, confirm=note_vacancy
        )
        self._trace.imported(asked, path, found, chosen.result, vacant_at_s)

    async def _moved_to(self, path: str) -> OriginTier | None:
        """Return the target of a move if a site lost during it has shipped the path or its deletion there, or None."""
        tier = (await self._resolver.route(path)).inherited
        about = await tier.find(tier.key_of(path)) if tier and tier.can_hold(path) else None
        if about and labels.seen(about, self._site).is_inherited:
            return tier
        return tier if tier and await tier.find(tier.deletion_key(path)) else None

    async def _is_foreign(self, tier: OriginTier, path: str, about: OriginObject) -> bool:
        since_ms = 0 if tier.mode_of(path) == "none" else await tier.exclusive_since_ms(self._reader)
        return is_foreign(labels.seen(about, self._site), since_ms)

    async def _is_source(self, tier: OriginTier, path: str) -> bool:
        """Return whether a path is still looked up at this origin, which may have been detached during a request."""
        source = (await self._resolver.route(path)).lookup
        return source is not None and source.id == tier.id


def _import_of(plain: labels.Imported, is_theirs: bool) -> Write:
    return Import(
        etag=plain.etag,
        size_bytes=plain.size_bytes,
        content_type=plain.content_type,
        updated_at_ms=plain.updated_at_ms,
        attributes=with_attribute(plain.attributes, FOREIGN, "true" if is_theirs else ""),
    )


async def _first_bytes(fetched: Fetched) -> bytes:
    """Return the chunks that arrive within FIRST_BYTES_S. A small body is returned whole.

    Closing a response wastes the bytes that are already on their way, which may be all of a small body.
    """
    chunks = [await anext(fetched.chunks, b"")]  # The first chunk has come with the headers.
    with suppress(TimeoutError):
        async with asyncio.timeout(FIRST_BYTES_S if fetched.stop > SMALL_BYTES else None):
            while chunk := await anext(fetched.chunks, b""):
                chunks.append(chunk)
    return b"".join(chunks)


async def _ask(
    tier: OriginTier, path: str, body_bytes: int, timeout_s: float | None = None
) -> tuple[OriginObject, bytes | None] | None:
    """Return the origin's object for a path and up to `body_bytes` of its body, or None if there is no object.

    If `body_bytes` is 0, the request is a HEAD and the body is None. On a link that is known to be too slow for
    `body_bytes`, only the size of an inline body is requested.
    """
    if body_bytes and tier.monitor.link.downloads.expected_s(body_bytes) > FIRST_BYTES_S:
        body_bytes = INLINE_BODY_BYTES_MAX
    try:
        async with asyncio.timeout(timeout_s):
            if not body_bytes:
                return await tier.origin_bucket.head(tier.key_of(path)), None
            with closing(await tier.origin_bucket.get(tier.key_of(path), 0, body_bytes, is_streamed=True)) as fetched:
                return fetched.about, await _first_bytes(fetched)
    except NotAtOrigin:
        return None
    except (OriginUnavailable, TimeoutError) as error:
        failure = OriginUnavailable(str(error) or f"no response within {timeout_s} s")
        tier.monitor.failed(failure)
        raise failure from error
