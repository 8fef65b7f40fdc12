"""A bucket in shared mode as one request sees it: the coordinator's steps of spec/cache/Cache.tla."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import ExitStack, aclosing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from impl.base.errors import AmberioError, NegativeResponse, OriginOutcomeUnknown, OutcomeUnknown, ReplacedMeanwhile
from impl.base.request_scope import unless_client_leaves
from impl.base.requester import note_miss
from impl.origin.client.exchange import in_exchange
from impl.origin.client.link import Traffic
from impl.origin.client.requests import OriginRequest
from impl.origin.client.responses import OriginResponse
from impl.origin.connections import Origins
from impl.origin.definition import Origin
from impl.origin.pages.calls import Found, Key, Lookup, Publish, TakeNote, Wanted
from impl.origin.pages.pages import Pages
from impl.origin.shared.misses import body_of, refuse_ciphertext
from impl.origin.shared.owners import Owners
from impl.origin.shared.trace import CacheTrace
from impl.protocol.cache import Description, Note

_ABOUT_OBJECT: Final = (404, 409, 412, 416)
"""The HTTP error statuses that reveal something about the current object to a client."""


class WrittenObject(NamedTuple):
    """The description of the object that a write has left at the origin, and the first bytes of its body to cache."""

    description: Description
    content: bytes = b""


@dataclass(frozen=True)
class SharedBucket:
    """A request's access to a bucket in shared mode: reads use the cache, and writes go to the origin first.

    Each method may raise OriginError. It may also raise NoQuorum, DiskFull or NotReady if no node can be found to own a
    cache entry.
    """

    name: str
    origin: Origin
    origins: Origins
    owners: Owners
    pages: Pages
    trace: CacheTrace

    @property
    def traffic(self) -> Traffic:
        """This node's counters of reads, misses and origin requests for the bucket."""
        return self.origins.link(self.name).traffic

    async def call(self, request: OriginRequest) -> tuple[OriginResponse, bytes]:
        """Send a request that changes no object to the origin, and return the response and its whole body.

        If the response shows current objects, as a list does, call `observed` before responding to the client.
        """
        return await unless_client_leaves((await self.origins.client(self.name, self.origin)).call(request))

    async def bypass(self, request: OriginRequest) -> OriginResponse:
        """Send a read of one object directly to the origin. The caller must read the response or close it.

        Unless the read names a version, the key's cache entry is invalidated, so that later reads show nothing older.
        """
        assert request.key is not None
        note_miss()
        is_current = "versionId" not in request.query
        try:
            response = await unless_client_leaves((await self.origins.client(self.name, self.origin)).open(request))
        except NegativeResponse as refusal:
            if is_current and refusal.reply.status in _ABOUT_OBJECT:
                await self.observed({request.key: None})
            raise
        refuse_ciphertext(self.origin, response)
        with ExitStack() as on_failure:
            on_failure.callback(response.close)
            if is_current:
                await self.observed({request.key: None})  # not by its ETag: it also shows metadata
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
        ttl_s = self.origin.ttl_s if max_age_s is None else min(max_age_s, self.origin.ttl_s)
        named, may_be_stale = self._key(key), self.origin.serves_stale and max_age_s is None
        begun = self._begin(named)

        def call_in(term: int) -> Lookup:
            return Lookup(named, term, ttl_s, may_be_stale, wanted, needs_checksum, begun)

        try:
            found = await self.owners.ask(begun, named, call_in, Found)
        except AmberioError:
            note_miss()
            raise
        if not found.is_hit:
            note_miss()
        self.trace.emit("Answer", named, found.description, request=begun, is_stale=found.is_stale)
        return found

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
            await self.observed({key: None})
            raise

    async def prefetch(self, key: str, found: Found, start: int, stop: int) -> None:
        """Load the bytes [start, stop) of the object that `lookup` has found into the cache, without returning them."""
        await self.pages.prefetch(body_of(self._key(key), found.description), start, stop)

    async def write(
        self, request: OriginRequest, result_of: Callable[[OriginResponse], WrittenObject]
    ) -> OriginResponse:
        """Send a write or delete of one key to the origin, cache its result, and return the origin's response.

        `result_of` derives the new state of the object from that response. Raises OutcomeUnknown if the origin may have
        the write but the cache could not be updated. Spec: Note, Ask, Route and Publish in Cache.tla.
        """
        assert request.key is not None
        named, is_durable = self._key(request.key), self.origin.serves_stale
        begun = self._begin(named)
        note = await self.owners.ask(begun, named, lambda term: TakeNote(named, term, begun), Note)
        with in_exchange(note.exchange):
            response, _ = await self._ask([request.key], request)
        description, content = result_of(response)
        if description.etag is not None:
            if (modified := await self._last_modified(request.key, response)) is None:
                await _after_write(self._invalidate([request.key]))
                return response
            description = replace(description, headers=(*description.headers, ("last-modified", modified)))
        self.trace.emit("Ask", named, description, exchange=note.exchange, is_durable=self.origin.serves_stale)
        await self.pages.put(body_of(named, description), 0, content)
        publish = partial(Publish, named, note=note, description=description, is_durable=is_durable)
        await _after_write(self.owners.ask(note.exchange, named, publish, type(None)))
        self.trace.emit("Answer", named, description, request=begun, is_stale=False)
        return response

    async def change(self, keys: list[str], request: OriginRequest) -> tuple[OriginResponse, bytes]:
        """Send a request that changes these keys to the origin, and invalidate their cache entries.

        Use this instead of `write` if the response does not describe the resulting objects. Returns the response and
        its body. Raises OutcomeUnknown if the origin may have the change but the entries could not be invalidated.
        """
        await self.owners.current()  # without a quorum, fail before anything is changed
        result = await self._ask(keys, request)
        await _after_write(self._invalidate(keys))
        return result

    async def observed(self, etags: Mapping[str, str | None]) -> None:
        """Invalidate the cache entries that differ from what the origin has just shown.

        Call this before a client sees a response that has bypassed the cache, so that its later reads show nothing
        older. `etags` maps each key to its current ETag, or to None to invalidate its entry in any case.
        """
        await self.owners.invalidate([(self._key(key), etag) for key, etag in etags.items()], is_durable=False)

    async def _ask(self, keys: list[str], request: OriginRequest) -> tuple[OriginResponse, bytes]:
        try:
            return await self.call(request)
        except OriginOutcomeUnknown:
            await _after_write(self._invalidate(keys))
            raise
        except NegativeResponse as refusal:
            if refusal.reply.status in _ABOUT_OBJECT:
                await self._invalidate(keys)
            raise

    async def _last_modified(self, key: str, written: OriginResponse) -> str | None:
        """Return the Last-Modified of an object that was just written, or None if it cannot be found out any more.

        Conditions compare this time exactly. S3 does not return it to a PUT, and the Date may differ by a second.
        """
        if "last-modified" in written.headers:
            return written.headers["last-modified"]
        with suppress(AmberioError):
            response, _ = await self.call(OriginRequest("HEAD", key))
            if response.etag == written.etag:
                return response.headers.get("last-modified")
        return None

    async def _invalidate(self, keys: list[str]) -> None:
        await self.owners.invalidate([(self._key(key), None) for key in keys], is_durable=self.origin.serves_stale)

    def _begin(self, key: Key) -> str:
        self.trace.emit("Begin", key, request=(request := self.trace.new_id()))
        return request

    def _key(self, key: str) -> Key:
        return Key(self.name, self.origin.id, key)


async def _after_write(publishing: Awaitable[None]) -> None:
    try:
        await publishing
    except AmberioError as error:
        raise OutcomeUnknown(f"the origin may have the write, but the cache does not know of it: {error}") from error
