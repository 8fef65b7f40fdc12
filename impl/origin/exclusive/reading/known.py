"""What the index knows of the keys at an exclusive origin. Spec: IndexedLookup.tla.

The index describes the origin, and the registers overlay it. Shipments do not update the index. Instead, a register's
state is published before the register is forgotten. For a path without a register, the index therefore has all of the
cluster's own writes at any age, provided that the register is read *before* the index.

The index has an origin's keys without its prefix. Those of the default origin are therefore whole paths, `BUCKET/KEY`.

The TTL only decides when to look for the objects of other writers. An expired entry is still used if the origin is
unavailable. Except for warming, the index is optional, so its errors merely send a request to the origin.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, TypeVar

from msgspec.structs import replace

from impl.base.errors import AmberioError, OriginThrottled, OriginUnavailable, OriginUnusable
from impl.base.model import Head, attribute
from impl.base.requester import requested_max_age_s
from impl.base.summary import STORAGE_CLASS, attributes_in
from impl.origin.cache import reads
from impl.origin.cache.calls.common import Key
from impl.origin.cache.index.index import Exchange, Index, Purpose
from impl.origin.exclusive.reading.index_settings import IndexSettings
from impl.origin.exclusive.resolver import Route
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket.interface import OriginEntry
from impl.protocol.cache import ANY_AGE, Description, ListStart, Observation, Page, PageQuery
from impl.protocol.key_ranges import KeyRange, below, only
from impl.protocol.origin_events import Published

EXACT: Final = "exact=\n"
"""The label of an entry that shows a key as clients see it. An entry from the origin's list may not."""
MISSING: Final = Description(None, labels=EXACT)

T = TypeVar("T")


class EvictedEntry(OriginEntry, frozen=True):
    """An entry with the ETag, size and storage class of an evicted head, which a list can show without a lookup."""


class FolderEntry(OriginEntry, frozen=True):
    """An entry that represents all objects of a folder, in a list with a delimiter. Only its key is meaningful."""

    @classmethod
    def of(cls, folder: str) -> "FolderEntry":
        return cls(folder, 0, "", 0)


class OriginRange(NamedTuple):
    """A page of an origin's entries by path. It is complete up to the path `end`, or to its end if that is None.

    `age_s` and `proves_absence` are as in `OriginPage`, and so is `start`.
    """

    entries: dict[str, OriginEntry]
    end: str | None
    age_s: float = 0.0
    proves_absence: bool = True
    start: ListStart | None = None


ListOrigin = Callable[[str, int, str | None, bool, ListStart | None], Awaitable[OriginRange]]
"""A function that lists an origin by the cluster's paths.

Its arguments are the prefix, the limit, the path after which to begin, whether to send the delimiter `/`, and the
index's notes for a new listing.
"""


def ttl_s(tier: OriginTier) -> float:
    """Return the TTL for the current request: that of the origin, unless the request's Cache-Control shortens it."""
    return reads.ttl_for(tier.origin, requested_max_age_s())


def path_start(tier: OriginTier) -> str:
    """Return the text that precedes a key of the index in its path: `BUCKET/`, or "" for the default origin."""
    return tier.bucket and f"{tier.bucket}/"


