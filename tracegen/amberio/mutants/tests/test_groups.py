"""Mutants that share their runs are caught only by a run of their own, and at less cost."""

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from tracegen.amberio.mutants.catalogue import SourceRange
from tracegen.amberio.mutants.groups import Group, culprits, grouped

MUTANTS = tuple(f"m{number}" for number in range(32))
places = st.builds(
    lambda file, start, size: SourceRange(file, start, start + size),
    st.sampled_from("ab"),
    st.integers(0, 9),
    st.integers(1, 4),
)


@given(st.dictionaries(st.sampled_from(MUTANTS), st.lists(places, min_size=1, max_size=2)), st.integers(1, 5))
def test_each_mutant_is_in_one_group_and_no_changes_in_a_group_overlap(
    of: dict[str, list[SourceRange]], size: int
) -> None:
    def characters(mutant: str) -> set[tuple[str, int]]:
        return {(place.file, at) for place in of[mutant] for at in range(place.start, place.end)}

    groups = grouped(of, size)
    assert sorted(mutant for group in groups for mutant in group) == sorted(of)
    for group in groups:
        assert len(group) <= size
        assert not any(characters(one) & characters(other) for one, other in combinations(group, 2))


@given(st.sets(st.sampled_from(MUTANTS)))
def test_the_mutants_that_fail_a_run_are_found_with_a_few_runs_each(guilty: set[str]) -> None:
    runs: list[Group] = []

    def fails(group: Group) -> Group | None:
        runs.append(group)
        return group if guilty.intersection(group) else None

    assert dict(culprits(MUTANTS, fails)) == {mutant: (mutant,) for mutant in guilty}
    assert len(runs) <= 1 + 2 * 5 * len(guilty)


def test_two_mutants_that_fail_a_run_only_together_are_not_caught() -> None:
    assert list(culprits(MUTANTS, lambda group: {"m0", "m1"} <= set(group) or None)) == []
