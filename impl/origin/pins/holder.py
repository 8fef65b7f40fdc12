"""One node's side of pins: it reserves their space, holds their blocks, and reports what it has and what has changed.

The node decides nothing. The maintainer of each pin (maintainer.py) tells it what to hold and what to release.
"""

import asyncio
from collections import defaultdict
from functools import cached_property, partial
from itertools import count, islice

from msgspec.structs import replace

from impl.base.errors import NotReady
from impl.base.model import Register, object_of
from impl.node.context import NodeContext
from impl.origin.cache.calls.common import Key
from impl.origin.cache.calls.pins import (
    FindParts,
    HoldBlock,
    HolderCall,
    Holdings,
    Inspect,
    PinReport,
    PollPin,
    ReleaseBlocks,
)
from impl.origin.cache.disk.file import CacheFile
from impl.origin.cache.disk.pins import Reservation
from impl.origin.cache.index.replica import ENTRY_MEMORY_BYTES
from impl.origin.cache.index.table import IndexTable
from impl.origin.definition.origin import Origin
from impl.origin.node_cache import Cache
from impl.origin.pins.trace import PinTrace
from impl.protocol.cache import age_s
from impl.protocol.key_ranges import KeyRange, only


class PinHolder:
    """The handler of the calls that the maintainers of pins send to this node."""

    def __init__(self, context: NodeContext, cache: Cache, trace: PinTrace) -> None:
        self._trace = trace
        self._context = context
        self._cache = cache
        self._store = cache.store
        self._applying = defaultdict[str, asyncio.Lock](asyncio.Lock)
        self._origins: dict[str, Origin] = {}
        """The origin of each bucket whose pins this process has applied."""
        self._polls = count()
        self._latest_polls: dict[Key, str] = {}
        cache.store.changes.follow(trace.change)
        context.store.registers.follow(self._log_register)

    async def apply(self, bucket: str) -> Origin | None:
        """Read a bucket's origin, make this node's reservations match its pins, and return it. Raises NoQuorum."""
        async with self._applying[bucket]:  # A slow read of an older record must not release a new pin's blocks.
            origin = await self._cache.origins.of(bucket)
            pins = origin.all_pins if origin else ()
            wanted = {Reservation(bucket, origin.id, pin.prefix, pin.reserved_bytes) for pin in pins if origin}
            self._origins.pop(bucket, None)
            self._origins |= {bucket: origin} if origin and pins else {}
            await self._store.reserve(bucket, wanted)
        return origin

    async def respond(self, call: HolderCall) -> object:
        """Execute a call from this or another node, and return its response. Raises AmberioError."""
        match call:
            case PollPin():
                return await self._poll(call)
            case Inspect():
                inspect = partial(self._inspect, call, self._origins.get(call.prefix.bucket))
                nothing = Holdings(call.keys.stop)
                is_for_pin = call.maintainer is not None
                arriving = self._cache.blocks.arriving(call.prefix.origin_id, call.keys) if is_for_pin else []
                found = await self._store.steps.alone(partial(self._store.with_file, inspect, nothing))
                return replace(found, extents=[*found.extents, *arriving])
            case HoldBlock():
                return await self._cache.blocks.hold(call)
            case ReleaseBlocks():
                if self._latest_polls.get(call.pin) != call.poll:
                    raise NotReady("a later round has begun")
                self._trace.release(call.pin.origin_id, call.blocks)
                await self._store.release(call.pin.origin_id, call.blocks)
                return None
            case FindParts():
                missing = await self._context.parts.missing(self._context.topology.locate(call.path)[0], call.digests)
                return sorted({*call.digests} - {*missing})

    async def _poll(self, call: PollPin) -> PinReport:
        await self.apply(call.pin.bucket)
        self._latest_polls = {pin: poll for pin, poll in self._latest_polls.items() if not _overlap(pin, call.pin)}
        poll = self._latest_polls[call.pin] = f"{self._process} {next(self._polls)}"
        origin_id, prefix, space = call.pin.origin_id, call.pin.key, await self._store.measure_pins()
        self._trace.poll(call.maintainer, call.pin)
        position, changed = self._store.changes.since(call.position, origin_id)
        inside = [pin for pin in space.held_bytes if pin.origin == origin_id and pin.prefix.startswith(prefix)]
        return PinReport(
            poll,
            self._process,
            position,
            changed if call.process == self._process else None,
            free_bytes=next((space.free_bytes(pin) for pin in inside if pin.prefix == prefix), 0),
            available_bytes=max(space.blocks_bytes_max - space.taken_bytes(*inside), 0),
            limit_bytes=self._store.limit_bytes,
            is_full=any(space.free_bytes(pin, for_entry=True) < ENTRY_MEMORY_BYTES for pin in inside),
        )

    def _inspect(self, call: Inspect, origin: Origin | None, file: CacheFile) -> Holdings:
        """Return this node's entries and extents. All that it reports below a pin is then held, and on the disk.

        A maintainer gets nothing if its term is over, or if this node would not log the loss of what it reports.
        """
        origin_id = call.prefix.origin_id
        table, now = IndexTable(file, origin_id), self._cache.replica.now(call.term)
        found = list(islice(table.overlapping(call.keys), call.limit + 1))
        is_pinned = any((pin.origin, pin.prefix) == (origin_id, call.prefix.key) for pin in file.pins.held_bytes)
        is_current = origin and origin.id == origin_id and all(each.note.term <= call.term for each in found)
        if call.maintainer is not None and not (is_pinned and is_current):
            return Holdings(call.keys.stop)
        keys = KeyRange(call.keys.start, found.pop().start if len(found) > call.limit else call.keys.stop)
        extents, stop = file.extents(origin_id, keys, call.limit)
        with file.changing_entries():
            for entry in (each for each in found if each.note.term < call.term):
                table.discard(entry)
            valid = [entry for entry in found if entry.note.term == call.term and entry.start < stop]
            unheld = file.hold_entries(origin_id, [each.start for each in valid if each.description.etag])
        file.sync_held()
        oldest_s = max((age_s(entry.note, now) for entry in valid), default=0.0)
        holdings = Holdings(stop, valid, extents, oldest_s, unheld)
        if call.maintainer and origin:
            self._trace.inspect(call.maintainer, origin, call.keys, holdings)
        return holdings

    def _log_register(self, path: str, before: Register, after: Register) -> None:
        if self._store.pins.held_bytes and before.head != after.head:
            bucket, _, key = object_of(path).partition("/")
            for pin in self._store.pins.held_bytes:
                if pin.bucket == bucket and pin.covers(pin.origin, only(key)):
                    self._store.changes.add(pin.origin, only(key))

    @cached_property
    def _process(self) -> str:
        return self._context.random.token()[:16]


def _overlap(one: Key, other: Key) -> bool:
    """Return whether two pins have keys in common, as a pin has with those that it has replaced."""
    return one.origin_id == other.origin_id and (one.key.startswith(other.key) or other.key.startswith(one.key))
