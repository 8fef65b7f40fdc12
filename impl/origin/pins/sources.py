"""The part of pins that depends on the bucket's mode: which objects are current, and where their bytes come from."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple, Protocol

from msgspec.structs import replace

from impl.base.environment import Clock
from impl.base.errors import OriginConflict, ReplacedMeanwhile
from impl.base.model import INLINE_BODY_BYTES_MAX, Head, inline_limit_bytes, version_path
from impl.base.requester import in_background
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.reader import Reader
from impl.origin.cache.calls.common import Body, Key, Wanted
from impl.origin.cache.calls.lookups import Refresh
from impl.origin.cache.pages.pages import Pages
from impl.origin.definition.origin import Origin
from impl.origin.exclusive.reading.fetcher import body_of as body_of_head
from impl.origin.exclusive.reading.lookup import decides
from impl.origin.exclusive.reading.missing_bodies import replaced_meanwhile
from impl.origin.exclusive.reading.overlay import list_entries
from impl.origin.exclusive.resolver import Route
from impl.origin.exclusive.tier import OriginTier
from impl.origin.exclusive.tiering import Tiering
from impl.origin.remote.bucket.interface import ListOptions
from impl.origin.remote.client.client import patiently
from impl.origin.remote.client.exchange import in_exchange
from impl.origin.shared.bucket import SharedBucket
from impl.origin.shared.misses import body_of, describe, observation_of
from impl.protocol.cache import ABSENT, ANY_AGE, Description, Fact, Observation, Page, PageQuery
from impl.protocol.key_ranges import KeyRange, next_key, only
from impl.protocol.pins import Agreement
from impl.protocol.versions import has_history

LISTED_KEYS: Final = 1000


class CurrentObject(NamedTuple):
    """An object that clients would get now.

    Attributes:
        body: The name of its bytes in the page cache. It is None if that is not known yet, or if the replicas never
            evict the bytes.
        needs_lookup: Whether the cluster lacks some of the metadata that a HEAD shows.
        head: In an exclusive mode, the head of the register that has the body.
        is_partial: Whether the lookup is needed only for the checksum, without which an outage still serves the object.
    """

    key: str
    size_bytes: int
    body: Body | None
    needs_lookup: bool = False
    head: Head | None = None
    is_partial: bool = False

    @property
    def is_written(self) -> bool:
        """Whether a client has written the object in an exclusive mode, so that its replicas may have the body."""
        return self.head is not None and not self.head.is_imported

    @property
    def held_bytes(self) -> int:
        """The size of one copy of the blocks that a pin must hold. Before a lookup, it is the listed size."""
        return self.body.size_bytes if self.body else self.size_bytes if self.needs_lookup else 0


class Source(Protocol):
    """A bucket as its pins see it. All methods may raise AmberioError."""

    @property
    def origin(self) -> Origin: ...

    async def current(self, prefix: str, keys: KeyRange, index: Agreement) -> tuple[list[CurrentObject], str]:
        """Return the objects in a range of a pin's keys, and the key before which the result is complete.

        `index` is what the index has just shown of that range. No request is sent to the origin.
        """

    async def list_origin(self, query: PageQuery, max_age_s: float) -> Page:
        """List a page at the origin, and publish it. A listing that began up to `max_age_s` ago may be continued."""

    async def refresh(self, key: str, fetched: Body | None = None) -> CurrentObject | None:
        """Ask the origin about one key, and publish the response, unless it shows a *successor*, which is returned.

        A successor is a new version of an object whose old version an outage could still serve. Publishing it would end
        that, so the key is only marked as suspect, here and in `list_origin`. The pin then fetches the successor, and
        calls this method with its body as `fetched`. Clients are not delayed: a suspect key makes them ask the origin.
        """

    async def look_up(self, found: CurrentObject, *, with_body: bool) -> CurrentObject | None:
        """Fetch the metadata of an object, and return the object as it is now, or None if it is gone or unknown.

        If `with_body` is true, the same request brings the body of a small object into the page cache.
        """

    async def read(self, found: CurrentObject, span: range) -> bytes:
        """Return one block of an object's `body`, from the cluster if possible, and otherwise from the origin."""


