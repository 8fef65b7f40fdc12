"""A bucket in shared mode as one request sees it.

Whatever a request shows or changes of the origin's current objects is published in the index before the client gets
its response (spec/cache/Cache.tla). Most responses do not describe an object fully, so a HEAD follows them. Only a
plain PUT is acknowledged before that HEAD, because its request says enough to serve the object in an outage.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, aclosing, suppress
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.errors import (
    AmberioError,
    AttachmentConflict,
    NegativeResponse,
    OriginRefused,
    OutcomeUnknown,
    ReplacedMeanwhile,
)
from impl.base.request_scope import unless_client_leaves
from impl.base.requester import IN_BACKGROUND, note_miss
from impl.origin.cache import reads
from impl.origin.cache.calls.common import CacheStatus, Found, Key, MaxAges, Wanted
from impl.origin.cache.calls.lookups import Lookup, Refresh
from impl.origin.cache.calls.transport import STRAGGLER_S
from impl.origin.cache.index.index import Exchange, Index
from impl.origin.cache.pages.pages import Pages
from impl.origin.definition.origin import Origin, is_in_internal_folder
from impl.origin.remote.client.cursors import Bookmark, Reach
from impl.origin.remote.client.exchange import in_exchange
from impl.origin.remote.client.link import Traffic
from impl.origin.remote.client.listing import NAMES_MAX
from impl.origin.remote.client.requests import SSE, OriginRequest, text_of
from impl.origin.remote.client.responses import OriginResponse
from impl.origin.remote.connections import Origins
from impl.origin.shared.descriptions import Descriptions
from impl.origin.shared.lists import OriginsPage
from impl.origin.shared.misses import body_of, describe, observation_of, presumed_after, refuse_ciphertext
from impl.protocol.cache import ANY_AGE, Description, Observation, Page, PageQuery
from impl.protocol.key_ranges import KeyRange, only

SEARCHED_FOLDERS_MAX: Final = 16
"""The most folders above a key that a read looks up in the index. A deeper key counts as possibly hidden."""
_ABOUT_OBJECT: Final = (404, 405, 409, 412, 416)
"""The HTTP error statuses that reveal something about a key's state. A read of a delete marker gets 405."""


