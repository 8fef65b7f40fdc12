"""Merging old changes never lowers the generation of a key, and leaves the rest of a long list alone."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from impl.origin.cache.index.generations import Generations
from impl.protocol.cache import Note
from impl.protocol.key_ranges import END, KeyRange, is_covered, is_within, only, union

BORDERS = st.lists(st.text("abc", max_size=2), min_size=2, max_size=2, unique=True)
RANGES = BORDERS.map(lambda two: KeyRange(*sorted(two)))


def note_at(generation: int) -> Note:
    return Note(1, "process", generation, 0, 0)


@given(st.lists(st.tuples(st.sampled_from("xy"), RANGES), max_size=40), st.integers(1, 12))
def test_every_change_overtakes_every_earlier_note(changes: list[tuple[str, KeyRange]], ranges_max: int) -> None:
    generations = Generations(ranges_max)
    for origin_id, keys in changes:
        generations.advance(origin_id, "fact", [keys])
    for before, (origin_id, keys) in enumerate(changes):
        assert is_covered(keys, union(generations.since(note_at(before), origin_id, "fact")))
    assert not generations.since(note_at(len(changes)), "x", "fact")


def test_the_keys_ahead_of_a_long_list_stay_unchanged_in_bounded_memory() -> None:
    """Each page is followed by reads of its objects, as in warming. An earlier pass has covered the same keys."""
    generations, names = Generations(100), [f"a/{number:04}" for number in range(2001)]
    for _ in range(2):
        first = note_at(generations.latest)
        for at in range(0, 2000, 20):
            ahead = KeyRange(names[at], END)
            assert not any(ahead.overlaps(keys) for keys in generations.since(first, "x", "fact"))
            generations.advance("x", "fact", [KeyRange(names[at], names[at + 20])])
            generations.advance("x", "fact", map(only, names[at : at + 20]))
    assert len(generations.since(note_at(0), "x", "fact")) <= 100


@given(st.integers(1, 12), st.integers(0, 20))
def test_the_first_steps_of_a_page_change_none_of_its_later_keys(ranges_max: int, earlier: int) -> None:
    generations = Generations(ranges_max)
    generations.advance("origin", "fact", [KeyRange("a", "z")] * earlier)
    note = note_at(generations.latest)
    for start, stop in pairwise("abcdefghijklm"):
        generations.advance("origin", "fact", [KeyRange(start, stop)])
        assert not is_within(stop, union(generations.since(note, "origin", "fact")))
