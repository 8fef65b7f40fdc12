"""Decides which schedules to try, and in which order, from the requests of earlier ones. No I/O.

The *first pass* has a few faults at each kind of request of each stage, and always the same order. The other single
faults follow in a random order that prefers the requests that probably commit. Each single fault that broke nothing is
then paired with a second one, at a request that was seen after the first.

Two requests are independent if neither writes a key that the other reads, lists or writes. Their order cannot matter,
so schedules that differ only in that order are tried once (P. Godefroid, Partial-Order Methods for the Verification of
Concurrent Systems, 1996).
"""

import heapq
import zlib
from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Final, NamedTuple

from checker.systems.bucket.log import Reply, Request
from tracegen.faults.s3 import FAULTS, BucketFault
from tracegen.systems.application.description import Description
from tracegen.systems.application.naming import KeyPatterns, RequestKind, RequestName, Sent, kind_of, name_requests
from tracegen.systems.application.schedule import READ, RIVAL, Injection, Schedule, Stage, Steps
from tracegen.systems.application.stages import OWN_WRITE, USUAL_WRITE, windows_of

INDEPENDENT_RANK: Final = 4
"""The rank that is added to a fault if the rival in its window does not touch the request's key."""
REPEATED_RANK: Final = 2
"""The rank that is added to a fault if an earlier request of the stage is of the same kind."""
PARTIAL_READ_RANK: Final = -8
"""The rank that is added to a fault that gives `read` only a part of a response. The first pass has no such fault."""
RANK_FACTOR: Final = 2.0
"""The factor by which a schedule is less likely to come next than one whose rank is lower by 1."""


class Shard(NamedTuple):
    """The part `number`, from 1, of a search that is split into `total` parts."""

    number: int = 1
    total: int = 1

    def __str__(self) -> str:
        return f"{self.number}/{self.total}"

    def has(self, schedule: Schedule) -> bool:
        """Return whether a schedule with one fault belongs to this part. The answer depends only on its text."""
        return zlib.crc32(str(schedule).encode()) % self.total == self.number - 1


@dataclass(frozen=True)
class Selection:
    """The user's choice of schedules. `seed` orders the schedules after the first pass."""

    faults: Collection[str] = tuple(FAULTS)
    has_pairs: bool = True
    seed: int = 1
    shard: Shard = Shard()  # noqa: RUF009 # it is a tuple


class Baseline(NamedTuple):
    """What the runs without faults have shown.

    Attributes:
        sent: The requests of one run of each stage, by all of its clients. The order of the stages is their priority.
        surveyed: The kinds of request that the survey has seen.
        has_shared_files: Whether the clients also communicate through files, so that no two requests are independent.
    """

    sent: Mapping[Stage, Sequence[Sent]]
    patterns: KeyPatterns = KeyPatterns()
    surveyed: Collection[RequestKind] = ()
    has_shared_files: bool = False


class _Seen(NamedTuple):
    name: RequestName
    kind: RequestKind
    request: Request
    reply: Reply
    rank: int


def are_dependent(one: Request, other: Request) -> bool:
    """Return whether the order of two requests can matter. Their keys may be patterns."""
    if one.unspecified or other.unspecified or (one.upload and one.upload == other.upload):
        return True
    return any(_touches(b, key) for a, b in ((one, other), (other, one)) for key in a.written_keys)


