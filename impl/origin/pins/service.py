"""The operations on pins, and the job that runs the maintainers of those pins for which this node comes first."""

from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import Final

from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError, NotReady, PinTooLarge
from impl.base.units import counted, size
from impl.origin.access import OriginAccess
from impl.origin.cache.calls.common import Body, Key
from impl.origin.cache.calls.pins import FindParts, PinCall, PinReport, PollPin, Readiness, ReportPin
from impl.origin.cache.calls.transport import PinCalls
from impl.origin.cache.disk.pins import BLOCKS_SHARE
from impl.origin.definition.origin import Origin, Pin
from impl.origin.exclusive.tiering import Tiering
from impl.origin.pins.holder import PinHolder
from impl.origin.pins.maintainer import EVERY_S, Maintainer
from impl.origin.pins.sources import CurrentObject, ExclusiveSource, SharedSource, Source, listing
from impl.origin.pins.supplies import Turns
from impl.origin.pins.survey import Placement, Survey, Surveyor, covered_bytes
from impl.origin.pins.trace import PinTrace
from impl.protocol.cache import Page, partition_of
from impl.protocol.key_ranges import KeyRange, below
from impl.protocol.pins import Agreement

METADATA_BYTES: Final = 1024
"""The space that a pin reserves for an object's entry and register, in addition to several copies of its key."""
TURNS_MAX: Final = 128
"""The maximum number of lookups and blocks that the pins of a bucket have under way on one node."""


