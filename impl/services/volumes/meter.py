"""Counts and limits the requests to one volume at one node."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from typing import Final

from impl import metrics
from impl.environment import Clock
from impl.services.volumes.catalog import Qos

RECHECK_S: Final = 0.25
"""How soon a request that waits notices a change of the limits."""
EPSILON_S: Final = 1e-6


class Meter:
    """Statistics by operation, and two token buckets: one of requests, and one of bytes."""

    def __init__(self, clock: Clock) -> None:
        self.times = defaultdict[str, metrics.Distribution](metrics.VOLUME_REQUEST_SECONDS.series)
        self.size_bytes = Counter[str]()
        self.errors = Counter[str]()
        self.throttled_s = 0.0
        self._clock = clock
        self._queue = asyncio.Lock()
        self._taken = [0.0, 0.0]
        self._refilled_s = clock.monotonic_s()

    async def throttle(self, size_bytes: int, limits: Callable[[], Awaitable[Qos]]) -> None:
        """Wait until the limits allow a request, in order of arrival. One that is larger than a burst waits longer."""
        async with self._queue:
            self._refill(qos := await limits())
            self._taken = [self._taken[0] + 1, self._taken[1] + size_bytes]
            while (wait_s := min(self._refill(qos), RECHECK_S)) > EPSILON_S:
                await self._clock.sleep(wait_s)
                self.throttled_s += wait_s
                qos = await limits()

    def _refill(self, qos: Qos) -> float:
        """Give back the tokens of the time that has passed. Returns how long it takes until no bucket is overdrawn."""
        now_s = self._clock.monotonic_s()
        passed_s, self._refilled_s = now_s - self._refilled_s, now_s
        wait_s = 0.0
        for index, rate in enumerate((qos.iops, qos.bytes_per_s)):
            self._taken[index] = max(self._taken[index] - rate * passed_s, 0.0) if rate else 0.0
            if rate:
                wait_s = max(wait_s, self._taken[index] / rate - qos.burst_s)
        return wait_s