class Plan:
    """The schedules that remain to be tried. Take one with `take`, and pass its requests to `extend` if nothing broke.

    Attributes:
        kinds: Each kind of request that the subject of a stage has sent, with that stage.
        unreached: The kinds of request that the survey has seen, but that no stage has sent again.
        singles: Every schedule with one fault that has been planned so far, with the kind of its request.
        first_pass: The schedules among those that make up the first pass, in order.
        first_pass_excluded: The number of schedules that the first pass lacks, because their fault was not selected.
        possible_faults: The selected faults for which any shard has a schedule.
        equivalent: The number of schedules that were left out, because they only reorder independent requests.
    """

    def __init__(self, description: Description, baseline: Baseline, selection: Selection) -> None:
        self.singles: dict[Schedule, RequestKind] = {}
        self.first_pass: list[Schedule] = []
        self.first_pass_excluded = 0
        self.equivalent = 0
        self.possible_faults: set[str] = set()
        self._description = description
        self._baseline = baseline
        self._selection = selection
        self._faults = [fault for fault in FAULTS.values() if fault.name in selection.faults]
        self._queue: list[tuple[float, int, Schedule]] = []
        self._unpaired: deque[Iterator[Schedule]] = deque()
        self._round: deque[Iterator[Schedule]] = deque()
        self._next_round: deque[Iterator[Schedule]] = deque()
        self._by_step: dict[str, set[Request]] = {}
        """The requests that each step has sent in any run, with patterns for their keys."""
        for sent in (each for requests in baseline.sent.values() for each in requests):
            self._by_step.setdefault(sent.step, set()).add(self._generalised(sent.invoke.request))
        seen = {stage: self._seen(Schedule(stage), sent) for stage, sent in baseline.sent.items()}
        self.kinds = list(dict.fromkeys((stage, each.kind) for stage, requests in seen.items() for each in requests))
        self.unreached = sorted(set(baseline.surveyed).difference(kind for _, kind in self.kinds))
        self._plan_first_pass(seen)
        for stage, requests in seen.items():
            for rank, schedule, kind in self._additions(Schedule(stage), requests):
                self.possible_faults.add(schedule.injections[0].fault)
                if selection.shard.has(schedule):
                    self._add(
                        rank + (stage not in (USUAL_WRITE, Stage((READ,)))) + (stage == OWN_WRITE), schedule, kind
                    )

    def take(self) -> Schedule | None:
        """Remove and return the next schedule after the first pass, or None if `extend` must add one first."""
        if self._queue:
            return heapq.heappop(self._queue)[-1]
        # Each round admits one more first fault, so the early ones get the most second faults.
        while self._round or self._next_round or self._unpaired:
            if not self._round:
                self._round, self._next_round = self._next_round, self._round
                if self._unpaired:
                    self._round.append(self._unpaired.popleft())
            pairs = self._round.popleft()
            if schedule := next(pairs, None):
                self._next_round.append(pairs)
                return schedule
        return None

    def extend(self, schedule: Schedule, sent: Sequence[Sent]) -> None:
        """Plan the schedules that follow from one whose faults have all fired."""
        if len(schedule.injections) != 1:
            return
        [first] = schedule.injections
        if first.fault == "late" and not first.lands_after and (seen := self._seen(schedule, sent)):
            late, *later = seen
            dependent = [each for each in later if are_dependent(late.request, each.request)]
            landings = dependent[:-1]  # the given schedule has landed after the last one
            self.equivalent += len(later) - len(landings)
            for each in landings:
                injection = first._replace(lands_after=each.name)
                self._add(FAULTS["late"].rank + 2, Schedule(schedule.stage, (injection,)), self.singles[schedule])
        if self._selection.has_pairs:
            self._unpaired.append(self._pairs(schedule, sent))

    def _plan_first_pass(self, seen: Mapping[Stage, Sequence[_Seen]]) -> None:
        """Plan the first pass. The stages take turns, and the earlier ones get more of them."""
        usual = {each.kind for each in seen[USUAL_WRITE]}
        placed = []
        for weight, (stage, requests) in enumerate(seen.items(), 2):
            window = next(iter(self._windows(stage, FAULTS["hold"])), ())
            new = [each for each in requests if stage != OWN_WRITE or each.kind not in usual]
            choices = list(_likely_faults(new, window))
            if stage == OWN_WRITE and window:  # the rival writes between two calls of one client
                choices[:0] = [(each, "hold", window) for each in requests[:1]]
            for position, (each, fault, steps) in enumerate(choices, 1):
                placed.append((position * weight, Schedule(stage, (Injection(each.name, fault, steps),)), each.kind))
        for _, schedule, kind in sorted(placed, key=lambda each: each[0]):
            if schedule in self.singles or not self._selection.shard.has(schedule):
                continue
            if schedule.injections[0].fault in self._selection.faults:
                self.singles[schedule] = kind
                self.first_pass.append(schedule)
            else:
                self.first_pass_excluded += 1

    def _add(self, rank: int, schedule: Schedule, kind: RequestKind) -> None:
        # A weighted shuffle: P. Efraimidis and P. Spirakis, Weighted random sampling with a reservoir, 2006.
        if schedule not in self.singles:
            place = Random(f"{self._selection.seed} {schedule}").expovariate(RANK_FACTOR**-rank)
            heapq.heappush(self._queue, (place, len(self.singles), schedule))
            self.singles[schedule] = kind

    def _pairs(self, schedule: Schedule, sent: Sequence[Sent]) -> Iterator[Schedule]:
        later = self._seen(schedule, sent)[1:]
        if FAULTS[schedule.injections[0].fault].lasts_for:
            later = [each for each in later if each.reply.status]  # the others have met the first fault
        for _, pair, _ in sorted(self._additions(schedule, later), key=lambda ranked: ranked[0]):
            yield pair

    def _seen(self, schedule: Schedule, sent: Sequence[Sent]) -> list[_Seen]:
        """Return the requests of the subject and the rival, beginning with the one that met a fault, if any."""
        sent = [each for each in sent if each.invoke.client in (schedule.stage.client, RIVAL)]
        patterns = self._baseline.patterns
        last_write = next((each for each in reversed(sent) if each.invoke.request.written_keys), None)
        seen = [
            _Seen(name, kind_of(each, patterns), each.invoke.request, each.reply, _rank(each, each is last_write))
            for each, name in zip(sent, name_requests([each.invoke for each in sent], patterns), strict=True)
        ]
        if not schedule.injections:
            return seen
        name = schedule.injections[0].request
        fitting = [index for index, each in enumerate(sent) if name.fits(each.invoke)]
        return seen[fitting[name.occurrence - 1] :] if name.occurrence <= len(fitting) else []

    def _windows(self, stage: Stage, fault: BucketFault) -> list[Steps]:
        """Return the windows that a fault may have. A single writer has a rival only when it has ended for good."""
        description = self._description
        is_alone = description.declared.single_writer and stage.steps != (READ,)
        return (
            [] if is_alone and (description.has_recover or not fault.ends_subject) else windows_of(description, stage)
        )

    def _additions(self, schedule: Schedule, seen: Sequence[_Seen]) -> Iterator[tuple[int, Schedule, RequestKind]]:
        """Yield each schedule that has one more injection than the given one, with its rank and its request's kind."""
        stage, firsts = schedule.stage, {each.kind: each for each in reversed(seen)}
        for position, window in enumerate([(), *windows_of(self._description, stage)]):
            faults = [each for each in self._faults if not window or window in self._windows(stage, each)]
            # The rival's requests are known only until it can see a change.
            is_rival_known = bool(window) and not (schedule.injections or self._baseline.has_shared_files)
            for each in seen:
                if window and each.name.client == RIVAL:
                    continue
                is_independent = is_rival_known and self._is_independent(each.request, window)
                is_rival_known &= is_independent or not each.request.written_keys
                rank = each.rank + position + INDEPENDENT_RANK * is_independent
                rank += REPEATED_RANK * (each is not firsts[each.kind])
                for fault in faults:
                    if not (fault.applies(each.request) and fault.can_alter(each.reply)):
                        continue
                    if is_independent and fault.effect in ("hold", "conflict"):
                        self.equivalent += fault.effect == "hold"
                    elif window or not fault.needs_rival or (fault.effect == "hold" and _overtakes(schedule, each)):
                        injections = (*schedule.injections, Injection(each.name, fault.name, window))
                        is_partial_read = stage.steps == (READ,) and fault.effect in ("truncate", "short", "empty")
                        yield (
                            rank + fault.rank + PARTIAL_READ_RANK * is_partial_read,
                            Schedule(stage, injections),
                            each.kind,
                        )

    def _is_independent(self, request: Request, window: Steps) -> bool:
        general = self._generalised(request)
        return not any(are_dependent(general, other) for step in window for other in self._by_step.get(step, ()))

    def _generalised(self, request: Request) -> Request:
        """Return a request with patterns for its keys. Each run draws its own ids, so only patterns can be compared."""
        key, source, *keys = (self._baseline.patterns.of(each) for each in (request.key, request.source, *request.keys))
        return Request(request.operation, key, tuple(keys), source=source, unspecified=request.unspecified)


