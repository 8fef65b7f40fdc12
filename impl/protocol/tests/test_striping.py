"""The placement of shards, the losses that they survive, and the plans that repair them."""

from collections import Counter
from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import Code, Head, PartRef
from impl.protocol.change import apply
from impl.protocol.operations import Put, Recode
from impl.protocol.placement import Site, homes
from impl.protocol.striping import Copy, is_decodable, is_durable, plan, sources, survives, tolerance

RS, LRC = Code(4, 0, 2, "any"), Code(6, 2, 2, "any")
codes = st.sampled_from([RS, LRC, Code(6, 0, 3, "any"), Code(2, 0, 1, "any"), Code(1, 0, 2, "")])
slots = st.integers(0, 2047)
clusters = st.lists(st.tuples(st.sampled_from("abcde"), st.floats(0.5, 4)), min_size=1, max_size=16).map(
    lambda drawn: [Site(f"n{number}", *each) for number, each in enumerate(drawn)]
)


def copies_of(code: Code) -> st.SearchStrategy[set[Copy]]:
    return st.sets(st.tuples(st.sampled_from([f"n{n}" for n in range(7)]), st.integers(0, code.width - 1)), max_size=14)


@given(clusters, slots, codes)
def test_no_node_has_two_shards_more_than_another_in_whichever_order_they_are_listed(
    sites: list[Site], slot: int, code: Code
) -> None:
    chosen = homes(slot, sites, code.width)
    counts = [chosen.count(site.node_id) for site in sites]
    assert max(counts) - min(counts) <= 1
    assert homes(slot, sites[::-1], code.width) == chosen


@given(clusters, slots, codes)
def test_no_rack_has_more_shards_than_may_be_lost_while_the_racks_allow_it(
    sites: list[Site], slot: int, code: Code
) -> None:
    racks = {site.node_id: site.rack for site in sites}
    if sum(min(nodes, tolerance(code)) for nodes in Counter(racks.values()).values()) >= code.width:
        assert max(Counter(racks[node] for node in homes(slot, sites, code.width)).values()) <= tolerance(code)


@given(clusters, slots, codes, st.data())
def test_a_node_that_comes_goes_or_changes_its_weight_moves_one_shard_at_most(
    sites: list[Site], slot: int, code: Code, data: st.DataObject
) -> None:
    one = data.draw(st.sampled_from(sites))
    others = [site for site in sites if site is not one]
    changed = data.draw(st.sampled_from([others, [*others, Site(one.node_id, one.rack, 9.0)]]))
    for before, after in ((sites, changed), (changed, sites)) if len(others) >= code.width else ():
        stored = [(node, index) for index, node in enumerate(homes(slot, before, code.width))]
        assert len(plan(code, homes(slot, after, code.width), stored).missing) <= 1


@given(clusters, slots, codes, st.data())
def test_one_repair_plan_puts_every_shard_of_a_decodable_stripe_on_a_home_node(
    sites: list[Site], slot: int, code: Code, data: st.DataObject
) -> None:
    nodes, copies = homes(slot, sites, code.width), data.draw(copies_of(code))
    todo = plan(code, nodes, copies)
    after = copies.union(todo.missing).difference(todo.surplus)
    if is_decodable(code, {index for _, index in copies}):
        assert sorted(node for node, _ in after) == sorted(nodes)
        assert sorted(index for _, index in after) == list(range(code.width))
        assert plan(code, nodes, after)[1:] == ((), ())
    else:
        assert after >= copies and {index for _, index in after} == {index for _, index in copies}


@given(codes, st.data())
def test_the_tolerated_number_of_lost_nodes_matches_an_exhaustive_search(code: Code, data: st.DataObject) -> None:
    copies = data.draw(copies_of(code))
    nodes = {node for node, _ in copies}
    fatal = (
        count
        for count in range(len(nodes) + 1)
        for lost in combinations(nodes, count)
        if not is_decodable(code, {index for node, index in copies if node not in lost})
    )
    assert survives(code, copies) == next(fatal) - 1


def test_a_write_needs_one_shard_more_than_its_data_has_on_distinct_nodes() -> None:
    spread = [(f"n{index}", index) for index in range(6)]
    assert [is_durable(RS, spread[:count]) for count in (4, 5)] == [False, True]
    assert not is_durable(RS, [*spread[:4], ("n0", 4)])
    assert not is_durable(RS, spread[:5], lambda node: str(int(node[1]) // 2)), "a rack has two of the five"


def test_a_local_code_bears_any_three_losses_and_repairs_one_from_three_shards() -> None:
    every = set(range(LRC.width))
    assert survives(LRC, [(f"n{index}", index) for index in every]) == 3
    assert [len(sources(LRC, [lost], every - {lost}) or ()) for lost in every] == [3] * 8 + [6] * 2


def test_recoding_changes_the_parts_with_the_same_bytes_in_all_versions_and_nothing_else() -> None:
    one, other, coded = PartRef("a", 1), PartRef("b", 1), PartRef("a", 1, RS)

    def written(first: PartRef) -> Head | None:
        head = None
        for parts in ((first, other), (other, first)):
            head = apply(Put(str(parts[0] == other), parts=parts, versioned=True), head).head
        return head

    result = apply(Recode((coded,)), written(one))
    assert (result.head, result.outcome) == (written(coded), "unchanged")