async def listing(source: Source, prefix: str, clock: Clock) -> AsyncIterator[tuple[KeyRange, Page]]:
    """List a prefix at the origin, and yield each page with the keys that it covers, once it is in the index."""
    began_s, after = clock.monotonic_s(), ""
    while True:
        query = PageQuery(prefix, after, LISTED_KEYS)
        page = await patiently(lambda: source.list_origin(query, clock.monotonic_s() - began_s))  # noqa: B023
        yield KeyRange(query.keys.start, next_key(page.next_after) if page.next_after else query.keys.stop), page
        if page.next_after is None:
            return
        after = page.next_after


@dataclass(frozen=True)
class SharedSource:
    """The `Source` of a bucket in shared mode, in which the index says which objects are current.

    `held` returns, by key, the current bodies in a range of which a pin holds every block.
    """

    bucket: SharedBucket
    held: Callable[[KeyRange], Awaitable[Mapping[str, Body]]]

    @property
    def origin(self) -> Origin:
        return self.bucket.origin

    async def current(self, prefix: str, keys: KeyRange, index: Agreement) -> tuple[list[CurrentObject], str]:
        return [
            CurrentObject(
                key,
                each.size_bytes,
                body_of(self._key(key), each),
                needs_lookup=each.is_partial or not each.is_complete,
                is_partial=each.is_partial and each.is_complete,
            )
            for key, each in index.objects.items()
            if not self.origin.may_mistake(key)
        ], keys.stop

    async def list_origin(self, query: PageQuery, max_age_s: float) -> Page:
        return await self.bucket.descriptions.refresh_page(self._key(query.prefix), query, max_age_s, self._withhold)

    async def refresh(self, key: str, fetched: Body | None = None) -> CurrentObject | None:
        bucket = self.bucket
        if (old := (await self._servable(only(key))).get(key)) is None:
            await bucket.descriptions.refresh(Refresh(self._key(key), None, is_awaited=True))
            return None
        client = await bucket.origins.current_client(bucket.name, self.origin.id)
        exchange = await bucket.index.note(self.origin.id, [only(key)], "background")
        async with bucket.descriptions.revoking(self._key(key)):
            with in_exchange(exchange.id):
                state = await describe(client, key)
        if self._succeeds(old, state) and (body := body_of(self._key(key), state)) != fetched:
            await bucket.suspect([key])
            return CurrentObject(key, state.size_bytes, body)
        await bucket.publish(exchange, observation_of(key, state))
        return None

    async def look_up(self, found: CurrentObject, *, with_body: bool) -> CurrentObject | None:
        key, is_one_block = self._key(found.key), 0 < found.size_bytes <= self.bucket.pages.block_bytes
        wanted = Wanted(0, found.size_bytes, is_one_block=True) if with_body and is_one_block else None
        await self.bucket.descriptions.refresh(Refresh(key, wanted, is_awaited=True))
        if (known := await self.bucket.index.get(key, ANY_AGE)) is None or known.description.etag is None:
            return None
        return CurrentObject(found.key, known.description.size_bytes, body_of(key, known.description))

    async def read(self, found: CurrentObject, span: range) -> bytes:
        assert found.body is not None
        try:
            async with self.bucket.descriptions.revoking(self._key(found.key)):
                return await self.bucket.pages.block(found.body, span)
        except ReplacedMeanwhile:
            await self.refresh(found.key)
            raise

    async def _withhold(self, seen: Observation) -> Observation:
        """Return the observation of a list without its successors, whose keys are marked as suspect instead."""
        old = await self._servable(KeyRange(seen.facts[0].start, seen.facts[-1].stop)) if seen.facts else {}
        replaced = {fact.start for fact in seen.facts if self._succeeds(old.get(fact.start), fact.description)}
        if replaced:
            await self.bucket.suspect(sorted(replaced))
        facts = (
            Fact(next_key(each.start), each.stop, ABSENT) if each.start in replaced else each for each in seen.facts
        )
        return replace(seen, facts=[fact for fact in facts if fact.start < fact.stop])

    async def _servable(self, keys: KeyRange) -> Mapping[str, Body]:
        return await self.held(keys) if self.origin.serves_stale else {}

    def _succeeds(self, old: Body | None, state: Description | None) -> bool:
        return bool(old and state and state.etag and body_of(self._key(old.key), state) != old)

    def _key(self, key: str) -> Key:
        return Key(self.bucket.name, self.origin.id, key)