class KnownKeys:
    """The component that reads and updates the index for exclusive origins, in terms of the cluster's paths."""

    def __init__(self, index: Index, settings: IndexSettings) -> None:
        self._index = index
        self.settings = settings
        self._refreshes: set[asyncio.Task[object]] = set()

    def tier_of(self, route: Route) -> OriginTier | None:
        """Return the origin whose index may answer for a route, or None. There is none during a move or a detach."""
        return route.lookup if route.former is None else None

    async def absence(self, tier: OriginTier, path: str) -> tuple[bool, bool]:
        """Return whether the index shows that a path has no object, and whether the origin should be asked first.

        A store that keeps keys as files may omit `a/b` from its lists, so they prove an absence only in an outage.
        An untested origin outside AWS may be such a store.
        """
        with suppress(AmberioError):
            await self._confirm(tier)
            found = await self._index.get(Key(tier.bucket, tier.id, key := tier.relative_key(path)), ANY_AGE)
            if found and found.description.etag is None:
                keeps_files = tier.origin.merges_slashes or not (tier.origin.is_tested or tier.origin.lists_like_s3)
                may_be_hidden = keeps_files and "/" in key and found.description.labels != EXACT
                return True, reads.is_due(found.age_s, ttl_s(tier), may_be_hidden=may_be_hidden, is_down=_is_down(tier))
        return False, True

    async def page(self, tier: OriginTier, query: PageQuery) -> tuple[OriginRange | None, bool]:
        """Return a page from the index or None, and whether the origin should be asked first."""
        with suppress(AmberioError):
            await self._confirm(tier)
            if page := await self._index.page(tier.id, query, ANY_AGE):
                return _range_of(tier, page), reads.is_due(page.age_s, ttl_s(tier), is_down=_is_down(tier))
        return None, True

    async def refresh(self, request: Coroutine[None, None, T]) -> T | None:
        """Return the result of a request that renews expired entries, or None if the origin is unavailable or slow.

        After PATIENCE_S the request goes on in the background, so that a slow origin renews the entries too. The
        origin's queue (bucket/retries.py) bounds the number of such requests.
        """
        self._refreshes.add(task := asyncio.create_task(request))
        task.add_done_callback(self._refreshes.discard)
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        await asyncio.wait([task], timeout=reads.PATIENCE_S)
        with suppress(OriginUnavailable, OriginThrottled, OriginUnusable):
            return task.result() if task.done() else None
        return None

    async def record_absence(self, tier: OriginTier, path: str, ask: Callable[[], Awaitable[T | None]]) -> T | None:
        """Return the result of a lookup at the origin, after publishing it if it is None (spec: Observe)."""
        exchange = await self._try_note(tier, only(key := tier.relative_key(path)))
        if (found := await ask()) is None:
            await self._try_publish(exchange, replace(Observation.of_keys({key: MISSING}), is_exclusive=True))
        return found

    async def record_page(
        self, tier: OriginTier, query: PageQuery, ask: ListOrigin, ask_anew: ListOrigin, *, must_publish: bool = False
    ) -> OriginRange:
        """Return a page of a list at the origin, after publishing it (spec: Observe).

        If a race leaves keys unknown, the page is repaired with `ask_anew`. That must begin a new listing, because the
        notes of this one stay overtaken. Errors of the index propagate only if `must_publish` is true.
        """
        keys = below(query.prefix)
        exchange = await (self._note(tier, keys) if must_publish else self._try_note(tier, keys))
        page, found = await _page_of(tier, ask, query, exchange)
        publish = self._index.publish if must_publish else self._try_publish
        if exchange and await publish(*self._observed(exchange, query, page, found)):
            read_page = partial(self._index.page, tier.id, query, ANY_AGE)
            self._index.repairs.start((tier.id, query), read_page, partial(self.refresh_page, tier, query, ask_anew))
        return _range_of(tier, page)._replace(age_s=found.age_s)

    async def refresh_page(self, tier: OriginTier, query: PageQuery, ask: ListOrigin) -> Page:
        """List a page at the origin for the index, and return it. No client may see the result. Raises AmberioError."""
        exchange = await self._note(tier, below(query.prefix), "background")
        page, found = await _page_of(tier, ask, query, exchange)
        await self._index.publish(*self._observed(exchange, query, page, found))
        return page

    async def record_register(
        self, tier: OriginTier, path: str, state: Description | None, confirm: Callable[[], Awaitable[bool]]
    ) -> Published | None:
        """Publish the state of a finalized register, so that it may be forgotten (spec: Confirm).

        Returns what was published, or None if the register has changed and must stay.

        Args:
            state: The result of `evicted_state`, or MISSING.
            confirm: Reads the register, and returns whether it still has that state.

        Raises:
            AmberioError: The state may not be published, so the register must stay.
        """
        exchange = await self._note(tier, only(key := tier.relative_key(path)))
        if not await confirm():
            return None
        await self._index.publish(exchange, Observation.of_keys({key: state}))
        return "unknown" if state is None else "missing" if state.etag is None else "object"

    async def close(self) -> None:
        """Cancel the requests that go on in the background."""
        for task in self._refreshes:
            task.cancel()
        await asyncio.gather(*self._refreshes, return_exceptions=True)

    def _observed(
        self, exchange: Exchange, query: PageQuery, page: Page, found: OriginRange
    ) -> tuple[Exchange, Observation]:
        """Return what may be published of a page, with the exchange that has the notes of its listing."""
        seen = replace(page.observation(query) if found.proves_absence else page.presences(), is_exclusive=True)
        return self._index.continued(exchange, found.start or exchange.start, query), seen

    async def _confirm(self, tier: OriginTier) -> None:
        if not tier.bucket:
            await self.settings.confirm()

    async def _note(self, tier: OriginTier, keys: KeyRange, purpose: Purpose = "read") -> Exchange:
        await self._confirm(tier)
        return await self._index.note(tier.id, [keys], purpose)

    async def _try_note(self, tier: OriginTier, keys: KeyRange) -> Exchange | None:
        with suppress(AmberioError):
            return await self._note(tier, keys)
        return None

    async def _try_publish(self, exchange: Exchange | None, seen: Observation) -> bool:
        """Publish an observation if possible, and return whether a concurrent exchange has left keys unknown."""
        if exchange is not None:
            with suppress(AmberioError):
                return bool(await self._index.publish(exchange, seen))
        self._index.repairs.note_discarded()
        return False


