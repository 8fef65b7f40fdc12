"""Delta debugging: the result fails, keeps its order, and no longer fails if any item is removed."""

from collections.abc import Sequence

from hypothesis import given
from hypothesis import strategies as st

from tracegen.core.ddmin import ddmin

NUMBERS = st.integers(0, 40)
CULPRITS = st.lists(st.frozensets(NUMBERS, max_size=4), min_size=1, max_size=3)
"""The test fails if it gets all items of any of these sets."""


def without(items: Sequence[int], at: int) -> tuple[int, ...]:
    return (*items[:at], *items[at + 1 :])


@given(st.permutations(range(41)), CULPRITS)
def test_the_result_fails_and_no_single_item_can_be_removed(items: list[int], culprits: list[frozenset[int]]) -> None:
    def fails(part: Sequence[int]) -> bool:
        return any(culprit <= set(part) for culprit in culprits)

    left = ddmin(items, fails)
    assert fails(left)
    assert not any(fails(without(left, at)) for at in range(len(left)))
    assert list(left) == [item for item in items if item in left]


@given(st.lists(NUMBERS, min_size=1, max_size=60), st.integers())
def test_the_result_is_minimal_even_for_a_non_monotonic_predicate(items: list[int], salt: int) -> None:
    """The test need not be monotonic, only deterministic."""

    def fails(part: Sequence[int]) -> bool:
        return tuple(part) == tuple(items) or hash((salt, tuple(part))) % 3 == 0

    left = ddmin(items, fails)
    assert fails(left)
    assert not any(fails(without(left, at)) for at in range(len(left)))


def test_a_few_culprits_among_many_cost_few_tests() -> None:
    asked = 0

    def fails(part: Sequence[int]) -> bool:
        nonlocal asked
        asked += 1
        return {137, 1800} <= set(part)

    assert ddmin(range(2000), fails) == (137, 1800)
    assert asked < 200


def test_the_best_result_so_far_is_kept_when_time_runs_out() -> None:
    asked = 0

    def fails(part: Sequence[int]) -> bool:
        nonlocal asked
        asked += 1
        return asked <= 4 and {3, 4} <= set(part)

    left = ddmin(range(64), fails)
    assert {3, 4} <= set(left)
    assert 2 < len(left) < 64
