"""Keeps one pin ready, and knows whether it is. Spec: spec/pin/Pin.tla.

A pin is *ready* if all replicas of the index agree on each of its keys, the cluster has the metadata of each current
object, and each block is held by its nodes. Nobody stores that verdict. The pin's *maintainer*, which runs on one node,
derives it from what the nodes have, in *rounds*:

    poll     ask each node which pinned keys have changed there since the last round
    survey   for each changed *segment* of keys, ask each node for its entries and blocks, and release surplus blocks
    repair   begin to supply what is lacking (repair.py), which goes on during later rounds (supplies.py)

So an unchanged pin costs one small call for each node in a round, and a write costs the survey of one segment. The
maintainer has no durable state, and nothing breaks if two run at once. After a restart, it surveys all keys.

A second task compares the pin with the origin. It only updates the index, where the next round finds the changes. A
slow origin therefore cannot delay the report that a pin is ready. If an outage could still serve a replaced object, the
index gets the new version only once that is held (`Source.refresh`).
"""

import asyncio
import math
from bisect import bisect_left, bisect_right, insort
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.base.background import BackgroundTask, Job, every
from impl.base.concurrency import each
from impl.base.errors import AmberioError, NegativeResponse, NotReady
from impl.node.context import NodeContext
from impl.origin.cache.calls.common import Key
from impl.origin.cache.calls.pins import PinReport, PollPin, Readiness
from impl.origin.cache.calls.transport import PinCalls
from impl.origin.definition.origin import Pin
from impl.origin.node_cache import Cache
from impl.origin.pins.repair import Lack, Repair, is_addressable, single_keys
from impl.origin.pins.sources import CurrentObject, Source, listing
from impl.origin.pins.supplies import Supplies, Turns
from impl.origin.pins.survey import Placement, Survey, Surveyor
from impl.origin.pins.trace import PinTrace
from impl.protocol.cache import UNKNOWN_AGE_S, Freshness
from impl.protocol.key_ranges import KeyRange, below, only
from impl.protocol.pins import keys_of

EVERY_S: Final = 1.0
REPAIR_S: Final = 5.0
"""The time after which a round begins no further repairs, so that the next round can see new changes."""
RETRY_S_MAX: Final = 30.0
REPLACE_AFTER_S: Final = 60.0
"""The time for which a node must be silent before other nodes get its copies. A mere restart should move no data."""
REPORT_S: Final = 2.0
"""The time for which a report waits for a pin that is being repaired."""
SURVEY_S: Final = 20.0
"""The time for which a report waits for a round that may find the pin ready."""
PAUSE_S: Final = 0.05
REASONS_MAX: Final = 5
SUSPECTS_MAX: Final = 4096
_UNCHECKED: Final = "not all keys have been checked yet"


@dataclass
class _Segment:
    """The summary of the last survey of a range of keys.

    Attributes:
        is_changed: Whether the summary may be outdated.
        is_unlisted: Whether the index lacks some of the keys, so that the prefix must be listed.
        reasons: For each reason why keys are missing, their number and the first of them.
        can_repair: Whether any missing key is worth another attempt.
        can_copy: Whether such an attempt may succeed without the origin.
        wanted_bytes: For each full node, the least free space that would help.
        compared_s: The monotonic time at which the origin was asked for the oldest entry.
    """

    keys: KeyRange
    is_changed: bool = True
    is_unlisted: bool = False
    objects: int = 0
    size_bytes: int = 0
    missing_objects: int = 0
    missing_bytes: int = 0
    unfetched_bytes: int = 0
    reasons: dict[str, tuple[int, str]] = field(default_factory=dict)
    can_repair: bool = False
    can_copy: bool = False
    wanted_bytes: dict[str, int] = field(default_factory=dict)
    compared_s: float = math.inf
    failures: int = 0
    retry_at_s: float = 0.0

    def summarise(self, survey: Survey, lacks: Sequence[Lack]) -> None:
        wanted = (lack.found for lack in lacks if lack.found and not lack.is_blocked)
        self.unfetched_bytes = sum(map(survey.unfetched_bytes, wanted))
        self.missing_objects = len(lacks)
        self.missing_bytes = sum(lack.found.size_bytes for lack in lacks if lack.found)
        self.reasons = _counted((lack.reason, (1, lack.key)) for lack in lacks)
        self.can_repair = any(not lack.is_blocked for lack in lacks)
        self.can_copy = any(lack.is_local and not lack.is_blocked for lack in lacks)


