"""Chooses the next operation: drawn from a scenario's weights, or the next in its list. Pure."""

import itertools
import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from tracegen.systems.amberio.operations import Listed
from tracegen.systems.amberio.scenario import LoadShape


@dataclass(frozen=True)
class Intention:
    """The operation that a client will perform next; `kind` is one of those in a scenario's mix.

    `listed` is its entry if operations are listed; it then determines everything.
    """

    kind: str
    path: str
    size_bytes: int
    is_hot: bool
    roams: bool
    think_s: float
    listed: Listed | None = None


class Source(Protocol):
    """The source of a client's operations; `next` returns None when there are no more."""

    def next(self) -> Intention | None: ...


class Mix:
    """Draws operations for one client. All clients of a run share the keys."""

    def __init__(self, workload: LoadShape, keys: Sequence[str], draw: random.Random) -> None:
        self._workload = workload
        self._draw = draw
        self._keys = keys
        self._kinds = tuple(workload.mix)
        self._kind_weights = tuple(itertools.accumulate(workload.mix.values()))
        self._size_weights = tuple(itertools.accumulate(size.weight for size in workload.sizes))

    def next(self) -> Intention:
        draw, workload = self._draw, self._workload
        is_hot = draw.random() < workload.hot_share
        at = draw.randrange(workload.hot_keys) if is_hot and workload.hot_keys else draw.randrange(workload.keys)
        (size,) = draw.choices(workload.sizes, cum_weights=self._size_weights)
        (kind,) = draw.choices(self._kinds, cum_weights=self._kind_weights)
        return Intention(
            kind=kind,
            path=self._keys[at],
            size_bytes=draw.randint(size.min_bytes, size.max_bytes),
            is_hot=at < workload.hot_keys,
            roams=draw.random() < workload.roam,
            think_s=draw.expovariate(1000 / workload.think_ms) if workload.think_ms else 0.0,
        )


class Script:
    """Returns the listed operations in order."""

    def __init__(self, operations: Sequence[Listed], prefix: str) -> None:
        self._left = iter(operations)
        self._prefix = prefix

    def next(self) -> Intention | None:
        listed = next(self._left, None)
        if listed is None:
            return None
        return Intention(
            kind=listed.kind,
            path=self._prefix + listed.key,
            size_bytes=listed.size_bytes,
            is_hot=False,
            roams=False,
            think_s=0.0,
            listed=listed,
        )
