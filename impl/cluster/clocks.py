"""Compares this node's wall clock with those of the others. Nothing is ordered by it, but signatures and locks expire.

A node whose clock is wrong refuses every signed request, and would otherwise look healthy. Pings carry the time at
which they were sent; one that is delayed only makes a retention end later.
"""

from collections.abc import Collection, Iterator
from statistics import median_high, median_low
from typing import Final

import structlog
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics
from impl.base.environment import Clock
from impl.protocol.retention import QuorumTime, quorum_time

READING_LIFETIME_S: Final = 10.0
"""For how long the time in a ping counts towards the quorum's."""
LOG_ABOVE_S: Final = 60.0
LOG_EVERY_S: Final = 60.0
ERROR_ABOVE_S: Final = 15 * 60.0
"""Beyond this, no request signed with the right time is accepted (`SKEW_S` of impl/access/auth/verifier.py)."""

log = structlog.get_logger(__name__)


class Clocks(Collector):
    """How far the clocks of the `others` are ahead of this node's."""

    def __init__(self, clock: Clock, others: Collection[str]) -> None:
        self._clock = clock
        self._others = frozenset(others)
        self._ahead_s: dict[str, float] = {}
        self._readings: dict[str, tuple[int, float]] = {}
        self._logged_s: float | None = None

    def follow(self, others: Collection[str]) -> None:
        """Count the clocks of these nodes from now on."""
        self._others = frozenset(others)
        for gone in self._readings.keys() - self._others:
            del self._readings[gone], self._ahead_s[gone]

    def received(self, node: str, time_ms: int) -> None:
        """Process the time at which another node sent a ping."""
        if node not in self._others:
            return
        self._ahead_s[node] = (time_ms - self._clock.now_ms()) / 1000
        behind_s, now_s = self.behind_s, self._clock.monotonic_s()
        self._readings[node] = (time_ms, now_s)
        is_due = self._logged_s is None or now_s >= self._logged_s + LOG_EVERY_S
        if abs(behind_s) > LOG_ABOVE_S and is_due:
            self._logged_s = now_s
            log.warning("the clock is wrong: set it, for example by NTP", behind_s=round(behind_s))

    @property
    def behind_s(self) -> float:
        """How far this clock is behind most of the cluster's, negative if ahead; 0 if no majority differs from it."""
        ahead = (0.0, *self._ahead_s.values())
        return min(median_low(ahead), median_high(ahead), key=abs)

    def quorum_time(self) -> QuorumTime:
        """The time by most nodes. Their readings age by the monotonic clock, so a jump of ours does not move them."""
        now_s = self._clock.monotonic_s()
        others_ms = [
            time_ms + int((now_s - read_s) * 1000)
            for time_ms, read_s in self._readings.values()
            if now_s - read_s <= READING_LIFETIME_S
        ]
        return quorum_time(self._clock.now_ms(), others_ms, len(self._others) + 1)

    def error(self) -> str | None:
        """Why this node accepts no signed request, if its clock is the reason."""
        behind_s = self.behind_s
        if abs(behind_s) <= ERROR_ABOVE_S:
            return None
        how = "behind" if behind_s > 0 else "ahead of"
        return f"its clock is {abs(behind_s):.0f} s {how} those of most nodes, so it refuses signed requests; set it"

    def collect(self) -> Iterator[Metric]:
        """The metric of this class, for Prometheus."""
        yield metrics.CLOCK_BEHIND.of(self.behind_s)
