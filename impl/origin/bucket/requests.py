"""Sends requests to a bucket, with limits on concurrency, time and retries, and a circuit breaker.

The rules are in `retries.py`; this module applies them in real time. Once an attempt of a write got no response, the
write is in doubt: whatever later attempts return, only a success is conclusive.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from typing import Final, TypeVar

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.environment import Clock, Random
from impl.base.errors import (
    AmberioError,
    ArchiveCorrupted,
    ArchiveError,
    ArchiveThrottled,
    ArchiveUnavailable,
)
from impl.base.metrics import Distribution
from impl.origin.bucket.interface import Guard
from impl.origin.bucket.retries import ArchiveLimits, Breaker, CircuitState, RetryBudget, backoff_s

WRITES: Final = frozenset({"put_object", "delete_object", "complete_upload"})
"""The requests with effects that others can see."""
READ_STARTS: Final = ("get_", "head_", "list_")

T = TypeVar("T")


class InDoubt(ArchiveUnavailable):
    """An attempt of a write got no response, and a later one was refused, perhaps because the first had succeeded."""


class _NotSent(Exception):
    """The request was not sent, for this reason."""

    def __init__(self, error: ArchiveError) -> None:
        super().__init__(str(error))
        self.error = error


class ArchiveRequests:
    """All requests to one bucket go through here."""

    def __init__(self, limits: ArchiveLimits, clock: Clock, random: Random) -> None:
        self._limits = limits
        self._clock = clock
        self._random = random
        self.metrics = ArchiveMetrics(self)
        self._budget = RetryBudget(limits)
        self._breaker = Breaker(limits)
        self._limit = asyncio.Semaphore(limits.in_flight_max)
        self._last_failure = ""
        self.in_flight = 0
        self.waiting = 0

    @property
    def circuit(self) -> CircuitState:
        return self._breaker.state

    @property
    def retries_left(self) -> float:
        return self._budget.left

    async def ask(self, operation: str, request: Callable[[], Awaitable[T]], guard: Guard | None = None) -> T:
        """Send a request, with retries, and return its result; `operation` is its name in the metrics.

        Raises the last attempt's error. But if any attempt of a write got no response, raises ArchiveUnavailable, or
        InDoubt if the bucket has answered since.
        """
        in_doubt: ArchiveUnavailable | None = None
        attempt = 0
        while True:
            attempt += 1
            try:
                response = await self._in_turn(operation, request, guard)
            except _NotSent as why:
                raise (in_doubt or why.error) from None
            except (ArchiveUnavailable, ArchiveThrottled, ArchiveCorrupted) as error:
                if operation in WRITES and isinstance(error, ArchiveUnavailable):
                    in_doubt = error
                wait_s = self._wait_s(attempt, error)
                if wait_s is None:
                    if in_doubt is None or in_doubt is error:
                        raise
                    raise in_doubt from error
            except AmberioError as error:
                if in_doubt is not None:
                    raise InDoubt(f"{operation} may have been done, and now: {error}") from error
                raise
            else:
                return response
            self.metrics.retried(operation)
            await self._clock.sleep(wait_s)

    def _wait_s(self, attempt: int, error: ArchiveError) -> float | None:
        """Seconds until the next attempt; None if there should be none."""
        if attempt >= self._limits.attempts_max:
            return None
        wait_s = backoff_s(self._limits, attempt, self._random.uniform())
        if isinstance(error, ArchiveThrottled) and error.after_s is not None:
            if error.after_s > self._limits.backoff_max_s:
                return None
            wait_s = max(wait_s, error.after_s)
        return wait_s if self._budget.take() else None

    async def _in_turn(self, operation: str, request: Callable[[], Awaitable[T]], guard: Guard | None) -> T:
        if guard is not None:  # before the limit, within which it sends requests of its own
            try:
                await guard(not operation.startswith(READ_STARTS))
            except ArchiveError as error:
                raise _NotSent(error) from None
        if self._limit.locked() and self.waiting >= self._limits.waiting_max:
            raise _NotSent(
                ArchiveThrottled(f"{self.waiting} requests are already queued for the archive; try again later")
            )
        self.waiting += 1
        try:
            await self._limit.acquire()
        finally:
            self.waiting -= 1
        self.in_flight += 1
        try:
            return await self._once(operation, request)
        finally:
            self.in_flight -= 1
            self._limit.release()

    async def _once(self, operation: str, request: Callable[[], Awaitable[T]]) -> T:
        began_s = self._clock.monotonic_s()
        permit = self._breaker.admit(began_s)
        if permit is None:
            wait_s = self._breaker.wait_s(began_s)
            raise _NotSent(ArchiveUnavailable(f"{self._last_failure}; the archive will be retried in {wait_s:.1f} s"))
        outcome = CANCELLED
        is_alive: bool | None = None
        try:
            response = await self._in_time(operation, request)
            outcome, is_alive = OK, True
        except AmberioError as error:
            outcome, is_alive = error.code, not isinstance(error, ArchiveUnavailable)
            if not is_alive:
                self._last_failure = str(error)
            raise
        finally:
            now_s = self._clock.monotonic_s()
            self._breaker.report(permit, now_s, is_alive=is_alive)
            self.metrics.opened = self._breaker.opened
            self.metrics.record(operation, outcome, now_s - began_s)
            if is_alive and outcome != ArchiveThrottled.code:
                self._budget.refill()
        return response

    async def _in_time(self, operation: str, request: Callable[[], Awaitable[T]]) -> T:
        try:
            async with asyncio.timeout(self._limits.attempt_s):
                return await request()
        except TimeoutError:
            raise ArchiveUnavailable(f"no answer to {operation} within {self._limits.attempt_s:g} s") from None


class GuardedRequests:
    """The same requests, with the same limits, behind a guard."""

    def __init__(self, requests: ArchiveRequests, guard: Guard) -> None:
        self._requests = requests
        self._guard = guard

    async def ask(self, operation: str, request: Callable[[], Awaitable[T]]) -> T:
        """See `ArchiveRequests`."""
        return await self._requests.ask(operation, request, self._guard)


OK: Final = "ok"
CANCELLED: Final = "cancelled"
STATES: Final[tuple[CircuitState, ...]] = ("closed", "half-open", "open")


class ArchiveMetrics(Collector):
    """Counters of one archive, and the load of its requests."""

    def __init__(self, source: ArchiveRequests) -> None:
        self.source = source
        self.sent_bytes = 0
        self.received_bytes = 0
        self.corrupted = 0
        self.uploads_left = 0
        self.opened = 0
        self._requests: Counter[tuple[str, str]] = Counter()
        self._retries: Counter[str] = Counter()
        self._times: dict[str, Distribution] = {}

    def record(self, operation: str, outcome: str, seconds: float) -> None:
        """Count a request that took this many seconds; `outcome` is `OK`, `CANCELLED`, or an error's code."""
        self._requests[operation, outcome] += 1
        self._times.setdefault(operation, metrics.ARCHIVE_SECONDS.series()).add(seconds)

    def retried(self, operation: str) -> None:
        """Count a request that is about to be sent again."""
        self._retries[operation] += 1

    def requests(self, operation: str | None = None) -> int:
        """The number of requests sent, for one operation or for all."""
        return sum(count for (what, _), count in self._requests.items() if operation in (None, what))

    def collect(self) -> Iterator[Metric]:
        """All metric families of the archive, for Prometheus."""
        yield metrics.ARCHIVE_REQUESTS.by(self._requests)
        yield metrics.ARCHIVE_SECONDS.by({(operation,): times for operation, times in self._times.items()})
        yield metrics.ARCHIVE_RETRIES.by({(operation,): count for operation, count in self._retries.items()})
        yield metrics.ARCHIVE_SENT_BYTES.of(self.sent_bytes)
        yield metrics.ARCHIVE_RECEIVED_BYTES.of(self.received_bytes)
        yield metrics.ARCHIVE_CORRUPTED.of(self.corrupted)
        yield metrics.ARCHIVE_UPLOADS_LEFT.of(self.uploads_left)
        yield metrics.ARCHIVE_CIRCUIT_OPENED.of(self.opened)
        yield metrics.ARCHIVE_IN_FLIGHT.of(self.source.in_flight)
        yield metrics.ARCHIVE_WAITING.of(self.source.waiting)
        yield metrics.ARCHIVE_RETRIES_LEFT.of(self.source.retries_left)
        yield metrics.ARCHIVE_CIRCUIT.by({(state,): float(state == self.source.circuit) for state in STATES})