class Maintainer(Job):
    """The job that keeps one pin ready.

    Args:
        name: The pin's bucket, origin and prefix.
        source_of: Returns the bucket as it is attached now, or raises AmberioError if its pins cannot be served.
        turns: The limit on the concurrent requests of all pins of this bucket.
    """

    def __init__(
        self,
        context: NodeContext,
        cache: Cache,
        calls: PinCalls,
        trace: PinTrace,
        name: Key,
        pin: Pin,
        source_of: Callable[[Key], Awaitable[Source]],
        turns: Turns,
    ) -> None:
        self._clock = context.clock
        self._advanced = context.settings.advanced
        self._cache = cache
        self._calls = calls
        self._trace, self._id = trace, trace.new_id()
        self._name = name
        self.pin = pin
        self._source_of = source_of
        self._supplies = Supplies[Lack](turns)
        self._successors: dict[str, CurrentObject] = {}
        self._segments = [_Segment(keys) for keys in keys_of(pin.prefix)]
        self._reports: dict[str, PinReport] = {}
        self._silent_since_s: dict[str, float] = {}
        self._view: object = None
        self._refusals: dict[str, tuple[CurrentObject | None, str]] = {}
        self._suspects: dict[str, None] = {}
        self._listed: list[KeyRange] = []
        """The keys that have been compared with the origin since the last poll."""
        self._trouble = ""
        self._comparison_error: AmberioError | None = None
        self._is_folder_an_object = False
        """Whether the key `a` of the pin `a/` has an object, at an origin that may then list nothing below it."""
        self._compared_s, self._comparisons = -math.inf, 0
        """The end of the last attempt to compare, and the number of attempts since the listing was last up to date."""
        self._is_wanted = asyncio.Event()
        self._next_round = asyncio.get_running_loop().create_future()
        self._latest, self._latest_s = self._readiness(), -math.inf
        self.tasks = (
            BackgroundTask("pin", self.run_round, self._until_wanted, waits_first=False),
            BackgroundTask("pin comparison", self._follow_origin, every(self._clock, EVERY_S), waits_first=True),
        )

    @property
    def latest(self) -> Readiness:
        """The result of the last round, for metrics. It no longer counts as ready while the next round is stuck."""
        is_recent = self._clock.monotonic_s() - self._latest_s < SURVEY_S
        return self._latest if is_recent else replace(self._readiness(), is_ready=False)

    async def report(self) -> Readiness:
        """Return the pin's readiness. Only a round that began after this call can call it ready (spec: Report)."""
        began_s = self._clock.monotonic_s()
        while True:
            self._is_wanted.set()
            next_round = self._next_round
            while not (await asyncio.wait((next_round,), timeout=REPORT_S))[0]:
                if (so_far := self._readiness()).missing_objects or self._clock.monotonic_s() - began_s > SURVEY_S:
                    return replace(so_far, is_ready=False, is_fetching=True, reasons=so_far.reasons or [_UNCHECKED])
            found: Readiness = next_round.result()
            if not found.is_fetching or self._clock.monotonic_s() - began_s > REPORT_S:
                return found

    async def run_round(self) -> None:
        """Poll the nodes, survey what has changed, and repair for up to about REPAIR_S. An error becomes a reason."""
        this_round, self._next_round = self._next_round, asyncio.get_running_loop().create_future()
        self._is_wanted.clear()
        try:
            surveyor, repair = await self._poll()
            self._trouble = ""
            changed = await self._survey_changes(surveyor, repair)
            repair.until_s = asyncio.get_running_loop().time() + REPAIR_S
            await self._repair([*changed, *self._segments], surveyor, repair)
            if repair.is_over or any(segment.is_changed for segment in self._segments):
                self._is_wanted.set()
        except AmberioError as error:
            self._trouble = str(error)
        self._latest, self._latest_s = self._readiness(), self._clock.monotonic_s()
        if self._latest.is_ready:
            self._trace.report(self._id, self._name)
        this_round.set_result(self._latest)

    async def close(self) -> None:
        await super().close()
        await self._supplies.close()

    async def _until_wanted(self) -> None:
        await self._clock.sleep(PAUSE_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(EVERY_S):
                await self._is_wanted.wait()

    async def _poll(self) -> tuple[Surveyor, Repair]:
        """Mark the segments in which any node has seen a change (spec: Poll), and return the tools for this round."""
        source, term = await self._source_of(self._name), await self._cache.index.term()
        members, now_s = sorted(self._calls.nodes()), self._clock.monotonic_s()
        pin = self.pin
        self._trace.begin(self._id, self._name, members, term, pin.copies, source.origin)
        polls = dict.fromkeys(self._calls.live_nodes(), PollPin(self._name, self._id))
        polls |= {
            node: PollPin(self._name, self._id, last.process, last.position)
            for node, last in self._reports.items()
            if node in polls
        }
        self._reports, _ = await self._calls.ask_each(polls, PinReport)
        if not self._reports:
            raise NotReady("no node can read the bucket's settings")
        self._silent_since_s = {
            node: self._silent_since_s.get(node, now_s) for node in members if node not in self._reports
        }
        holders = tuple(node for node in members if now_s - self._silent_since_s.get(node, now_s) < REPLACE_AFTER_S)
        placement = Placement(self._name.origin_id, holders, pin.copies, self._cache.pages.block_bytes)
        nodes, free_bytes = tuple(sorted(self._reports)), {node: its.free_bytes for node, its in self._reports.items()}

        changes, self._listed = [self._listed, *(report.changed for report in self._reports.values())], []
        if self._view != (view := (term, placement, nodes)) or None in changes:
            self._view, changes = view, [[below("")]]
        for keys in (keys for ranges in changes for keys in ranges or ()):
            first = bisect_right(self._segments, keys.start, key=lambda segment: segment.keys.stop)
            for segment in self._segments[first : bisect_left(self._segments, keys.stop, key=_start_of)]:
                segment.is_changed = True
        for segment in self._segments:
            segment.is_changed |= any(free_bytes.get(node, 0) >= size for node, size in segment.wanted_bytes.items())

        limit, page_bytes = self._advanced.job_page_rows, self._advanced.cache_page_bytes
        surveyor = Surveyor(self._calls, self._trace, self._id, source, self._name, term, nodes, limit, page_bytes)
        lasting = self._refusals, self._successors, self._supplies
        return surveyor, Repair(self._calls, source, placement, self._name, self._reports, free_bytes, *lasting)

    async def _survey_changes(self, surveyor: Surveyor, repair: Repair) -> list[_Segment]:
        """Survey all changed segments, and return them. Neighbours that have become small are joined."""
        changed, segments = [], self._segments
        for at, segment in enumerate(segments):  # The list changes, but only beyond the current segment.
            if segment.is_changed:
                while at + 1 < len(segments) and _may_join(segment, segments[at + 1], surveyor.limit // 2):
                    following = segments.pop(at + 1)
                    segment.keys = KeyRange(segment.keys.start, following.keys.stop)
                    segment.objects += following.objects
                await self._survey(segment, surveyor, repair)
                segment.retry_at_s = 0.0
                changed.append(segment)
        return changed

    async def _survey(self, segment: _Segment, surveyor: Surveyor, repair: Repair) -> tuple[Survey, list[Lack]]:
        """Bring a segment's summary up to date. Keys that do not fit into one survey become a new segment."""
        survey = await surveyor.survey(segment.keys)
        if survey.keys != segment.keys:
            insort(self._segments, _Segment(KeyRange(survey.keys.stop, segment.keys.stop)), key=_start_of)
            segment.keys = survey.keys
        suspects = {*survey.index.suspect}
        awaited = {found.key: found.body for found in survey.objects if found.key in suspects}
        for key, successor in [*self._successors.items()]:
            if key in survey.keys and awaited.get(key, successor.body) == successor.body:
                del self._successors[key]  # The origin's state has been published, by the pin or for a client.
        await repair.release(survey)
        lacks, segment.wanted_bytes = repair.lacks(survey)
        if segment.keys.start.startswith(self.pin.prefix):
            segment.objects, segment.size_bytes = len(survey.objects), sum(found.size_bytes for found in survey.objects)
            segment.is_unlisted = len(single_keys(survey, repair.source)) < len(survey.index.disputed)
            segment.compared_s = self._clock.monotonic_s() - survey.age_s
        else:  # The key `a` is not below the pin `a/`, so the origin's policy may well protect it.
            lacks = [lack for lack in lacks if not repair.refusal_of(lack)]
            self._is_folder_an_object = bool(survey.objects) and repair.source.origin.merges_slashes
        segment.summarise(survey, lacks)
        segment.is_changed = False
        unasked = [key for key in survey.index.suspect if key not in self._successors]
        self._suspects |= dict.fromkeys(unasked[: SUSPECTS_MAX - len(self._suspects)])
        return survey, lacks

    def _is_due(self, segment: _Segment) -> bool:
        may_succeed = segment.can_copy if self._outage() else segment.can_repair
        return may_succeed and segment.retry_at_s <= self._clock.monotonic_s()

    async def _repair(self, segments: Sequence[_Segment], surveyor: Surveyor, repair: Repair) -> None:
        """Begin to supply what the due segments lack, wait for that until the round is over, and survey the results."""
        begun: set[str] = set()
        for segment in segments:
            if segment.keys.start not in begun and self._is_due(segment) and not repair.is_over:
                begun.add(segment.keys.start)
                survey, lacks = await self._survey(segment, surveyor, repair)
                tried = [lack for lack in lacks if not lack.is_blocked and (lack.is_local or not self._outage())]
                await repair.supply(survey, tried)
        await self._supplies.wait(repair.until_s)
        for segment in [one for one in self._segments if self._supplies.has_any(one.keys)]:
            results, missing = self._supplies.take_results(segment.keys), segment.missing_objects
            failed = {lack.key: lack for lack in results if lack.has_failed}
            survey, lacks = await self._survey(
                segment, surveyor, repair
            )  # Only a survey is evidence (spec: MayReport).
            segment.summarise(survey, [failed.get(lack.key, lack) for lack in lacks])
            has_advanced = not results or any(lack.supplied for lack in results) or len(lacks) < max(missing, 1)
            segment.failures = 0 if has_advanced else segment.failures + 1
            segment.retry_at_s = self._clock.monotonic_s() + _retry_s(segment.failures)

    async def _follow_origin(self) -> None:
        """Ask the origin about suspect keys, and list the prefix if that is due."""
        listed = [segment for segment in self._segments if not segment.is_changed]
        if self._outage() or self._trouble or self._listed or not listed:
            return
        now_s = self._clock.monotonic_s()
        is_old = now_s - min(segment.compared_s for segment in listed) >= self.pin.interval_s
        is_due = is_old or (any(segment.is_unlisted for segment in listed) and not self._is_full())
        self._comparisons *= is_due
        if self._suspects:
            await each(partial(self._confirm, await self._source_of(self._name)), list(self._suspects))
            self._is_wanted.set()
        if is_due and now_s - self._compared_s >= min(2 ** min(self._comparisons, 20), self.pin.interval_s):
            try:
                await self._compare(await self._source_of(self._name))
                self._comparison_error = None
            except AmberioError as error:
                self._comparison_error = error
            self._compared_s, self._comparisons = self._clock.monotonic_s(), self._comparisons + 1
            self._is_wanted.set()

    async def _confirm(self, source: Source, key: str) -> None:
        with suppress(AmberioError):  # The entry still serves, and the next survey of its segment finds it again.
            name, confirmed = replace(self._name, key=key), Freshness(source.origin.ttl_s)
            is_due = is_addressable(source, key) and not await self._cache.index.get(name, confirmed)
            if is_due and (successor := await source.refresh(key)):
                self._successors[key] = successor
                self._listed.append(only(key))
        del self._suspects[key]

    async def _compare(self, source: Source) -> None:
        self._refusals.clear()
        async for keys, _ in listing(source, self.pin.prefix, self._clock):
            self._listed.append(keys)
        for folder in keys_of(self.pin.prefix)[:-1]:
            if source.origin.expires_in_outage and is_addressable(source, folder.start):
                with suppress(NegativeResponse):
                    await source.refresh(folder.start)
            self._listed.append(folder)

    def _outage(self) -> str | None:
        return self._cache.origins.link(self._name.bucket).outage

    def _is_full(self) -> bool:
        return any(report.is_full for report in self._reports.values())

    def _readiness(self) -> Readiness:
        segments, now_s = self._segments, self._clock.monotonic_s()
        is_changed, is_unlisted = any(one.is_changed for one in segments), any(one.is_unlisted for one in segments)
        error, objects = self._comparison_error, sum(one.objects for one in segments)
        may_list = not self._is_full() and (error is None or error.status == 503)
        needs_origin = any(one.can_repair for one in segments) or (is_unlisted and may_list)
        why_unlisted = "no space for the listing" if self._is_full() else error or "not listed yet"
        may_be_hidden = self._is_folder_an_object and not (objects or is_changed or is_unlisted)
        is_asking = bool(self._suspects or self._successors) and not self._outage()
        reasons = [
            self._trouble or (is_changed and _UNCHECKED),
            *(f"{node} does not answer" for node in self._silent_since_s),
            is_unlisted and f"some keys are unknown: {why_unlisted}",
            may_be_hidden and f"{self.pin.prefix[:-1]!r} is an object, so this origin may list nothing below it",
            *(
                f"{key!r}{f' and {count - 1:,} more' if count > 1 else ''}: {reason}"
                for reason, (count, key) in _counted(pair for one in segments for pair in one.reasons.items()).items()
            ),
            needs_origin and self._outage() and f"the origin is unavailable: {self._outage()}",
        ]
        if is_asking and not any(reasons):
            reasons, needs_origin = ["some keys may have changed at the origin, which is being asked"], True
        age_s = now_s - min(one.compared_s for one in segments)
        return Readiness(
            is_ready=not any(reasons),
            is_fetching=bool(self._trouble) or is_changed or needs_origin,
            objects=objects,
            size_bytes=sum(one.size_bytes for one in segments),
            missing_objects=sum(one.missing_objects for one in segments),
            missing_bytes=sum(one.missing_bytes for one in segments),
            unfetched_bytes=sum(one.unfetched_bytes for one in segments),
            reasons=[reason for reason in reasons if reason],
            compared_ms=self._clock.now_ms() - round(1000 * age_s)
            if 0 <= age_s < UNKNOWN_AGE_S and not is_unlisted
            else None,
        )


def _start_of(segment: _Segment) -> str:
    return segment.keys.start


def _may_join(segment: _Segment, following: _Segment, objects_max: int) -> bool:
    is_small = segment.objects + following.objects <= objects_max
    return is_small and following.is_changed and segment.keys.stop == following.keys.start


def _retry_s(failures: int) -> float:
    return min(PAUSE_S * 2.0 ** min(failures, 20), RETRY_S_MAX)


def _counted(reasons: Iterable[tuple[str, tuple[int, str]]]) -> dict[str, tuple[int, str]]:
    """Add up the counts of equal reasons, and return the first REASONS_MAX reasons, each with its first key."""
    counted: dict[str, tuple[int, str]] = {}
    for reason, (count, key) in reasons:
        if reason in counted or len(counted) < REASONS_MAX:
            before, first = counted.get(reason, (0, key))
            counted[reason] = before + count, first
    return counted