class Pins(Job):
    """A node's service for pins. A pin is named by a `Key` whose `key` is its prefix."""

    def __init__(self, origins: OriginAccess, tiering: Tiering) -> None:
        self._context = context = origins.context
        self._advanced = context.settings.advanced
        self._cache = origins.cache
        self._requests = origins.registers.requests
        self._tiering = tiering
        self._calls = PinCalls(context, self.respond)
        self._trace = PinTrace(origins.cache.trace, origins.cache.pages)
        self.holder = PinHolder(context, origins.cache, self._trace)
        self._maintainers: dict[Key, Maintainer] = {}
        self._turns: dict[str, Turns] = {}
        self._is_closed = False
        self.tasks = (BackgroundTask("pins", self.run_pass, self._until_due, waits_first=True),)

    async def measure(self, name: Key, copies: int) -> int:
        """List a prefix at its origin, and return the bytes that a pin with this many copies must reserve on each node.

        Raises:
            PinTooLarge: A node has less space than that, even without the pins inside the prefix.
            AmberioError: The prefix cannot be listed.
        """
        source, replicas = await self._source_of(name), (await self._cache.index.term()).replicas
        reports, failures = await self._calls.ask_each(
            dict.fromkeys(self._calls.live_nodes(), PollPin(name)), PinReport
        )
        if not reports:
            raise NotReady(f"the free space of the nodes is unknown: {min(failures.values())}")
        node, fullest = min(sorted(reports.items()), key=lambda pair: pair[1].available_bytes)
        placement = Placement(name.origin_id, self._calls.nodes(), copies, self._cache.pages.block_bytes)
        needed, objects, size_bytes = Counter(dict.fromkeys(replicas, METADATA_BYTES)), 0, 0
        async for keys, page in listing(source, name.key, self._context.clock):
            async for found in _objects_in(source, name.key, keys, page):
                needed += placement.space_for(found)
                needed.update(dict.fromkeys(replicas, METADATA_BYTES + 4 * len(found.key.encode())))
                objects, size_bytes = objects + 1, size_bytes + found.size_bytes
            if max(needed.values()) > fullest.available_bytes:
                bound = "" if page.next_after is None else "at least "
                raise PinTooLarge(
                    f"{name.bucket}/{name.key} has {bound}{counted(objects, 'object')} with {size(size_bytes)}, and "
                    f"needs {bound}{size(max(needed.values()))} on each node, but {node} has "
                    f"{size(fullest.available_bytes)} left for pins, which may take {BLOCKS_SHARE:.0%} of its cache of "
                    f"{size(fullest.limit_bytes)}; pin a smaller prefix, remove another pin, or enlarge the cache"
                )
        return max(needed.values())

    async def readiness(self, name: Key) -> Readiness:
        """Return whether a pin is ready now, and what it lacks. If that cannot be found out, the pin is not ready."""
        try:
            return await self._calls.ask_first(self._candidates(name), ReportPin(name), Readiness)
        except AmberioError as error:
            return Readiness(is_fetching=error.status == 503, reasons=[str(error)])

    async def uncached(self, prefix: Key, start: str) -> tuple[dict[str, str], str | None]:
        """Check the next keys with a prefix, pinned or not, beginning at `start`. Raises AmberioError.

        Returns:
            The reason for each key that could not be read without the origin, and the next `start`, or None at the end.
        """
        keys = below(prefix.key)
        survey = await self._survey(prefix, KeyRange(max(start, keys.start), keys.stop))
        missing = {each.start.rstrip("\0"): "the listing from here on is not cached" for each in survey.index.unknown}
        for found in survey.objects:
            if (found.needs_lookup and not found.is_partial) or not await self._has_bytes(survey, found):
                missing[found.key] = "the object is not cached"
        return missing, survey.keys.stop if survey.keys.stop < keys.stop else None

    async def respond(self, call: PinCall) -> object:
        """Execute a call about pins from this or another node, and return its response. Raises AmberioError."""
        if not isinstance(call, ReportPin):
            return await self.holder.respond(call)
        pin = _pins_of(call.pin.bucket, await self.holder.apply(call.pin.bucket)).get(call.pin)
        if pin is None or self._is_closed:
            raise NotReady("the pin has just been removed" if pin is None else "this node is stopping")
        return await self._maintainer(call.pin, pin).report()

    async def run_pass(self) -> None:
        """Apply the pins of all buckets to this node's cache, and run the maintainers that belong on this node."""
        reserved = (pin.bucket for pin in self._cache.store.pins.held_bytes)
        for bucket in sorted({*self._cache.origins.pinned, *reserved, *(name.bucket for name in self._maintainers)}):
            with suppress(AmberioError):  # Without a quorum, everything stays as it is.
                pins = _pins_of(bucket, await self.holder.apply(bucket))
                own = {name: pin for name, pin in pins.items() if self._candidates(name)[0] == self._calls.node_id}
                for name, pin in own.items():
                    self._maintainer(name, pin)
                for name in [name for name in self._maintainers if name.bucket == bucket and name not in own]:
                    await self._maintainers.pop(name).close()

    async def close(self) -> None:
        self._is_closed = True
        await super().close()
        for maintainer in self._maintainers.values():
            await maintainer.close()

    def collect(self) -> Iterator[Metric]:
        unready, missing_bytes = Counter[tuple[str, ...]](), Counter[tuple[str, ...]]()
        for name, maintainer in self._maintainers.items():
            unready[name.bucket,] += not maintainer.latest.is_ready
            missing_bytes[name.bucket,] += maintainer.latest.missing_bytes
        yield metrics.PINS_NOT_READY.by(unready)
        yield metrics.PINS_MISSING_BYTES.by(missing_bytes)

    async def _until_due(self) -> None:
        await self._cache.origins.is_any_attached.wait()
        await self._context.clock.sleep(EVERY_S)

    def _candidates(self, name: Key) -> Sequence[str]:
        return self._calls.by_preference(partition_of(name.origin_id, name.key))

    def _maintainer(self, name: Key, pin: Pin) -> Maintainer:
        if name not in self._maintainers:
            turns = self._turns.setdefault(name.bucket, Turns(partial(self._width, name.bucket)))
            self._maintainers[name] = Maintainer(
                self._context, self._cache, self._calls, self._trace, name, pin, self._source_of, turns
            )
            self._maintainers[name].start()
        self._maintainers[name].pin = pin
        return self._maintainers[name]

    def _width(self, bucket: str) -> int:
        """Return enough turns that each node has twice as many fetches queued as its link admits."""
        queued = 2 * self._cache.origins.link(bucket).downloads.limit * len(self._calls.nodes())
        return max(min(queued, TURNS_MAX), self._advanced.job_concurrency)

    async def _survey(self, prefix: Key, keys: KeyRange) -> Survey:
        source, term = await self._source_of(prefix), await self._cache.index.term()
        sizes = self._advanced.job_page_rows, self._advanced.cache_page_bytes
        surveyor = Surveyor(self._calls, self._trace, None, source, prefix, term, self._calls.live_nodes(), *sizes)
        return await surveyor.survey(keys)

    async def _held(self, prefix: Key, keys: KeyRange) -> dict[str, Body]:
        """Return, by key, the current bodies in a range of which every block is held."""
        held: dict[str, Body] = {}
        while keys.start < keys.stop:
            survey = await self._survey(prefix, keys)
            whole = (each for each in survey.objects if survey.held_bytes(each) == each.size_bytes)
            held |= {each.key: each.body for each in whole if each.body and (each.is_partial or not each.needs_lookup)}
            keys = KeyRange(survey.keys.stop, keys.stop)
        return held

    async def _source_of(self, name: Key) -> Source:
        origin = await self._cache.origins.of(name.bucket)
        if origin and origin.id == name.origin_id and origin.is_shared:
            return SharedSource(self._cache.shared(name.bucket, origin), partial(self._held, name))
        route = await self._tiering.resolver.route(f"{name.bucket}/")
        if (tier := self._tiering.lookup.known.tier_of(route)) is None or tier.id != name.origin_id or route.transfer:
            raise NotReady(f"the objects of {name.bucket} are being transferred; wait until that has ended")
        reader, lister, rows = self._requests.reader, self._requests.lister, self._advanced.job_page_rows
        return ExclusiveSource(route, tier, self._tiering, reader, lister, self._cache.pages, rows)

    async def _has_bytes(self, survey: Survey, found: CurrentObject) -> bool:
        """Return whether each byte of an object is in some node's cache, or at one of the object's replicas."""
        if found.body is None:
            return True
        spans = survey.spans_of(found)
        if found.head and covered_bytes(spans) < found.body.size_bytes:
            spans += await self._at_replicas(found.body.path)
        return covered_bytes(spans) >= found.body.size_bytes

    async def _at_replicas(self, path: str) -> list[range]:
        if (head := await self._requests.reader.head(path)) is None or not head.parts:
            return [range(len(head.body))] if head and head.body else []
        call = FindParts(path, [ref.digest for ref in head.parts if ref.code is None])
        found, _ = await self._calls.ask_each(
            dict.fromkeys(self._context.topology.locate(path)[1].nodes, call), list[str]
        )
        stored, ends = set[str]().union(*found.values()), accumulate(ref.size_bytes for ref in head.parts)
        parts = zip(head.parts, ends, strict=True)
        return [range(end - ref.size_bytes, end) for ref, end in parts if ref.code or ref.digest in stored]


def _pins_of(bucket: str, origin: Origin | None) -> dict[Key, Pin]:
    return {Key(bucket, origin.id, pin.prefix): pin for pin in origin.all_pins} if origin else {}


async def _objects_in(source: Source, prefix: str, keys: KeyRange, page: Page) -> AsyncIterator[CurrentObject]:
    """Yield the current objects among some keys, given the origin's page that covers them."""
    while keys.start < keys.stop:
        listed = Agreement({key: each for key, each in page.objects.items() if key in keys}, [], [], [])
        objects, stop = await source.current(prefix, keys, listed)
        for found in objects:
            yield found
        keys = KeyRange(stop, keys.stop)
