"""When to retry a request to an archive, and when to send none at all: a retry budget and a circuit breaker. No I/O
here.

All requests to one archive share both. The budget prevents retries from multiplying the load on an archive that is in
trouble: n requests become at most n + `retry_budget` + n * `retries_per_response`. The breaker saves requests from
timing out one after the other: after several failures in a row it blocks all requests for a while, then lets one
through as a probe.
"""

from dataclasses import dataclass
from typing import Literal

CircuitState = Literal["closed", "open", "half-open"]


@dataclass(frozen=True)
class ArchiveLimits:
    """Limits for one archive.

    - `part_bytes`: larger bodies are uploaded in parts of this size, at least 5 MiB with S3. Bodies are read in such
      pieces.
    - `in_flight_max`, `waiting_max`: the most concurrent requests, and the most that may queue for a slot.
    - `attempts_max`, `attempt_s`: the most attempts per request, and the time limit of each.
    - `backoff_s`, `backoff_max_s`: the approximate wait before the first retry, and the longest wait before any.
    - `retry_budget`, `retries_per_response`: the size of the retry budget, and how much of it each response restores.
    - `failures_max`: consecutive failures that open the circuit; `pause_s`, `pause_max_s`: for how long, at first and
      after many failed probes.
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
    failures_max: int = 8
    pause_s: float = 1.0
    pause_max_s: float = 30.0


class RetryBudget:
    """A token bucket: a retry takes a token, a response restores a fraction of one."""

    def __init__(self, limits: ArchiveLimits) -> None:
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


class Breaker:
    """Closed: all requests are sent. Open: none. Half-open: one, whose outcome decides. Times are monotonic seconds.

    A permit is valid for the state in which it was issued: results that arrive after the circuit has changed are
    ignored.
    """

    def __init__(self, limits: ArchiveLimits) -> None:
        self._limits = limits
        self._permit = 0
        self._failures = 0
        self._pause_s = limits.pause_s
        self._until_s = 0.0
        self.state: CircuitState = "closed"
        self.opened = 0

    def admit(self, now_s: float) -> int | None:
        """A permit to send one request, to be passed to `report`; None if the request must not be sent."""
        if self.state == "closed":
            return self._permit
        if self.state == "half-open" or now_s < self._until_s:
            return None
        return self._change("half-open")

    def report(self, permit: int, now_s: float, *, is_alive: bool | None) -> None:
        """Report a permitted request's result: the archive answered (even with an error), did not, or None: unknown."""
        if permit != self._permit:
            return
        if is_alive:
            self._failures = 0
            self._pause_s = self._limits.pause_s
            if self.state == "half-open":
                self._change("closed")
        elif self.state == "half-open":
            # if the result is unknown, the next request is a probe again, immediately
            self._open(now_s, self._pause_s if is_alive is False else 0.0)
        elif is_alive is False:
            self._failures += 1
            if self._failures >= self._limits.failures_max:
                self._open(now_s, self._pause_s)

    def wait_s(self, now_s: float) -> float:
        """Seconds until a request may be sent; 0 if now."""
        return 0.0 if self.state == "closed" else max(0.0, self._until_s - now_s)

    def _open(self, now_s: float, pause_s: float) -> None:
        if pause_s:
            self.opened += 1
            self._pause_s = min(2 * self._pause_s, self._limits.pause_max_s)
        self._failures = 0
        self._until_s = now_s + pause_s
        self._change("open")

    def _change(self, state: CircuitState) -> int:
        self.state = state
        self._permit += 1
        return self._permit


def backoff_s(limits: ArchiveLimits, attempt: int, jitter: float) -> float:
    """The wait after this many attempts, in seconds: exponential with full jitter. `jitter` is in [0, 1).

    Source: "Exponential Backoff And Jitter", AWS Architecture Blog, 2015.
    """
    return jitter * min(limits.backoff_max_s, limits.backoff_s * 2.0 ** min(attempt, 32))
