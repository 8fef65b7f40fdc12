"""Decides whether the steps of a key are linearizable, and finds a minimal set of them that is not.

It is the search of Wing and Gong (1993) with Lowe's cache (2017). Unlike a register's, these steps may find "anything
but x", may write ABSENT many times, and may be optional within a closed interval. Four rules keep the search close to
a sort: a read is taken as soon as it fits; a body is not replaced while a step still has to find it; of steps that
are alike, the one that ends first goes first; and an unanswered write is taken only if that enables another step.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from checker.systems.s3.keys import ABSENT, KeyStep

STATES_MAX: Final = 50_000
SHRINKING_STATES_MAX: Final = 2_000
_UNSEEN: Final = "a body that no step mentions"

_State = tuple[int, str]
"""A state of the search: a bit mask of the remaining steps, and the key's value."""


def has_order(steps: Sequence[KeyStep], states_max: int = STATES_MAX) -> bool | None:
    """Return whether the steps of a key are linearizable, or None if the search exceeds `states_max` states.

    They are linearizable if some order agrees with real time and with the value that each step found.
    """
    search = _Search(steps)
    stack: list[_State] = [((1 << len(steps)) - 1, ABSENT)]
    visited = set(stack)
    while stack:
        left, value = stack.pop()
        if not left & search.required:
            return True
        if len(visited) > states_max:
            return None
        new = [state for state in search.successors(left, value) if state not in visited]
        visited.update(new)
        stack += reversed(new)
    return False


def contradiction(steps: Sequence[KeyStep]) -> list[KeyStep]:
    """Reduce steps that are not linearizable to a small subset that proves it.

    The subset has no valid order, whether or not the omitted writes took effect.
    """
    relaxed = [step._replace(found=None, is_optional=True) for step in steps]
    kept = set(range(len(steps)))
    size = len(steps)
    while size > 1:
        size = (size + 1) // 2
        candidates = sorted(kept, key=lambda at: -steps[at].call.invoke_us)
        for start in range(0, len(candidates), size):
            fewer = kept.difference(candidates[start : start + size])
            others = [step for at, step in enumerate(relaxed) if at not in fewer and step.leaves is not None]
            if has_order([*(steps[at] for at in fewer), *others], SHRINKING_STATES_MAX) is False:
                kept = fewer
    return [steps[at] for at in sorted(kept)]


def _fits(step: KeyStep, value: str) -> bool:
    return step.found is None or step.found.admits(value)


class _Search:
    def __init__(self, steps: Sequence[KeyStep]) -> None:
        mentioned = {None, ABSENT, *(step.found.value for step in steps if step.found)}
        self._steps = [
            step if step.leaves in mentioned else step._replace(leaves=_UNSEEN)
            for step in sorted(steps, key=lambda step: step.call.invoke_us)
        ]
        self.required = sum(1 << at for at, step in enumerate(self._steps) if not step.is_optional)
        self._finders: dict[str, int] = defaultdict(int)
        for at, step in enumerate(self._steps):
            if step.found and step.found.is_equal and step.found.value != ABSENT and not step.is_optional:
                self._finders[step.found.value] |= 1 << at

    def successors(self, left: int, value: str) -> Iterator[_State]:
        ready = self._ready(left)
        if reads := sum(bit for bit, step in ready if step.leaves is None and _fits(step, value)):
            yield left ^ reads, value
            return
        blocked = [step for _, step in ready if not _fits(step, value)]
        tried = set()
        for bit, step in ready:
            kind = step.found, step.leaves, step.is_optional
            if step.leaves is None or kind in tried or not _fits(step, value) or self._finders[value] & (left ^ bit):
                continue
            tried.add(kind)
            if step.latest_us < math.inf or any(_fits(other, step.leaves) for other in blocked):
                yield left ^ bit, step.leaves
        bit, first = ready[0]
        if first.is_optional:
            yield left ^ bit, value

    def _ready(self, left: int) -> list[tuple[int, KeyStep]]:
        """Return (bit, step) for each remaining step that no other remaining step precedes, earliest end first."""
        ready, end_us = [], math.inf
        while left:
            bit = left & -left
            step = self._steps[bit.bit_length() - 1]
            if step.call.invoke_us > end_us:
                break
            ready.append((bit, step))
            end_us = min(end_us, step.latest_us)
            left ^= bit
        return sorted(ready, key=lambda each: each[1].latest_us)
