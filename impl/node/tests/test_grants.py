"""Before a change, a replica recalls every lease that a holder may still rely on.

A trace cannot show this, as the event Recall has only the replica's own word for the age of its grants.
"""

import asyncio

from hypothesis import example, given
from hypothesis import strategies as st

from impl.base.environment import RealClock
from impl.config.limits import ADVANCED_DEFAULTS
from impl.node.replica.grants import Grants
from impl.protocol.messages import LEASE_S
from impl.tracing.tracer import NoTrace

NODES = ("n1", "n2", "n3")
Step = tuple[float, str, str | None]
"""A step as (pause in seconds, path, node that gets a lease on it). If the node is None, the path is changed."""


class Replica(RealClock):
    """A replica's `Grants` with a simulated clock, and a model of when each holder's lease on each path expires."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.held_until_s: dict[tuple[str, str], float] = {}
        self.grants = Grants(NODES, self.release, NoTrace(), self, ADVANCED_DEFAULTS)

    def monotonic_s(self) -> float:
        return self.now_s

    async def release(self, holder: str, path: str, within_s: float) -> None:
        self.held_until_s.pop((holder, path), None)

    async def take(self, steps: list[Step]) -> None:
        for pause_s, path, holder in steps:
            self.now_s += pause_s
            if holder is None:
                async with self.grants.recalled(path):
                    assert all(self.held_until_s.get((node, path), 0) <= self.now_s for node in NODES)
            elif self.grants.grant(path, holder):
                self.held_until_s[holder, path] = self.now_s + LEASE_S


@given(st.lists(st.tuples(st.sampled_from((0, 0.3, 0.6, 1.2)), st.sampled_from("ab"), st.sampled_from((*NODES, None)))))
@example([(0, "a", "n1"), (0.6, "a", "n1"), (0.6, "a", None)]).via("a renewal")
@example([(0, "a", "n1"), (0.6, "a", "n2"), (0.6, "b", "n3"), (0, "a", None)]).via("one of two grants has run out")
def test_nothing_changes_while_a_lease_is_held(steps: list[Step]) -> None:
    asyncio.run(Replica().take(steps))
