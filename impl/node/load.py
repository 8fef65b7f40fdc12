"""How busy a node is with requests, so that background work can yield to them."""

from typing import Final

from impl.environment import Clock

WINDOW_S: Final = 0.25
"""The shortest time over which the load is averaged."""


class Load:
    """A context for each request, which measures the time during which at least one is in progress."""

    def __init__(self, clock: Clock) -> None:
        self._now_s = clock.monotonic_s
        self._requests = 0
        self._busy_s = 0.0
        self._busy_since_s = self._window_began_s = self._now_s()
        self._share = 0.0

    def __enter__(self) -> None:
        if not self._requests:
            self._busy_since_s = self._now_s()
        self._requests += 1

    def __exit__(self, *_: object) -> None:
        self._requests -= 1
        if not self._requests:
            self._busy_s += self._now_s() - self._busy_since_s

    def share(self) -> float:
        """The busy share of the time, from 0 to 1, since this was last worked out."""
        now_s = self._now_s()
        if now_s - self._window_began_s >= WINDOW_S:
            busy_s = self._busy_s + (now_s - self._busy_since_s if self._requests else 0.0)
            self._share = min(1.0, busy_s / (now_s - self._window_began_s))
            self._busy_s, self._busy_since_s, self._window_began_s = 0.0, now_s, now_s
        return self._share
