"""The entries of the keys that this node owns: hits, misses and publishing. The rules are in impl/protocol/cache.py."""

import asyncio
from functools import partial
from typing import Final, NamedTuple

import msgspec

from impl.base.errors import AmberioError, OriginRefused
from impl.node.context import NodeContext
from impl.origin.client.exchange import in_exchange
from impl.origin.connections import Origins
from impl.origin.disk.file import Name
from impl.origin.disk.store import CacheStore
from impl.origin.pages.blocks import Blocks
from impl.origin.pages.calls import CacheCalls, Drop, Found, Invalidate, Key, Lookup, Publish, TakeNote
from impl.origin.shared.misses import Misses, body_of
from impl.origin.shared.owners import Owners
from impl.origin.shared.trace import CacheTrace, horizon_us, noted_us
from impl.protocol.cache import Description, Entry, Generations, Note, age_s, is_fresh, is_unchanged, may_serve_stale

STALE_AFTER_S: Final = 2.0
"""The time for which a reader waits for the origin, if it may be served an expired entry instead."""
STALE_IN_OUTAGE_AFTER_S: Final = 0.25
"""The time for which a reader waits before it gets an expired entry, if the last request to the origin has failed."""
_decode: Final = msgspec.msgpack.Decoder(Entry).decode


class _Miss(NamedTuple):
    note: Note
    result: asyncio.Task[Found]


