"""Pages of an origin's list are complete and in byte order at every kind of simulated store, at a linear cost."""

import math
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.errors import OriginUnavailable
from impl.origin.remote.client import cursors
from impl.origin.remote.client.listing import read_listing
from integration.origin.lists.listed_store import Store

pytestmark = pytest.mark.gate

FLAWS = ("none", "lists_snapshots", "lists_a_tree")
TEXT = st.text("a-/b", max_size=5)


@pytest.mark.parametrize("flaw", FLAWS)
@settings(max_examples=300)
@given(
    keys=st.sets(TEXT.filter(bool), min_size=8, max_size=30),
    prefix=st.sampled_from(["", "a", "a/", "a/a"]),
    positions=st.lists(st.tuples(TEXT, st.integers(1, 5)), min_size=1, max_size=4),
    is_grouped=st.booleans(),
    is_tested=st.booleans(),
    waiting_max=st.sampled_from([5, 100]),
)
def test_a_list_from_any_position_has_all_later_names_in_order(
    flaw: str,
    keys: set[str],
    prefix: str,
    positions: list[tuple[str, int]],
    is_grouped: bool,
    is_tested: bool,
    waiting_max: int,
) -> None:
    store, below = Store(flaw, keys, is_tested=is_tested), [key for key in keys if key.startswith(prefix)]
    names = sorted({key[: key.find("/", len(prefix)) + 1] or key for key in below} if is_grouped else below)
    with patch.multiple(cursors, WAITING_MAX=waiting_max, NAMES_MAX=3):
        for after, limit in positions:  # These abandoned lists leave cursors.
            store.page(after, limit, prefix, is_grouped)
        for after, limit in positions:
            assert store.names(after, limit, prefix, is_grouped) == [name for name in names if name > after]
        assert store.names_through(len(positions), positions[0][1], prefix, is_grouped) == names
    assert not any("start-after" in query for query in store.queries)


@pytest.mark.parametrize("flaw", FLAWS)
@pytest.mark.parametrize("pages", [10, 40])
def test_a_whole_list_costs_as_many_requests_as_it_does_a_direct_client(flaw: str, pages: int) -> None:
    store = Store(flaw, keys := [f"a/{number:03}" for number in range(3 * pages)])
    with patch.object(cursors, "NAMES_MAX", 3):
        assert store.names("", 3) == keys and len(store.queries) == pages


@pytest.mark.parametrize("flaw", FLAWS[:2])
@pytest.mark.parametrize("nodes", [1, 3, 40])
def test_a_list_with_bookmarks_costs_the_same_through_any_number_of_nodes(flaw: str, nodes: int) -> None:
    store = Store(flaw, keys := [f"a/{number:03}" for number in range(120)])
    with patch.object(cursors, "NAMES_MAX", 3):
        assert store.names_through(nodes, 3) == keys and len(store.queries) == 40


def test_each_node_reads_a_prefix_that_must_be_sorted_only_once() -> None:
    store = Store("lists_a_tree", keys := [*(f"a-b/{number:03}" for number in range(59)), "a/1"])
    assert store.names_through(1, 2) == keys
    of_one_node = len(store.queries)
    store.queries.clear()
    assert store.names_through(3, 2) == keys and len(store.queries) == 3 * of_one_node


@pytest.mark.parametrize("flaw", FLAWS)
@pytest.mark.parametrize("length", [10, 1000])
def test_the_cost_of_a_list_does_not_depend_on_the_characters_of_its_position(flaw: str, length: int) -> None:
    store = Store(flaw, ["k"])
    assert store.names("-" * length, 10) == ["k"] and len(store.queries) == 1


@pytest.mark.parametrize("flaw", FLAWS)
@pytest.mark.parametrize("may_jump", [False, True])
def test_a_far_position_is_jumped_to_only_at_a_store_like_s3_and_proves_no_absence(flaw: str, may_jump: bool) -> None:
    store = Store(flaw, [f"a/{number:03}" for number in range(100)])
    page = store.page("a/090", 2, passed_max=4 if may_jump else math.inf)
    assert [*page.names] == ["a/091", "a/092"]
    assert ("start-after" in store.queries[-1]) == (page.bookmark is None) == (may_jump and flaw == "none")


@pytest.mark.parametrize("flaw", FLAWS)
@pytest.mark.parametrize("after", ["", "g"])
def test_a_list_that_is_repeated_after_its_end_shows_new_keys(flaw: str, after: str) -> None:
    store = Store(flaw, "abcdefgh")
    store.names(after, 2)
    store.put("i")
    assert store.names(after, 2)[-1] == "i"


@pytest.mark.parametrize("flaw", FLAWS[1:])
def test_small_pages_do_not_read_a_response_again(flaw: str) -> None:
    store = Store(flaw, "abcdefghi")
    assert store.names("", 1) == [*"abcdefghi"] and len(store.queries) == 3


def test_a_token_that_has_lost_a_character_is_not_followed() -> None:
    document = "<L><IsTruncated>true</IsTruncated><NextContinuationToken>a\ufffd</NextContinuationToken></L>"
    with pytest.raises(OriginUnavailable, match="rename that key"):
        read_listing(document.encode())


def test_a_snapshot_is_continued_only_while_it_is_young_enough() -> None:
    store = Store("lists_snapshots", "abcdeghijk")
    store.page("", 3)
    store.put("f")
    assert [*store.page("c", 3).names] == [*"deg"]
    store.max_age_s = 0
    assert [*store.page("c", 3).names] == [*"def"]


def test_a_list_begins_again_if_the_origin_refuses_its_token() -> None:
    store = Store("none", "abcde")
    store.page("", 2)
    store.refuses_next = True
    assert store.names("b", 2) == [*"cde"]


@settings(max_examples=300)
@given(sizes=st.tuples(st.integers(1, 7), st.integers(1, 7)), turns=st.lists(st.booleans(), max_size=20))
def test_a_list_shows_all_keys_from_before_its_first_page_beside_an_older_list(
    sizes: tuple[int, int], turns: list[bool]
) -> None:
    store = Store("lists_snapshots", old := "acegikmoqsuwy")
    older = store.page("", sizes[0]).next_after
    for key in (new := "bdfhjlnprtvxz"):
        store.put(key)
    names, newer, *_ = store.page("", sizes[1])
    for is_turn_of_older in turns:
        if is_turn_of_older and older:
            older = store.page(older, sizes[0]).next_after
        elif newer:
            more, newer, *_ = store.page(newer, sizes[1])
            names |= more
    assert [*names, *store.names(newer, sizes[1])] == sorted(old + new)


@settings(max_examples=100)
@given(sizes=st.tuples(st.integers(1, 7), st.integers(1, 7)), turns=st.lists(st.booleans(), max_size=20))
def test_a_bookmark_never_continues_an_older_listing(sizes: tuple[int, int], turns: list[bool]) -> None:
    store = Store("lists_snapshots", old := "acegikmoqsuwy")
    next(older := store.pages("older", sizes[0]))
    for key in (new := "bdfhjlnprtvxz"):
        store.put(key)
    newer, names = store.pages("newer", sizes[1]), list[str]()
    for is_turn_of_older in turns:
        if is_turn_of_older:
            next(older, None)
        else:
            names += next(newer, [])
    assert [*names, *(name for page in newer for name in page)] == sorted(old + new)
