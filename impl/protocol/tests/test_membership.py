"""Changes of membership end where placement says, move no more than they must, and keep quorums overlapping."""

from itertools import combinations, product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.errors import AmberioError
from impl.model import ReplicaSet, joint
from impl.protocol.membership import Member, Membership, advanced, finished, founded, goal, wanting
from impl.protocol.placement import Site, place


def cluster(nodes: int) -> Membership:
    sites = [Site(f"n{number}", f"n{number}") for number in range(nodes)]
    return founded(sites, place(sites, 3, 32), 2)


def settled(now: Membership) -> tuple[Membership, int]:
    """The end of a change, and how many copies of slots it made."""
    copies = 0
    while (now := advanced(now)).move:
        copies += sum(len(group.nodes) - len(group.source.nodes) for group in now.groups)
        now = finished(now)
    return now, copies


@settings(max_examples=30)
@given(st.integers(4, 15), st.integers(0, 15), st.floats(0.2, 5), st.booleans())
def test_a_change_of_one_node_copies_only_what_it_gains_or_loses(
    nodes: int, of: int, weight: float, goes: bool
) -> None:
    before, node = cluster(nodes), f"n{of}"
    after, copies = settled(wanting(before, [Member(node, node, weight, "dead" if goes else "active")], 3, 2))
    held = [sum(node in group.nodes for group in each.groups) for each in (before, after)]
    assert copies == abs(held[1] - held[0])
    assert [set(group.nodes) for group in after.groups] == [set(nodes) for nodes in goal(after)]
    assert (node in after.present) != goes


def test_a_node_that_returns_to_a_slot_never_claims_there_again() -> None:
    before = cluster(4)
    away, _ = settled(wanting(before, [replace(before.members[0], state="leaving")], 3, 2))
    back, _ = settled(wanting(away, before.members, 3, 2))
    assert [group.is_claimable for group in back.groups] == [group.preferred != "n0" for group in before.groups]


@pytest.mark.parametrize(("nodes", "quorum"), [("abd", 2), ("def", 2), ("abcde", 3), ("ab", 2), ("abc", 3)])
def test_a_joint_quorum_meets_the_quorums_of_both_sides(nodes: str, quorum: int) -> None:
    both = joint(ReplicaSet(tuple("abc"), 2), ReplicaSet(tuple(nodes), quorum))
    assert all(map(both.is_quorum, combinations(both.nodes, both.both_quorums())))
    quorums = [some for size in range(7) for some in combinations(both.nodes, size) if both.is_quorum(some)]
    for some, side in product(quorums, both.sides):
        assert all(set(some) & set(other) for other in combinations(side.nodes, side.read_quorum))


@pytest.mark.parametrize(
    ("dead", "factor", "quorum", "reason"),
    [(2, 3, 2, "have no quorum"), (0, 4, 3, "cannot hold 4"), (0, 3, 1, "only copy"), (0, 1, 1, "only copy")],
)
def test_what_cannot_work_is_refused_with_the_reason(dead: int, factor: int, quorum: int, reason: str) -> None:
    now = cluster(3)
    with pytest.raises(AmberioError, match=reason):
        wanting(now, [replace(member, state="dead") for member in now.members[:dead]], factor, quorum)
