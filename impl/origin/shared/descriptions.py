"""Answers reads and lists of shared buckets: from the index or from the origin, by the rules of `reads.py`.

Concurrent misses would overtake each other, so they wait for one request. A reader shares only the result of a miss
that began after the reader arrived. If one is already running, the reader waits for it, and then reads the index again.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, Generic, TypeVar

from msgspec.structs import replace

from impl.base.errors import AmberioError, OriginRefused
from impl.base.request_scope import unless_client_leaves
from impl.origin.cache import reads
from impl.origin.cache.calls.common import CacheStatus, Found, Key, MaxAges, Wanted
from impl.origin.cache.calls.lookups import Lookup, Refresh
from impl.origin.cache.calls.pages import HasPages
from impl.origin.cache.calls.transport import CacheCalls
from impl.origin.cache.index.index import Exchange, Index, Purpose
from impl.origin.cache.lookups import Lookups, Running
from impl.origin.remote.client.cursors import WAITING_MAX, Reach
from impl.origin.remote.client.exchange import in_exchange
from impl.origin.remote.client.listing import NAMES_MAX
from impl.origin.remote.connections import Origins
from impl.origin.shared.lists import OriginsPage, list_page
from impl.origin.shared.misses import CHECKSUM_UNKNOWN, Misses, denial_of, observation_of
from impl.protocol.cache import (
    ANY_AGE,
    Description,
    Freshness,
    Observation,
    Page,
    PageQuery,
    Presumed,
    Suspicion,
)
from impl.protocol.key_ranges import below, only

PRESUMED_MAX: Final = 64
"""The number of objects with a presumed time for which a page waits. With more, listing the origin is cheaper."""

T = TypeVar("T", Found, OriginsPage)
Select = Callable[[Observation], Awaitable[Observation]]


@dataclass(frozen=True)
class _Question(Generic[T]):
    """A read or list of the key or prefix `about`. Questions with equal names have the same answer."""

    name: Hashable
    about: Key
    ages: MaxAges
    ask_index: Callable[[Freshness], Awaitable[T | None]]
    ask_origin: Callable[[], Awaitable[T]]
    age_s: Callable[[T], float]


class Descriptions:
    """The component that describes the keys of shared origins. Methods raise OriginError and the errors of `Index`."""

    def __init__(self, index: Index, calls: CacheCalls, origins: Origins, misses: Misses) -> None:
        self._index = index
        self._calls = calls
        self._origins = origins
        self._misses = misses
        self._lookups = Lookups(calls)

    async def lookup(self, call: Lookup) -> Found:
        """Describe a key. A miss goes to the node that caches the key's first block, so that all misses meet there."""
        if call.ages.ttl_s and (found := await self._known(call, Freshness(call.ages.ttl_s))):
            return found
        return await unless_client_leaves(self._calls.ask_first(self._lookups.nodes_for(call.key), call, Found))

    async def after_miss(self, call: Lookup) -> Found:
        """Describe a key for which a coordinator has found no fresh entry."""
        name, fetch = (
            replace(call, wanted=None),
            partial(self._fetch_unless_refreshed, call, self._lookups.running(call.key)),
        )
        question = _Question(name, call.key, call.ages, partial(self._known, call), fetch, lambda each: each.age_s)
        found, status = await self._answer(question)
        return replace(found, status=status)

    async def page(self, prefix: Key, query: PageQuery, ages: MaxAges, reach: Reach) -> tuple[OriginsPage, CacheStatus]:
        """Return a page of a list, and where it came from. A page from the index keeps the request's bookmark."""

        async def known(freshness: Freshness) -> OriginsPage | None:
            page = await self._known_page(prefix, query, freshness)
            return None if page is None else OriginsPage(page, reach.bookmark)

        async def fetch() -> OriginsPage:
            listed = await self._fetch_page(prefix, query, reach)
            if ages.ttl_s and reach.bookmark is None:
                await self._read_ahead(prefix, query, listed)
            return listed

        if ages.ttl_s and (hit := await known(Freshness(ages.ttl_s))):
            return hit, "hit"
        question = _Question((prefix, query, ages, reach), prefix, ages, known, fetch, lambda each: each.page.age_s)
        return await unless_client_leaves(self._answer(question))

    async def refresh(self, call: Refresh) -> None:
        """Have the node that caches a key's first block ask the origin about the key, without a client."""
        await self._calls.ask_first(self._lookups.nodes_for(call.key), call, type(None))

    async def refresh_here(self, call: Refresh) -> None:
        """Execute a call of `refresh` on this node."""
        miss = self._lookups.detach(call.key, call.key, 0, partial(self._fetch, call.key, call.wanted, "background"))
        if call.is_awaited:
            await asyncio.shield(miss.result)

    async def refresh_page(self, prefix: Key, query: PageQuery, max_age_s: float, select: Select | None = None) -> Page:
        """List a page at the origin for the index, and return it. No client may see the result.

        A listing that is younger than `max_age_s` may be continued. `select` returns the part of the observation that
        is published.
        """
        return (await self._fetch_page(prefix, query, Reach(max_age_s=max_age_s), "background", select)).page

    async def publish(self, bucket: str, exchange: Exchange, seen: Observation) -> None:
        """Publish an observation, and repair the single keys that it leaves in doubt. A new folder may be too large."""
        enough = Freshness(0) if seen.may_hide else ANY_AGE  # A key that the list has omitted still has its entry.
        for keys in await self._index.publish(exchange, seen):
            if keys.is_one_key:
                key = Key(bucket, exchange.origin_id, keys.start)
                read_key = partial(self._index.get, key, enough, with_headers=True)
                self._index.repairs.start(key, read_key, partial(self._fetch, key, None, "background"))

    @asynccontextmanager
    async def revoking(self, key: Key) -> AsyncIterator[None]:
        """Make the cache stop serving an object, even in an outage, if the origin denies the block access to it."""
        try:
            yield
        except OriginRefused as refusal:
            await self.revoke_if_denied(key, refusal)
            raise

    async def revoke_if_denied(self, key: Key, refusal: OriginRefused) -> None:
        """Drop what reads have shown of an object, if a request for it has got the origin's AccessDenied."""
        if reads.is_denial(refusal):
            await self._index.publish(await self._index.note(key.origin_id, [only(key.key)]), denial_of(key.key))

    async def _known(self, call: Lookup, freshness: Freshness) -> Found | None:
        """Read a key from the index. A missing checksum counts as a suspicion, so it is accepted in an outage."""
        found = await self._index.get(call.key, freshness, with_headers=True, with_body=call.wanted is not None)
        lacks_checksum = found and call.needs_checksum and found.description.is_partial
        return None if lacks_checksum and freshness.suspicion is Suspicion.NONE else found

    async def _known_page(self, prefix: Key, query: PageQuery, freshness: Freshness) -> Page | None:
        """Read a page from the index. Except in an outage, wait for the exact times of objects that were just put.

        Likewise except in an outage, a page is a miss if the index does not know an object's kind of checksum.
        """
        if (page := await self._index.page(prefix.origin_id, query, freshness)) is None or freshness.may_be_stale:
            return page
        if _lacks_checksums(page.objects.values()):
            return None
        keys = [key for key, each in page.objects.items() if each.presumed is Presumed.TIME_AND_HEADERS]
        if not keys or len(keys) > PRESUMED_MAX:
            return None if keys else page
        ages = MaxAges(freshness.max_age_s, freshness.max_age_s)
        with suppress(AmberioError):
            found = await asyncio.gather(
                *(self.lookup(Lookup(replace(prefix, key=key), ages, None, False)) for key in keys)
            )
            exact = {key: each.description for key, each in zip(keys, found, strict=True)}
            if all(each.etag for each in exact.values()) and not _lacks_checksums(exact.values()):
                return replace(page, objects=page.objects | exact)
        return None

    async def _fetch_unless_refreshed(self, call: Lookup, refresh: Running | None) -> Found:
        """Wait for a background request for a key if one is running, and ask the origin if that does not help."""
        if call.ages.ttl_s and refresh:
            await asyncio.wait((refresh.result,), timeout=reads.PATIENCE_S)
            if found := await self._known(call, Freshness(call.ages.ttl_s)):
                return found
        return await self._fetch(call.key, call.wanted, is_background=call.is_background)

    async def _fetch(
        self, key: Key, wanted: Wanted | None, purpose: Purpose = "read", *, is_background: bool = True
    ) -> Found:
        """Ask the origin about a key, and publish the response. Bytes are fetched only if no node has any."""
        client = await self._origins.current_client(key.bucket, key.origin_id)
        if wanted is not None:
            has_pages = await self._calls.ask_most(dict.fromkeys(self._calls.nodes(), HasPages(key)), bool, 1)
            wanted = None if any(has_pages.values()) else wanted
        first_bytes = self._misses.first_bytes(client, key, wanted, is_background=is_background)
        async with self.revoking(key), first_bytes as first:
            exchange = await self._index.note(key.origin_id, [only(key.key)], purpose)
            with in_exchange(exchange.id):
                found = await self._misses.ask(client, key, first)
        await self.publish(key.bucket, exchange, observation_of(key.key, found.description))
        return found

    async def _fetch_page(
        self, prefix: Key, query: PageQuery, reach: Reach, purpose: Purpose = "read", select: Select | None = None
    ) -> OriginsPage:
        """Ask the origin for a page of a list, and publish the response under the notes of the listing's first page."""
        client = await self._origins.current_client(prefix.bucket, prefix.origin_id)
        exchange = await self._index.note(prefix.origin_id, [below(query.prefix)], purpose)
        listed = await list_page(client, query, reach._replace(start=exchange.start))
        page, may_hide = listed.page, client.origin.merges_slashes
        if listed.bookmark and listed.bookmark.start:
            exchange = self._index.continued(exchange, listed.bookmark.start, query)
            seen = replace(page.observation(query), may_hide=may_hide)
            await self.publish(prefix.bucket, exchange, await select(seen) if select else seen)
        else:
            await self.publish(prefix.bucket, exchange, page.presences())
            await self.publish(prefix.bucket, exchange.distrusted(), page.omissions(query))
        return listed

    async def _read_ahead(self, prefix: Key, query: PageQuery, listed: OriginsPage) -> None:
        """Publish as many further names as a page without a token had to pass.

        A client that lists by markers then begins a listing only each time that its position has doubled.
        """
        with suppress(AmberioError):
            for _ in range(math.ceil(min(listed.passed, WAITING_MAX) / NAMES_MAX)):
                if listed.bookmark is None or listed.page.next_after is None:
                    return
                query = replace(query, after=listed.page.next_after, limit=NAMES_MAX)
                listed = await self._fetch_page(prefix, query, Reach(bookmark=listed.bookmark), "background")

    async def _answer(self, question: _Question[T]) -> tuple[T, CacheStatus]:
        """Return the result of a miss or, if the origin is unavailable, what the index may say in an outage."""
        miss, ages = self._calls.spawn(self._share_miss(question)), question.ages
        try:
            if ages.outage_s and await self._is_unavailable(question.about.bucket, miss):
                known = await question.ask_index(Freshness(ages.outage_s, Suspicion.OBJECT))
                if known is not None:
                    return known, reads.status_in_outage(question.age_s(known), ages)
            return await miss, "miss"
        finally:
            miss.cancel()

    async def _share_miss(self, question: _Question[T]) -> T:
        name = question.name
        is_silent = self._origins.link(question.about.bucket).breaker.is_open  # A new request then fails sooner.
        if (earlier := self._lookups.running(name)) and not is_silent:
            await self._lookups.outwait(name, earlier)
            if earlier.result.done() and earlier.expires_s > asyncio.get_running_loop().time():
                earlier.result.result()  # Its error is this reader's too.
        if (miss := self._lookups.running(name)) is None or miss is earlier:
            miss = self._lookups.detach(name, question.about, question.ages.ttl_s, partial(_ask, question))
        result: T = await asyncio.shield(miss.result)
        return result

    async def _is_unavailable(self, bucket: str, miss: asyncio.Task[T]) -> bool:
        """Wait briefly for a miss, and return whether the origin is too slow or unavailable."""
        link = self._origins.link(bucket)
        wait_s = reads.patience_s(has_failed=bool(link.outage), is_silent=link.breaker.is_open)
        await asyncio.wait((miss,), timeout=wait_s)
        return not miss.done() or reads.is_outage(miss.exception())


async def _ask(question: _Question[T]) -> T:
    """Ask the origin, unless another miss has filled the index since the coordinator read it."""
    known = await question.ask_index(Freshness(question.ages.ttl_s)) if question.ages.ttl_s else None
    return known or await question.ask_origin()


def _lacks_checksums(objects: Iterable[Description]) -> bool:
    return any(CHECKSUM_UNKNOWN in each.labels for each in objects)
