"""The check of registers that report only values, against every possible order."""

import itertools
import math

from hypothesis import given, settings
from hypothesis import strategies as st

from checker.history.register import Access, contradiction


@st.composite
def histories(draw: st.DrawFn) -> list[Access]:
    """Draw up to three writes of distinct values, some perhaps unanswered, and reads of arbitrary values."""
    writes = draw(st.integers(1, 3))
    found = []
    for number in range(1, writes + draw(st.integers(0, 4)) + 1):
        begun = draw(st.integers(0, 12))
        ended: float = begun + draw(st.integers(1, 8))
        if number <= writes:
            found.append(Access(True, number, begun, math.inf if draw(st.integers(0, 3)) == 0 else ended, number))
        else:
            found.append(Access(False, draw(st.sampled_from([None, *range(1, writes + 1)])), begun, ended, number))
    return found


def is_explained(history: list[Access]) -> bool:
    """Try every order, and every choice of unanswered writes that never took effect."""
    unknown = [each for each in history if each.ended == math.inf]
    for count in range(len(unknown) + 1):
        for never in itertools.combinations(unknown, count):
            rest = [each for each in history if each not in never]
            if any(_explains(order) for order in itertools.permutations(rest)):
                return True
    return False


def _explains(order: tuple[Access, ...]) -> bool:
    value: object = None
    latest = -math.inf
    for access in order:
        if access.ended < latest:
            return False
        latest = max(latest, access.begun)
        if access.is_write:
            value = access.value
        elif access.value != value:
            return False
    return True


@settings(max_examples=1500, deadline=None)
@given(histories())
def test_a_register_is_refused_exactly_if_no_order_explains_it(history: list[Access]) -> None:
    found = contradiction(history)
    assert (found == ()) == is_explained(history)
    assert len(found) <= 4 and set(found) <= {*history, Access(True, None, -math.inf, -math.inf)}
