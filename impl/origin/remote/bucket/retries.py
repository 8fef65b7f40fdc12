"""Queues and retries the cluster's own requests to an exclusive origin.

A budget keeps retries from multiplying the load on an origin that is in trouble: n requests become at most
n + `retry_budget` + n * `retries_per_response`. Once an attempt of a write has got no response, the write is in doubt.
Whatever later attempts return, only a success is conclusive.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from copy import copy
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
    WithoutTracebacks,
)
from impl.origin.remote.bucket.interface import Guard
from impl.origin.remote.client.admission import watching_progress
from impl.origin.remote.client.link import OriginLink

WRITES: Final = frozenset({"put_object", "delete_object", "complete_upload"})
"""The requests with effects that others can see."""
READ_STARTS: Final = ("get_", "head_", "list_")
ON_ABANDONED: Final[ContextVar[Callable[[], None]]] = ContextVar("on_abandoned", default=lambda: None)
"""The function to call when an attempt of one of the WRITES ends without a response, and so may still take effect."""

T = TypeVar("T")


@dataclass(frozen=True)
class OriginLimits:
    """The part size, concurrency, timeouts and retries of a node's requests to one exclusive origin.

    Attributes:
        part_bytes: The size of the pieces in which larger bodies are uploaded and read. S3 needs at least 5 MiB.
        in_flight_max: The maximum number of concurrent requests.
        waiting_max: The maximum number of requests that wait for their turn.
        attempts_max: The maximum number of attempts of one request.
        attempt_s: The time for which an attempt may neither send nor receive a piece of a body.
        write_s: The deadline of an attempt of one of the WRITES, which may not take effect arbitrarily late.
        backoff_s: The average wait before the first retry.
        backoff_max_s: The longest wait before any retry.
        retry_budget: The capacity of the token bucket from which each retry takes a token.
        retries_per_response: The fraction of a token that each response restores.
    """

    part_bytes: int = 8 * 1024 * 1024
    in_flight_max: int = 96
    waiting_max: int = 256
    attempts_max: int = 4
    attempt_s: float = 60.0
    write_s: float = 450.0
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
        """Take a token for one more retry, and return whether there was one."""
        if self.left < 1:
            return False
        self.left -= 1
        return True

    def refill(self) -> None:
        self.left = min(self.left + self._limits.retries_per_response, float(self._limits.retry_budget))


def backoff_s(limits: OriginLimits, attempt: int, jitter: float) -> float:
    """Return the seconds to wait after `attempt` failed attempts, by exponential backoff with full jitter.

    `jitter` is a random number in [0, 1). Source: "Exponential Backoff And Jitter", AWS Architecture Blog, 2015.
    """
    return jitter * min(limits.backoff_max_s, limits.backoff_s * 2.0 ** min(attempt, 32))


class InDoubt(OriginOutcomeUnknown):
    """An attempt of a write got no response, and a later one was refused, perhaps because the first had succeeded."""


class _NotSent(Exception):
    """An attempt was stopped before it was sent. `error` is the reason."""

    def __init__(self, error: OriginError) -> None:
        super().__init__(str(error))
        self.error = error


class RetriedRequests:
    """The queue that limits the concurrency of one `RemoteBucket`'s requests, and retries those that fail."""

    def __init__(self, link: OriginLink, limits: OriginLimits, clock: Clock, random: Random) -> None:
        self._link = link
        self._limits = limits
        self._clock = clock
        self._random = random
        self._budget = RetryBudget(limits)
        self._limit = asyncio.Semaphore(limits.in_flight_max)

    async def ask(self, operation: str, request: Callable[[], Awaitable[T]], guard: Guard | None = None) -> T:
        """Send a request, retry it after transient errors, and return its result.

        An attempt that finds the circuit open, and leaves it open, is the last one.

        Args:
            operation: The name of the `BucketBackend` method, which shows whether the request is a write.
            request: Makes one attempt.
            guard: Is awaited before each attempt, and may prevent it.

        Raises:
            OriginUnavailable: An attempt of a write got no response, so the write may have happened. The error is the
                subclass InDoubt if the origin has rejected a later attempt.
            AmberioError: In all other cases, the error of the last attempt.
        """
        in_doubt: OriginUnavailable | None = None  # Only copies are kept and raised, or this frame would be in a cycle.
        attempt = 0
        while True:
            attempt += 1
            was_open = self._link.breaker.is_open
            try:
                response = await self._in_turn(operation, request, guard)
            except _NotSent as why:
                raise copy(in_doubt or why.error) from None
            except (OriginUnavailable, OriginThrottled, OriginCorrupted) as error:
                if operation in WRITES and isinstance(error, OriginUnavailable):
                    in_doubt = copy(error)
                wait_s = None if was_open and self._link.breaker.is_open else self._wait_s(attempt, error)
                if wait_s is None:
                    if in_doubt is None:
                        raise
                    raise copy(in_doubt) from error
            except AmberioError as error:
                if in_doubt is not None:
                    raise InDoubt(f"{operation} may have been done, and now: {error}") from error
                raise
            else:
                return response
            self._link.retries += 1
            await self._clock.sleep(wait_s)

    def _wait_s(self, attempt: int, error: OriginError) -> float | None:
        """Return the seconds until the next attempt and take a retry token, or return None to give up."""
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
            with WithoutTracebacks():
                return await self._once(operation, request)
        except (OriginOutcomeUnknown, asyncio.CancelledError):
            if operation in WRITES:
                ON_ABANDONED.get()()
            raise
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
        limits, loop = self._limits, asyncio.get_running_loop()
        latest_s = loop.time() + limits.write_s if operation in WRITES else math.inf

        def extend() -> None:
            with suppress(RuntimeError):  # The attempt has ended, and its response is still being read.
                deadline.reschedule(min(loop.time() + limits.attempt_s, latest_s))

        try:
            async with asyncio.timeout(limits.attempt_s) as deadline:
                with watching_progress(extend):
                    response = await request()
        except TimeoutError:
            kind = OriginOutcomeUnknown if operation in WRITES else OriginUnavailable
            if deadline.when() == latest_s:
                raise kind(f"{operation} has not ended within {limits.write_s:g} s; the link is too slow") from None
            self._link.breaker.unanswered(self._clock.monotonic_s() - limits.attempt_s)
            self._link.note_error(error := kind(f"no answer to {operation} within {limits.attempt_s:g} s"))
            raise error from None
        except NegativeResponse as negative:
            if not isinstance(negative, OriginThrottled):
                self._budget.refill()
            raise
        self._budget.refill()
        return response


class GuardedRequests:
    """A view of `RetriedRequests` that shares its limits, and awaits a guard before each attempt."""

    def __init__(self, requests: RetriedRequests, guard: Guard) -> None:
        self._requests = requests
        self._guard = guard

    async def ask(self, operation: str, request: Callable[[], Awaitable[T]]) -> T:
        """Send a request with retries, as `RetriedRequests.ask` does, provided that the guard allows each attempt."""
        return await self._requests.ask(operation, request, self._guard)