def _likely_faults(seen: Sequence[_Seen], window: Steps) -> Iterator[tuple[_Seen, str, Steps]]:
    """Yield the request, the fault and the window of each schedule that the first pass has at one stage.

    Each kind of request is represented by its first one that has succeeded, or else by its first one.
    """
    examples: dict[RequestKind, _Seen] = {}
    for each in sorted(seen, key=lambda each: not each.reply.is_ok):
        examples.setdefault(each.kind, each)
    writes = sorted((each for each in examples.values() if not each.request.is_read), key=lambda each: each.rank)
    yield from ((each, "applied-kill", ()) for each in writes)
    for each in writes:
        yield each, "applied-500", ()
        if window and each.request.is_conditional:
            yield each, "applied-500", window
        if window:
            yield each, "hold", window
    yield from ((each, "lasting-500", ()) for each in writes)
    yield from ((each, "lasting-500", ()) for each in examples.values() if each.request.is_read)


def _overtakes(schedule: Schedule, seen: _Seen) -> bool:
    """Return whether a request is the rival's while the subject waits, so that holding it lets the subject continue."""
    return seen.name.client == RIVAL and not FAULTS[schedule.injections[0].fault].ends_subject


def _rank(sent: Sent, is_last_write: bool) -> int:
    request = sent.invoke.request
    if not request.is_read:
        return 0 if request.is_conditional else 1 if is_last_write else 2
    if sent.step == READ:  # the user gets what these requests return
        return 0
    return 3 if request.operation == "ListObjects" else 4


def _touches(request: Request, key: str) -> bool:
    if request.operation == "ListObjects":
        prefix, (start, wildcard, _) = request.key.partition("*")[0], key.partition("*")
        return start.startswith(prefix) or (bool(wildcard) and prefix.startswith(start))
    return key in (request.key, request.source, *request.keys)
