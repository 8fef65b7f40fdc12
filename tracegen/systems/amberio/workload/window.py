"""Limits how often a write id may be sent again, so that the history stays exact. Pure.

A node recognises a write id while it is among the last `RECENT_WRITES` writes applied to its path. After that, a second
delivery is a second write, which the history could only report as a broken promise. A request whose client has given up
may be carried out much later, for example if its node was paused. So if a write was sent twice and one attempt was
never answered, its path accepts only a limited number of further writes. Then it is full, and clients only read it.
"""

from collections import Counter
from typing import Final

RECENT_WRITES: Final = 16  # the length of a head's list of recent writes


class Window:
    """Counts the writes of each path. All clients of a run share it."""

    def __init__(self) -> None:
        self._started: Counter[str] = Counter()
        self._unfinalized: Counter[str] = Counter()
        self._bounds: dict[str, list[int]] = {}

    def is_full(self, path: str) -> bool:
        bounds = self._bounds.get(path)
        if not bounds:
            return False
        return self._started[path] >= min(bounds)

    def begin(self, path: str) -> int:
        """Count a write before it is first sent. Returns the bound up to which its write id is certainly recognised."""
        bound = self._started[path] + RECENT_WRITES - self._unfinalized[path]
        self._started[path] += 1
        self._unfinalized[path] += 1
        return bound

    def settle(self, path: str) -> None:
        """A write has a definite answer, so it cannot take effect later."""
        self._unfinalized[path] -= 1

    def may_send_again(self, path: str, bound: int) -> bool:
        return self._started[path] < bound

    def hold(self, path: str, bound: int) -> None:
        """A write with this bound is sent again: keep the path within the bound."""
        self._bounds.setdefault(path, []).append(bound)

    def release(self, path: str, bound: int) -> None:
        """All attempts were answered, so none can take effect later."""
        self._bounds[path].remove(bound)
