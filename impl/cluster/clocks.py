"""Compares this node's wall clock with the clocks of its peers.

No events are ordered by wall clocks, but signatures and object locks expire by them. A node with a wrong clock refuses
every signed request, and would otherwise look healthy. Each ping carries the time at which it was sent. A delayed ping
only makes a retention period end later.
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
"""The time for which the clock reading in a peer's ping counts towards the quorum time."""
LOG_ABOVE_S: Final = 60.0
LOG_EVERY_S: Final = 60.0
ERROR_ABOVE_S: Final = 15 * 60.0
"""The clock error above which correctly signed requests are refused (`SKEW_S` in impl/access/auth/verifier.py)."""

log = structlog.get_logger(__name__)


class Clocks(Collector):
    """The offsets between this node's wall clock and those of the nodes in `others`, as measured from their pings."""

    def __init__(self, clock: Clock, others: Collection[str]) -> None:
        self._clock = clock
        self._others = frozenset(others)
        self._ahead_s: dict[str, float] = {}
        self._readings: dict[str, tuple[int, float]] = {}
        self._logged_s: float | None = None

    def follow(self, others: Collection[str]) -> None:
        """Replace the set of peers whose clocks count, and discard the readings of all others."""
        self._others = frozenset(others)
        for gone in self._readings.keys() - self._others:
            del self._readings[gone], self._ahead_s[gone]

    def received(self, node: str, time_ms: int) -> None:
        """Record the wall-clock time in a peer's ping, and log a warning if this node's clock is far off."""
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
        """The seconds by which this node's clock is behind the cluster's median, or a negative number if ahead.

        The value is 0 if no majority differs from this clock.
        """
        ahead = (0.0, *self._ahead_s.values())
        return min(median_low(ahead), median_high(ahead), key=abs)

    def quorum_time(self) -> QuorumTime:
        """Return bounds on the current time according to the clocks of a majority of nodes.

        The peers' readings are advanced by the monotonic clock, so a jump of this node's wall clock does not affect
        them.
        """
        now_s = self._clock.monotonic_s()
        others_ms = [
            time_ms + int((now_s - read_s) * 1000)
            for time_ms, read_s in self._readings.values()
            if now_s - read_s <= READING_LIFETIME_S
        ]
        return quorum_time(self._clock.now_ms(), others_ms, len(self._others) + 1)

    def error(self) -> str | None:
        """Return a message if this node's clock is so wrong that signed requests are refused, and otherwise None."""
        behind_s = self.behind_s
        if abs(behind_s) <= ERROR_ABOVE_S:
            return None
        how = "behind" if behind_s > 0 else "ahead of"
        return f"its clock is {abs(behind_s):.0f} s {how} those of most nodes, so it refuses signed requests; set it"

    def collect(self) -> Iterator[Metric]:
        """Yield the metric of this node's clock offset."""
        yield metrics.CLOCK_BEHIND.of(self.behind_s)