def evicted_state(head: Head, entry: OriginEntry | None) -> Description | None:
    """Return what lists should show of a head after its eviction. Without the origin's entry, an object is unknown."""
    if head.deleted:
        return MISSING
    labels = EXACT + _label(attribute(head.attributes, STORAGE_CLASS))
    return None if entry is None else Description(head.etag or "", head.size_bytes, entry.modified_at_ms, labels)


def _is_down(tier: OriginTier) -> bool:
    return tier.monitor.link.outage is not None or tier.monitor.link.breaker.is_open


def _label(storage_class: str) -> str:
    return storage_class and f"{STORAGE_CLASS}={storage_class}\n"


async def _page_of(
    tier: OriginTier, ask: ListOrigin, query: PageQuery, exchange: Exchange | None
) -> tuple[Page, OriginRange]:
    start = path_start(tier)
    after = start + query.after if query.after else None
    found = await ask(start + query.prefix, query.limit, after, query.is_grouped, exchange and exchange.start)
    objects = {
        tier.relative_key(path): Description(
            each.etag, each.size_bytes, each.modified_at_ms, _label(each.storage_class)
        )
        for path, each in found.entries.items()
        if not isinstance(each, FolderEntry)
    }
    folders = sorted(tier.relative_key(path) for path, each in found.entries.items() if isinstance(each, FolderEntry))
    return Page(objects, folders, found.end and tier.relative_key(found.end)), found


def _range_of(tier: OriginTier, page: Page) -> OriginRange:
    start = path_start(tier)
    entries = {start + key: _entry(tier.prefix + key, each) for key, each in page.objects.items()}
    entries |= {start + folder: FolderEntry.of(tier.prefix + folder) for folder in page.folders}
    return OriginRange(entries, page.next_after and start + page.next_after)


def _entry(key: str, state: Description) -> OriginEntry:
    kind = EvictedEntry if state.labels.startswith(EXACT) else OriginEntry
    storage_class = attribute(attributes_in(state.labels), STORAGE_CLASS)
    return kind(key, state.size_bytes, state.etag or "", state.modified_ms, storage_class=storage_class)