class Entries:
    """The handler of lookups and updates for the cache entries (object metadata) that this node owns."""

    def __init__(
        self,
        context: NodeContext,
        store: CacheStore,
        trace: CacheTrace,
        *,
        calls: CacheCalls,
        origins: Origins,
        owners: Owners,
        blocks: Blocks,
        misses: Misses,
    ) -> None:
        self._clock = context.clock
        self._random = context.random
        self._store = store
        self._trace = trace
        self._calls = calls
        self._origins = origins
        self._owners = owners
        self._blocks = blocks
        self._misses = misses
        self._process = ""
        self._generations = Generations(context.settings.advanced.cache_generations_max)
        self._in_progress: dict[Key, _Miss] = {}

    def note(self, call: TakeNote | Lookup) -> Note:
        """Return a note of this owner's current state and time, before the origin is asked (Note in Cache.tla).

        `publish` uses the note to detect concurrent changes, and the entry's age is counted from it.
        """
        note = self._now(call.term, exchange := self._trace.new_id())
        self._emit("Note", call, exchange=exchange, at_us=noted_us(note))
        return note

    async def lookup(self, call: Lookup) -> Found:
        """Describe a key from its cache entry if that is fresh, and otherwise ask the origin and cache the result.

        Concurrent misses share one request. If the call allows it, an expired entry is used while the origin is
        unavailable. Raises the errors of `Misses.ask` and `Owners.ask`. Spec: Hit, Join and ServeStale in Cache.tla.
        """
        entry = await self._entry(call)
        if entry is None or entry.note is None:
            return await asyncio.shield(self._miss(call, entry))
        now = self._now(call.term)
        if is_fresh(entry.note, now, call.ttl_s) and not (call.needs_checksum and entry.description.is_partial):
            self._emit("Hit", call, entry.description, horizon_us=horizon_us(now, call.ttl_s))
            return await self._hit(call, entry, age_s(entry.note, now), is_stale=False)
        miss = self._miss(call, entry)
        if call.may_be_stale and may_serve_stale(entry.note, now) and await self._is_unavailable(call.key, miss):
            self._emit("ServeStale", call, entry.description)
            return await self._hit(call, entry, age_s(entry.note, now), is_stale=True)
        return await asyncio.shield(miss)

    async def publish(self, call: Publish) -> None:
        """Replace a key's cache entry with the origin's description of the object (Publish in Cache.tla).

        If the entry or its owner has changed since the call's note, the description may be outdated. It is then kept
        only as a hint, and the next lookup asks the origin.
        """
        may_install = is_unchanged(call.note, self._now(call.term), self._generations.of(call.key))
        entry = Entry(call.description, call.note if may_install else None)
        self._generations.advance(call.key)
        update, exchange = self._trace.new_id(), call.note.exchange
        self._trace.emit("Publish", call.key, update=update, exchange=exchange, term=call.term, installs=may_install)
        await self._store.put_behind({_name(call.key): msgspec.msgpack.encode(entry)}, is_durable=call.is_durable)
        await self._stored(update, exchange, [call.key], is_durable=call.is_durable)

    async def invalidate(self, call: Invalidate) -> None:
        """Delete the cache entries of the call's keys, except those with the given ETag (Invalidate in Cache.tla).

        Responses of the origin that are still on their way can no longer become valid entries for these keys.
        """
        update, keys = self._trace.new_id(), [key for key, _ in call.etags]
        for key in keys:
            self._generations.advance(key)  # first: what is installed from now on is newer than the caller's response
            self._trace.emit("Invalidate", key, update=update, exchange=call.request)
        etags = {_name(key): etag for key, etag in call.etags}
        outdated = [name for name, etag in etags.items() if etag is None]
        found = await self._store.get([name for name, etag in etags.items() if etag is not None], is_hit=False)
        outdated += [name for name, entry in found.items() if _decode(entry).description.etag != etags[name]]
        if outdated:
            await self._store.put(dict.fromkeys(outdated), is_durable=call.is_durable)
        await self._stored(update, call.request, keys, is_durable=call.is_durable)

    async def drop(self, call: Drop) -> int:
        """Delete this node's cached items below a prefix as `CacheStore.drop` does, and return the bytes freed.

        Responses of the origin that are still on their way can no longer become valid entries.
        """
        self._generations.advance_all()
        return await self._store.drop(call.prefix.origin_id, call.prefix.key, with_pages=call.with_pages)

    def _now(self, term: int, exchange: str = "") -> Note:
        self._process = self._process or self._random.token()[:16]  # incarnations start again on a new disk
        clock = self._clock
        return Note(term, self._process, self._generations.latest, clock.monotonic_s(), clock.now_ms(), exchange)

    def _emit(self, event: str, call: TakeNote | Lookup, response: Description | None = None, **fields: object) -> None:
        self._trace.emit(event, call.key, response, request=call.request, term=call.term, **fields)

    async def _stored(self, update: str, exchange: str, keys: list[Key], *, is_durable: bool) -> None:
        """Trace that an update is stored (spec: Store), or end this node's terms if a restart could undo it.

        Terms are ended only for an update that must be durable.
        """
        if is_durable and self._store.has_outdated_file:
            await self._owners.resign(exchange, keys)
            return
        for key in keys:
            self._trace.emit("Store", key, update=update, is_synced=is_durable)

    async def _entry(self, call: Lookup) -> Entry | None:
        """Return the stored entry for a lookup's key, or None if there is none (spec: Read)."""
        name, generation = _name(call.key), self._generations.of(call.key)
        self._emit("Read", call)
        found = await self._store.get([name])
        if self._generations.of(call.key) != generation:  # a miss has just ended, and need not be repeated
            self._emit("Read", call)
            found = await self._store.get([name], is_hit=False)
        return _decode(found[name]) if found else None

    async def _hit(self, call: Lookup, entry: Entry, age: float, *, is_stale: bool) -> Found:
        body = await self._blocks.small_body(body_of(call.key, entry.description)) if call.wanted else None
        return Found(entry.description, body, age, is_hit=True, is_stale=is_stale)

    def _miss(self, call: Lookup, hint: Entry | None) -> asyncio.Task[Found]:
        """Return the task that asks the origin about a key. A running task is shared if it is as good as a new one."""
        now, miss = self._now(call.term), self._in_progress.get(call.key)
        if miss is not None and not call.needs_checksum:
            is_current = is_unchanged(miss.note, now, self._generations.of(call.key))
            if is_current and is_fresh(miss.note, now, call.ttl_s):
                self._emit("Join", call, exchange=miss.note.exchange, horizon_us=horizon_us(now, call.ttl_s))
                return miss.result
        note = self.note(call)
        miss = self._in_progress[call.key] = _Miss(note, self._calls.spawn(self._ask_and_publish(call, note, hint)))
        miss.result.add_done_callback(partial(self._ended, call.key))
        return miss.result

    async def _ask_and_publish(self, call: Lookup, note: Note, hint: Entry | None) -> Found:
        client = await self._origins.current_client(call.key.bucket, call.key.origin_id)
        with in_exchange(note.exchange):
            found = await self._misses.ask(client, call.key, call.wanted, hint.description if hint else None)
        self._trace.emit("Ask", call.key, found.description, exchange=note.exchange, is_durable=False)
        await self._owners.ask(
            note.exchange, call.key, lambda term: Publish(call.key, term, note, found.description, False), type(None)
        )
        return found

    def _ended(self, key: Key, result: asyncio.Task[Found]) -> None:
        if key in self._in_progress and self._in_progress[key].result is result:
            del self._in_progress[key]

    async def _is_unavailable(self, key: Key, miss: asyncio.Task[Found]) -> bool:
        """Wait briefly for a miss, and return whether the origin is too slow or unavailable.

        A refusal does not count, because an object must not be served from the cache once access to it is revoked.
        """
        is_outage = self._origins.link(key.bucket).outage is not None
        await asyncio.wait((miss,), timeout=STALE_IN_OUTAGE_AFTER_S if is_outage else STALE_AFTER_S)
        if not miss.done():
            return True
        error = miss.exception()
        return isinstance(error, AmberioError) and error.status == 503 and not isinstance(error, OriginRefused)


def _name(key: Key) -> Name:
    return Name(key.origin_id, key.key.encode())
