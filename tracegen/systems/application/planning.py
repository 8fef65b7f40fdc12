"""Decides which schedules to try, and in which order, from the logs of earlier ones. No I/O.

Single faults come first, beginning at the requests that probably commit. Each single fault that broke nothing is then
paired with a second one, at a request that was seen after the first.

Two requests are independent if neither writes a key that the other reads, lists or writes. Their order cannot matter,
so schedules that differ only in that order are tried once (P. Godefroid, Partial-Order Methods for the Verification of
Concurrent Systems, 1996).
"""

import heapq
from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from checker.bucket.log import BucketLog, Execute, Invoke, Reply, Request
from tracegen.systems.application.faults import FAULTS
from tracegen.systems.application.naming import RequestName, learn_patterns, name_requests
from tracegen.systems.application.schedule import READ, RIVAL, WRITE, WRITER, Injection, Schedule, Steps

INDEPENDENT_RANK: Final = 4
"""The rank that is added to a fault if the rival in its window does not touch the request's key."""


class _Seen(NamedTuple):
    call: int
    name: RequestName
    request: Request
    reply: Reply


def windows_of(maintenance: Steps) -> list[Steps]:
    """Return what a rival may do in a window, the most disruptive first."""
    return [(WRITE, *maintenance), (WRITE,), maintenance] if maintenance else [(WRITE,)]


def requests_of(log: BucketLog, client: str) -> list[Request]:
    """Return the requests that a client has sent, in order."""
    return [event.request for event in log.events if isinstance(event, Invoke) and event.client == client]


def are_dependent(one: Request, other: Request) -> bool:
    """Return whether the order of two requests can matter."""
    if one.unspecified or other.unspecified or (one.upload and one.upload == other.upload):
        return True
    return any(_touches(b, key) for a, b in ((one, other), (other, one)) for key in a.written_keys)


class Plan:
    """The schedules that remain to be tried. Take one with `take`, and pass its log to `extend` if nothing broke.

    Args:
        baselines: The logs of two runs without faults, for the read and for each result of `windows_of`.
        faults: The names of the faults to use.

    Attributes:
        singles: Every schedule with one fault that has been planned so far.
        equivalent: The number of such schedules that were left out, because they only reorder independent requests.
    """

    def __init__(
        self,
        baselines: Mapping[Steps, Sequence[BucketLog]],
        maintenance: Steps,
        faults: Collection[str],
        has_pairs: bool,
    ) -> None:
        self.singles: list[Schedule] = []
        self.equivalent = 0
        self._faults = [fault for fault in FAULTS.values() if fault.name in faults]
        self._has_pairs = has_pairs
        # The rival's requests come from the second run, so that its random keys differ from the subject's.
        self._rivals = {window: requests_of(baselines[window][1], WRITER) for window in windows_of(maintenance)}
        self._learned: set[str] = set()
        self._queue: list[tuple[int, int]] = []
        self._unpaired: deque[Iterator[Schedule]] = deque()
        self._round: deque[Iterator[Schedule]] = deque()
        self._next_round: deque[Iterator[Schedule]] = deque()
        for steps, logs in baselines.items():
            keys = ([each.key for each in requests_of(log, Schedule(steps).client)] for log in logs)
            self._learned |= learn_patterns(*keys)
        for subject in filter(baselines.__contains__, [(WRITE,), maintenance, (READ,)]):
            for rank, schedule in self._additions(Schedule(subject), baselines[subject][0]):
                self._add(rank + (subject != (WRITE,)), schedule)

    def take(self) -> Schedule | None:
        """Remove and return the next schedule, or None if there is none until `extend` is called again."""
        if self._queue:
            return self.singles[heapq.heappop(self._queue)[1]]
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

    def extend(self, schedule: Schedule, log: BucketLog) -> None:
        """Plan the schedules that follow from one whose faults have all fired."""
        if len(schedule.injections) != 1:
            return
        [first] = schedule.injections
        if first.fault == "late" and not first.lands_after:
            late, *later = self._seen(schedule, log)
            dependent = [each for each in later if are_dependent(late.request, each.request)]
            landings = dependent[:-1]  # the given schedule has landed after the last one
            self.equivalent += len(later) - len(landings)
            for each in landings:
                injection = first._replace(lands_after=each.name)
                self._add(FAULTS["late"].rank + 2, Schedule(schedule.subject, (injection,)))
        if self._has_pairs:
            self._unpaired.append(self._pairs(schedule, log))

    def _add(self, rank: int, schedule: Schedule) -> None:
        heapq.heappush(self._queue, (rank, len(self.singles)))
        self.singles.append(schedule)

    def _pairs(self, schedule: Schedule, log: BucketLog) -> Iterator[Schedule]:
        for _, pair in sorted(self._additions(schedule, log), key=lambda ranked: ranked[0]):
            yield pair

    def _seen(self, schedule: Schedule, log: BucketLog) -> list[_Seen]:
        """Return the requests of the subject and the rival, beginning with the one that met a fault, if any."""
        invokes = [each for each in log.events if isinstance(each, Invoke) and each.client in (schedule.client, RIVAL)]
        replies = {each.call: each.reply for each in log.events if isinstance(each, Execute)}
        seen = [
            _Seen(each.call, name, each.request, replies.get(each.call, Reply(0)))
            for each, name in zip(invokes, name_requests(invokes, self._learned), strict=True)
        ]
        if not schedule.injections:
            return seen
        name = schedule.injections[0].request
        return seen[[index for index, each in enumerate(invokes) if name.fits(each)][name.occurrence - 1] :]

    def _additions(self, schedule: Schedule, log: BucketLog) -> Iterator[tuple[int, Schedule]]:
        """Yield each schedule that has one more injection than the given one, with its rank."""
        seen = self._seen(schedule, log)[len(schedule.injections) :]
        last_write = max((each.call for each in seen if each.request.written_keys), default=0)
        for position, window in enumerate([(), *self._rivals]):
            # The rival's requests are known only until it can see a change.
            is_rival_known = not schedule.injections
            for each in seen:
                if window and each.name.client == RIVAL:
                    continue
                is_independent = (
                    bool(window)
                    and is_rival_known
                    and not any(are_dependent(each.request, other) for other in self._rivals[window])
                )
                is_rival_known &= is_independent or not each.request.written_keys
                rank = _rank(each.request, each.call == last_write) + position + INDEPENDENT_RANK * is_independent
                for fault in self._faults:
                    if not (fault.applies(each.request) and fault.can_alter(each.reply)):
                        continue
                    if is_independent and fault.effect in ("hold", "conflict"):
                        self.equivalent += fault.effect == "hold"
                    elif window or not fault.needs_rival or (fault.effect == "hold" and _overtakes(schedule, each)):
                        injections = (*schedule.injections, Injection(each.name, fault.name, window))
                        yield rank + fault.rank, Schedule(schedule.subject, injections)


def _overtakes(schedule: Schedule, seen: _Seen) -> bool:
    """Return whether a request is the rival's while the subject waits, so that holding it lets the subject continue."""
    return seen.name.client == RIVAL and FAULTS[schedule.injections[0].fault].effect not in ("kill", "late")


def _rank(request: Request, is_last_write: bool) -> int:
    if request.written_keys:
        return 0 if request.is_conditional else 1 if is_last_write else 2
    return 3 if request.operation == "ListObjects" else 4


def _touches(request: Request, key: str) -> bool:
    if request.operation == "ListObjects":
        return key.startswith(request.key)
    return key in (request.key, request.source, *request.keys)
