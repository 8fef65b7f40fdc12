"""Queues and retries the cluster's own requests to an exclusive origin.

A budget keeps retries from multiplying the load on an origin that is in trouble: n requests become at most
n + `retry_budget` + n * `retries_per_response`. Once an attempt of a write has got no response, the write is in doubt.
Whatever later attempts return, only a success is conclusive.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from impl.base.environment import Clock, Random
from impl.base.errors import (
    AmberioError,
    NegativeResponse,
    OriginCorrupted,
    OriginError,
    OriginOutcomeUnknown,
    OriginThrottled,
    OriginUnavailable,
)
from impl.origin.bucket.interface import Guard
from impl.origin.client.link import OriginLink

WRITES: Final = frozenset({"put_object", "delete_object", "complete_upload"})
"""The requests with effects that others can see."""
READ_STARTS: Final = ("get_", "head_", "list_")

T = TypeVar("T")


@dataclass(frozen=True)
class OriginLimits:
    """Limits for one origin.

    - `part_bytes`: larger bodies are uploaded in parts of this size, at least 5 MiB with S3. Bodies are read in such
      pieces.
    - `in_flight_max`, `waiting_max`: the most concurrent requests, and the most that may queue for a slot.
    - `attempts_max`, `attempt_s`: the most attempts per request, and the time limit of each.
    - `backoff_s`, `backoff_max_s`: the approximate wait before the first retry, and the longest wait before any.
    - `retry_budget`, `retries_per_response`: the size of the retry budget, and how much of it each response restores.
    """

    part_bytes: int = 8 * 1024 * 1024
    in_flight_max: int = 16
    waiting_max: int = 256
    attempts_max: int = 4
    attempt_s: float = 60.0
    backoff_s: float = 0.1
    backoff_max_s: float = 5.0
    retry_budget: int = 50
    retries_per_response: float = 0.1


class RetryBudget:
    """A token bucket: a retry takes a token, a response restores a fraction of one."""

    def __init__(self, limits: OriginLimits) -> None:
        self._limits = limits
        self.left = float(limits.retry_budget)

    def take(self) -> bool:
        """Take a token for one more retry; False if there is none."""
        if self.left < 1:
            return False
        self.left -= 1
        return True

    def refill(self) -> None:
        self.left = min(self.left + self._limits.retries_per_response, float(self._limits.retry_budget))


def backoff_s(limits: OriginLimits, attempt: int, jitter: float) -> float:
    """The wait after this many attempts, in seconds: exponential with full jitter. `jitter` is in [0, 1).

    Source: "Exponential Backoff And Jitter", AWS Architecture Blog, 2015.
    """
    return jitter * min(limits.backoff_max_s, limits.backoff_s * 2.0 ** min(attempt, 32))


class InDoubt(OriginOutcomeUnknown):
    """An attempt of a write got no response, and a later one was refused, perhaps because the first had succeeded."""


class _NotSent(Exception):
    """The request was not sent, for this reason."""

    def __init__(self, error: OriginError) -> None:
        super().__init__(str(error))
        self.error = error


class RetriedRequests:
    """Sends the requests of one `RemoteBucket`, a limited number at a time."""

    def __init__(self, link: OriginLink, limits: OriginLimits, clock: Clock, random: Random) -> None:
        self._link = link
        self._limits = limits
        self._clock = clock
        self._random = random
        self._budget = RetryBudget(limits)
        self._limit = asyncio.Semaphore(limits.in_flight_max)

    async def ask(self, operation: str, request: Callable[[], Awaitable[T]], guard: Guard | None = None) -> T:
        """Send a request, with retries, and return its result; `operation` is a method of `BucketBackend`.

        Raises the last attempt's error. But if any attempt of a write got no response, raises OriginUnavailable, or
        InDoubt if the bucket has answered since.
        """
        in_doubt: OriginUnavailable | None = None
        attempt = 0
        while True:
            attempt += 1
            try:
                response = await self._in_turn(operation, request, guard)
            except _NotSent as why:
                raise (in_doubt or why.error) from None
            except (OriginUnavailable, OriginThrottled, OriginCorrupted) as error:
                if operation in WRITES and isinstance(error, OriginUnavailable):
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
            self._link.retries += 1
            await self._clock.sleep(wait_s)

    def _wait_s(self, attempt: int, error: OriginError) -> float | None:
        """Seconds until the next attempt; None if there should be none."""
        if attempt >= self._limits.attempts_max:
            return None
        wait_s = backoff_s(self._limits, attempt, self._random.uniform())
        if isinstance(error, OriginThrottled) and error.after_s is not None:
            if error.after_s > self._limits.backoff_max_s:
                return None
            wait_s = max(wait_s, error.after_s)
        return wait_s if self._budget.take() else None

    async def _in_turn(self, operation: str, request: Callable[[], Awaitable[T]], guard: Guard | None) -> T:
        if guard is not None:  # before the limit, within which it sends requests of its own
            try:
                await guard(not operation.startswith(READ_STARTS))
            except OriginError as error:
                raise _NotSent(error) from None
        await self._take_slot()
        try:
            return await self._once(operation, request)
        finally:
            self._limit.release()

    async def _take_slot(self) -> None:
        link = self._link
        if self._limit.locked() and link.breaker.is_open:
            raise _NotSent(OriginUnavailable(f"the origin has answered none of {link.in_flight} requests"))
        if self._limit.locked() and link.waiting >= self._limits.waiting_max:
            raise _NotSent(
                OriginThrottled(f"{link.waiting} requests are already queued for the origin; try again later")
            )
        link.waiting += 1
        try:
            await self._limit.acquire()
        finally:
            link.waiting -= 1

    async def _once(self, operation: str, request: Callable[[], Awaitable[T]]) -> T:
        try:
            async with asyncio.timeout(self._limits.attempt_s):
                response = await request()
        except TimeoutError:
            self._link.breaker.unanswered(self._clock.monotonic_s() - self._limits.attempt_s)
            kind = OriginOutcomeUnknown if operation in WRITES else OriginUnavailable
            self._link.note_error(error := kind(f"no answer to {operation} within {self._limits.attempt_s:g} s"))
            raise error from None
        except NegativeResponse as negative:
            if not isinstance(negative, OriginThrottled):
                self._budget.refill()
            raise
        self._budget.refill()
        return response


class GuardedRequests:
    """The same requests, with the same limits, behind a guard."""

    def __init__(self, requests: RetriedRequests, guard: Guard) -> None:
        self._requests = requests
        self._guard = guard

    async def ask(self, operation: str, request: Callable[[], Awaitable[T]]) -> T:
        """See `RetriedRequests`."""
        return await self._requests.ask(operation, request, self._guard)
