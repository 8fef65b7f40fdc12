"""A node learns from its peers that its wall clock is wrong, which would make it refuse signed requests."""

from collections.abc import Mapping

import pytest

from impl.base import metrics
from impl.base.environment import RealClock
from impl.cluster.clocks import Clocks
from impl.tests.moved import assert_moved

DAY_S = 86_400.0


class ByHand(RealClock):
    def now_ms(self) -> int:
        return 10**12


@pytest.mark.parametrize(
    ("others_ahead_s", "behind_s"),
    [
        ({}, 0.0),
        ({"n2": DAY_S}, 0.0),
        ({"n2": DAY_S, "n3": 0.0}, 0.0),
        ({"n2": DAY_S, "n3": DAY_S}, DAY_S),
        ({"n2": -DAY_S, "n3": -DAY_S}, -DAY_S),
        ({"n2": DAY_S, "n3": DAY_S, "n4": 0.0, "n5": 0.0}, 0.0),
    ],
)
def test_a_clock_is_wrong_if_most_others_agree_on_another_time(
    others_ahead_s: Mapping[str, float], behind_s: float
) -> None:
    clocks = Clocks(ByHand(), ("n2", "n3", "n4", "n5"))
    for node, ahead_s in others_ahead_s.items():
        clocks.received(node, 10**12 + int(1000 * ahead_s))
    assert clocks.behind_s == behind_s
    assert (clocks.error() is not None) == (behind_s != 0)
    if behind_s:
        assert_moved(clocks, metrics.CLOCK_BEHIND)
