"""Draws the trace events at which faults begin, in the simulator and on real nodes. Pure."""

import random
from collections.abc import Callable, Collection
from typing import Final

import msgspec

ANY_EVENT_PERIOD_S: Final = 5.0
"""The period in which each kind of event is drawn about once, for a fault that waits for any kind.

A busy node logs about ten kinds of events, so such a fault waits about half a second.
"""
PROBABILITY_MAX: Final = 0.5
"""The limit on an event's probability. Without it, only the first of a series of rare events would ever be drawn."""
RARE_S: Final = 1.0
"""The mean interval from which a kind of event counts as rare."""


class LoggedEvent(msgspec.Struct):
    """A line of a trace. `interval_s` is the time since the same node last logged an event of this kind."""

    kind: str = msgspec.field(name="event")
    node: str = ""
    path: str | None = None
    interval_s: float = 0.0

    def is_drawn(self, rng: random.Random, period_s: float) -> bool:
        """Return whether this event is randomly selected as a trigger.

        Each kind of event of each node is selected about once in `period_s`, provided that it occurs that often.
        """
        return rng.random() < min(PROBABILITY_MAX, self.interval_s / period_s)


class WatchedEvent(LoggedEvent, kw_only=True):
    """An event of a real node.

    Attributes:
        logged_us: The earliest time at which the node may have logged the event, on the run's clock.
        mean_interval_s: The mean time between events of this kind and branch so far, on all nodes together.
        waited_s: The time for which a fault had been waiting when the event came.
    """

    logged_us: int
    mean_interval_s: float
    waited_s: float = 0.0


def planned_trigger(nodes: Collection[str], kind: str, seed: str) -> Callable[[LoggedEvent], bool]:
    """Return a predicate that selects these nodes' events of one kind, or draws among all kinds if `kind` is ""."""
    rng = random.Random(seed)
    return lambda event: (
        event.node in nodes and (event.kind == kind if kind else event.is_drawn(rng, ANY_EVENT_PERIOD_S))
    )


def rare_trigger(
    nodes: Collection[str], kinds: Collection[str], rarest_s: float, seed: str
) -> Callable[[WatchedEvent], bool]:
    """Return a predicate that draws among these nodes' events of these kinds, and strongly favours rare ones.

    An event's probability falls with the square of its rate. A kind that is logged 100 times a second is thus drawn
    once in 100 seconds, and seldom pre-empts an election.

    Args:
        rarest_s: The mean interval of the rarest of the kinds. That kind counts as rare, however common it is.
    """
    rng, rare_s, limit = random.Random(seed), min(RARE_S, rarest_s), PROBABILITY_MAX if len(kinds) > 1 else 1.0

    def is_drawn(event: WatchedEvent) -> bool:
        is_wanted = event.node in nodes and event.kind in kinds
        return is_wanted and rng.random() < min(limit, (event.mean_interval_s / rare_s) ** 2)

    return is_drawn