class SharedBucket(msgspec.Struct, frozen=True):
    """A request's access to a bucket in shared mode: reads use the cache, and writes go to the origin first.

    Each method may raise OriginError. It may also raise NoQuorum, DiskFull or NotReady if the index is unavailable.
    """

    name: str
    origin: Origin
    origins: Origins
    index: Index
    descriptions: Descriptions
    pages: Pages
    traffic: Traffic
    """This node's counters of reads, misses and origin requests for the bucket."""

    async def call(self, request: OriginRequest) -> tuple[OriginResponse, bytes]:
        """Send a request that changes no object to the origin, and return the response and its whole body.

        If the response shows current objects, as a list does, call `note` before and `publish` afterwards.
        """
        return await unless_client_leaves((await self.origins.client(self.name, self.origin)).call(request))

    async def bypass(self, request: OriginRequest) -> OriginResponse:
        """Send a read of one object directly to the origin. The caller must read the response or close it.

        The key's entry is then refreshed, so that later reads show nothing older. A read that names a version is no
        exception, because that version may be newer than the entry.
        """
        note_miss()
        try:
            response = await unless_client_leaves((await self.origins.client(self.name, self.origin)).open(request))
        except NegativeResponse as refusal:
            if refusal.reply.status in _ABOUT_OBJECT or reads.is_denial(refusal):
                await self._refresh(request)
            raise
        refuse_ciphertext(self.origin, response)
        with ExitStack() as on_failure:
            on_failure.callback(response.close)
            await self._refresh(request)
            on_failure.pop_all()
        return response

    async def lookup(
        self, key: str, wanted: Wanted | None, max_age_s: float | None = None, *, needs_checksum: bool = False
    ) -> Found:
        """Return an object's ETag, size and headers, or that it is missing, from the cache or else the origin.

        Args:
            wanted: The bytes that the caller will read, the first of which a miss fetches too, or None.
            max_age_s: A limit on the entry's age in addition to the TTL. If it is given, an expired entry is not used
                even in an outage.
            needs_checksum: Whether an entry that may lack the object's checksum counts as a miss.
        """
        ages = reads.shared_ages(self.origin, max_age_s)
        call = Lookup(self._key(key), ages, wanted, needs_checksum, IN_BACKGROUND.get())
        try:
            found = await self.descriptions.lookup(call)
            if found.description.etag is None and found.is_only_listed and await self._may_be_hidden(key):
                found = await self.descriptions.lookup(replace(call, ages=MaxAges(0, 0)))
        except AmberioError:
            note_miss()
            raise
        if found.status == "miss":
            note_miss()
        return found

    async def page(
        self, query: PageQuery, max_age_s: float | None, bookmark: Bookmark | None
    ) -> tuple[OriginsPage, CacheStatus]:
        """Return a page of a client's list, and where it came from. `max_age_s` is as for `lookup`.

        `bookmark` is that of the list's previous page. Without one, a position is the client's own choice, and begins
        a new list.
        """
        if not query.limit or query.keys.start >= query.keys.stop:
            return OriginsPage(Page({}, [], None), bookmark), "hit"
        bookmark = bookmark if query.after else Bookmark()
        reach = Reach(bookmark=bookmark, passed_max=NAMES_MAX if bookmark else 0)
        ages = reads.shared_ages(self.origin, max_age_s)
        return await self.descriptions.page(self._key(query.prefix), query, ages, reach)

    async def warm_entry(self, key: str, wanted: Wanted | None) -> Found:
        """Look a key up as `lookup` does, but never accept an expired entry, and repeat a lookup that loses a race.

        Raises Overloaded if concurrent requests keep the entry out of the index.
        """
        read_index = partial(self.index.get, self._key(key), ANY_AGE, with_headers=True)
        return await self.index.repairs.fill(read_index, partial(self.lookup, key, wanted, self.origin.ttl_s))

    async def warm_page(self, query: PageQuery) -> Page:
        """List a page at the origin, from any listing that is no older than the caller's own list.

        If a race leaves a key of the page unknown, a new listing begins. Raises Overloaded if concurrent requests keep
        the page out of the index.
        """
        ages_s = iter([self.origins.link(self.name).cursors.list_age_s()])

        async def ask_origin() -> Page:
            return await self.descriptions.refresh_page(self._key(query.prefix), query, next(ages_s, 0))

        return await self.index.repairs.fill(partial(self.index.page, self.origin.id, query, ANY_AGE), ask_origin)

    async def read(self, key: str, found: Found, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Yield the bytes [start, stop) of the version of an object that `lookup` has found.

        Raises ReplacedMeanwhile if some bytes are not cached, and the origin no longer has that version.
        """
        if found.body is not None:
            yield found.body[start:stop]
            return
        try:
            async with aclosing(self.pages.read(body_of(self._key(key), found.description), start, stop)) as pieces:
                async for piece in pieces:
                    yield piece
        except ReplacedMeanwhile:
            await self.suspect([key])
            raise
        except OriginRefused as refusal:
            await self.descriptions.revoke_if_denied(self._key(key), refusal)
            raise

    async def prefetch(self, key: str, found: Found, start: int, stop: int) -> None:
        """Load the bytes [start, stop) of the object that `lookup` has found into the cache, without returning them."""
        async with self.descriptions.revoking(self._key(key)):
            await self.pages.prefetch(body_of(self._key(key), found.description), start, stop)

    async def put(self, request: OriginRequest, size_bytes: int) -> OriginResponse:
        """Send a PutObject with a body of this size to the origin, and return the response. Raises as `write` does.

        The object gets a presumed entry. A HEAD for the exact one follows in the background, and reads wait for it.
        """
        key = request.key
        assert key is not None
        if _customer_key(request):  # Nothing of such an object may be served without the client's key.
            return await self.change(request)

        async def result_of(response: OriginResponse) -> Observation:
            return observation_of(key, presumed_after(response, response.etag, size_bytes, request.headers))

        response = await self.write([key], request, result_of)
        with suppress(AmberioError, TimeoutError):  # The first read then sends the HEAD.
            async with asyncio.timeout(STRAGGLER_S):
                await self.descriptions.refresh(Refresh(self._key(key), None, is_awaited=False))
        return response

    async def change(self, request: OriginRequest, source: Key | None = None) -> OriginResponse:
        """Send a request that changes one object to the origin, learn the key's new state, and return the response.

        If the link fails before the state is known, this raises OutcomeUnknown, and the old entry stays. For a copy,
        give its `source`: if the index knows that with the ETag of the copy, the state is known without a HEAD.
        """
        key = request.key
        assert key is not None

        async def result_of(response: OriginResponse) -> Observation:
            try:
                return await self._head(key, request)
            except AmberioError:
                etag = text_of("ETag", response.document).strip('"') if source else ""
                if not (
                    source and (copied := await self.index.get(source, ANY_AGE)) and copied.description.etag == etag
                ):
                    raise
                return Observation.of_keys({key: presumed_after(response, etag, copied.description.size_bytes, None)})

        return await self.write([key], request, result_of)

    async def state_at_origin(self, key: str, customer_key: Mapping[str, str] | None = None) -> Description | None:
        """Return what a HEAD shows of a key, or None if the origin refuses to describe it. Nothing is published."""
        try:
            return await describe(await self.origins.client(self.name, self.origin), key, customer_key)
        except (NegativeResponse, AttachmentConflict) as refusal:
            if refusal.status == 503:
                raise
            return None

    async def write(
        self, keys: Sequence[str], request: OriginRequest, result_of: Callable[[OriginResponse], Awaitable[Observation]]
    ) -> OriginResponse:
        """Send a request that changes these keys to the origin, publish their new states, and return the response.

        `result_of` derives the states from the response. Raises OutcomeUnknown if the origin may have the change but
        the index could not be updated.
        """
        exchange = await self.index.note(self.origin.id, [only(key) for key in keys], "write")
        try:
            with in_exchange(exchange.id):
                response, _ = await self.call(request)
                try:
                    await self.publish(exchange, await result_of(response))
                except AmberioError as error:
                    reason = f"the origin may have the write, but the cache does not know of it: {error}"
                    raise OutcomeUnknown(reason) from error
        except AmberioError as error:
            await self.index.abandon_write(exchange, keys)
            if error.outcome == "unknown":  # The write is not acknowledged, and so counts as another writer's.
                with suppress(AmberioError):
                    await self.suspect(keys)
            elif isinstance(error, NegativeResponse) and error.reply.status in _ABOUT_OBJECT and request.key:
                await self._refresh(request)
            raise
        return response

    async def note(self, keys: Sequence[KeyRange]) -> Exchange:
        """Begin an exchange with the origin about some keys; see `Index.note`."""
        return await self.index.note(self.origin.id, keys)

    async def publish(self, exchange: Exchange, seen: Observation) -> None:
        """Record what an exchange has shown, so that no later response shows anything older."""
        await self.descriptions.publish(self.name, exchange, seen)

    async def suspect(self, keys: Sequence[str]) -> None:
        """Make the next read or list of up to 1,000 keys ask the origin. In an outage, their entries are still used."""
        await self.index.suspect(self.origin.id, keys)

    async def _refresh(self, request: OriginRequest) -> None:
        """Refresh the entry of a key about which a request that changed nothing has shown something.

        Raises OriginUnavailable if the link has failed meanwhile. The entry is then worth more than the response.
        """
        assert request.key is not None
        exchange = await self.note([only(request.key)])
        with in_exchange(exchange.id):
            seen = await self._head(request.key, request)
        await self.publish(exchange, seen)

    async def _head(self, key: str, request: OriginRequest) -> Observation:
        state = await self.state_at_origin(key, _customer_key(request))
        return observation_of(key, state) if state else Observation.of_keys({key: None})

    async def _may_be_hidden(self, key: str) -> bool:
        """Return whether a list of the origin may omit a key although it has an object.

        A store that keeps keys as files, such as MinIO, does not list `a/b` if `a` is an object too. If nothing is
        known of `a`, any other key that is known below it shows that the store lists that folder.
        """
        if not self.origin.merges_slashes:
            return False
        if key.count("/") > SEARCHED_FOLDERS_MAX or is_in_internal_folder(key):
            return True
        while key := key.rpartition("/")[0]:
            if (above := await self.index.get(self._key(key), ANY_AGE)) is None:
                below = await self.index.page(self.origin.id, PageQuery(f"{key}/", "", 1, is_grouped=True), ANY_AGE)
                if not (below and (below.objects or below.folders)):
                    return True
            elif above.description.etag:
                return True
        return False

    def _key(self, key: str) -> Key:
        return Key(self.name, self.origin.id, key)


def _customer_key(request: OriginRequest) -> dict[str, str]:
    return {name: value for name, value in request.headers.items() if name.startswith(f"{SSE}-customer-")}