@dataclass(frozen=True)
class ExclusiveSource:
    """The `Source` of a bucket with its own exclusive origin, whose registers override the index."""

    route: Route
    tier: OriginTier
    tiering: Tiering
    reader: Reader
    lister: Lister
    pages: Pages
    page_rows: int

    @property
    def origin(self) -> Origin:
        return self.tier.origin

    async def current(self, prefix: str, keys: KeyRange, index: Agreement) -> tuple[list[CurrentObject], str]:
        heads, stop = await self._heads(prefix, keys)
        objects = [await self._described(key, head) for key, head in heads.items() if not head.deleted]
        objects += (
            CurrentObject(key, each.size_bytes, None, needs_lookup=True)
            for key, each in index.objects.items()
            if key < stop and key not in heads and self.tiering.lookup.may_have(self.tier, self._path(key))
        )
        return sorted(objects, key=lambda each: each.key), stop

    async def list_origin(self, query: PageQuery, max_age_s: float) -> Page:
        ask = partial(list_entries, self.tier, options=ListOptions(max_age_s))
        return await self.tiering.lookup.known.refresh_page(self.tier, query, ask)

    async def refresh(self, key: str, fetched: Body | None = None) -> None:
        await self.list_origin(PageQuery(key, "", 1), 0)

    async def look_up(self, found: CurrentObject, *, with_body: bool) -> CurrentObject | None:
        path, downloads = self._path(found.key), self.tier.monitor.link.downloads
        body_bytes = found.size_bytes if with_body and found.size_bytes <= INLINE_BODY_BYTES_MAX else 0
        async with downloads.admitted(body_bytes, is_background=True) if body_bytes else nullcontext():
            head = await self.tiering.lookup.listed(self.tier, path, body_bytes)
        if head is None or head.deleted:
            return None
        if head.is_indexed:
            await self.tiering.lookup.head(version_path(path, head.version))
        return await self._described(found.key, head)

    async def read(self, found: CurrentObject, span: range) -> bytes:
        body, head = found.body, found.head
        assert body is not None and head is not None
        if not head.parts and head.stored_bytes <= inline_limit_bytes(body.path):  # A list omits inline bodies.
            head = await self.reader.head(body.path)
            if head is None or head.deleted or body_of_head(self.tier, body.path, head) != body:
                raise replaced_meanwhile(body.path)
            if head.body is not None:
                return head.body[span.start : span.stop]
        if content := await self.pages.peek(body, span):
            return content
        if not head.is_imported:
            with in_background():
                pieces = self.tiering.paged.read(body.path, head, span.start, span.stop)
                return b"".join([piece async for piece in pieces])
        try:
            return await self.pages.block(body, span)
        except ReplacedMeanwhile:
            raise OriginConflict("it has changed at the origin; run `amberio origin invalidate` for it") from None

    async def _heads(self, prefix: str, keys: KeyRange) -> tuple[dict[str, Head], str]:
        """Return the first heads in a range that override the origin, and the key before which they are complete."""
        first, stop = self._path(keys.start), keys.stop
        items = [(first, await self.reader.head(first))] if keys.start and not keys.start.endswith("\0") else []
        if keys.start.startswith(prefix):
            page = await self.lister.page(self._path(prefix), self.page_rows, first.removesuffix("\0"), True)
            items += page.items
            stop = min(stop, next_key(self.tier.relative_key(page.next_after))) if page.next_after else stop
        heads = {self.tier.relative_key(path): head for path, head in items if head and decides(self.route, head)}
        return {key: head for key, head in heads.items() if key < stop}, stop

    async def _described(self, key: str, head: Head) -> CurrentObject:
        path, size_bytes = self._path(key), head.size_bytes
        if head.is_indexed:
            register = await self.reader.head(path := version_path(path, head.version))
            if register is None or register.deleted:
                return CurrentObject(key, size_bytes, None, needs_lookup=True)
            head = register
        if not head.origin or (has_history(head) and not head.is_imported):
            return CurrentObject(key, size_bytes, None)
        return CurrentObject(key, size_bytes, body_of_head(self.tier, path, head), head=head)

    def _path(self, key: str) -> str:
        return f"{self.tier.bucket}/{key}"
