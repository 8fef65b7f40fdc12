"""Changes of membership end where placement says, move no more than they must, and keep quorums overlapping."""

from itertools import combinations, product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.base.errors import AmberioError
from impl.base.model import NO_BALLOT, UNPROMISED, Ballot, Register, ReplicaSet, joint
from impl.protocol.membership import Member, Membership, advanced, agreed_on, finished, founded, goal, on_copy, wanting
from impl.protocol.messages import State
from impl.protocol.placement import Site, place


def cluster(nodes: int) -> Membership:
    sites = [Site(f"n{number}", f"n{number}") for number in range(nodes)]
    return founded(sites, place(sites, 3, 32), 2)


def converged(now: Membership) -> tuple[Membership, int]:
    """Complete all pending moves, and return the final membership and the number of slot copies made."""
    copies = 0
    while (now := advanced(now)).move:
        copies += sum(len(group.nodes) - len(group.source.nodes) for group in now.groups)
        now = finished(now)
    return now, copies


@settings(max_examples=30)
@given(st.integers(4, 15), st.integers(0, 15), st.floats(0.2, 5), st.booleans())
def test_a_change_of_one_node_copies_only_the_slots_that_it_gains_or_loses(
    nodes: int, of: int, weight: float, goes: bool
) -> None:
    before, node = cluster(nodes), f"n{of}"
    after, copies = converged(wanting(before, [Member(node, node, weight, "dead" if goes else "active")], 3, 2))
    held = [sum(node in group.nodes for group in each.groups) for each in (before, after)]
    assert copies == abs(held[1] - held[0])
    assert [set(group.nodes) for group in after.groups] == [set(nodes) for nodes in goal(after)]
    assert (node in after.present) != goes


@settings(max_examples=20)
@given(st.integers(3, 12), st.lists(st.integers(0, 11), min_size=1, max_size=3))
def test_a_replacement_copies_only_the_slots_of_the_node_that_it_replaces(nodes: int, places: list[int]) -> None:
    now = cluster(nodes)
    for number, place_of in enumerate(places):
        old = [member for member in now.members if member.state == "active"][place_of % nodes]
        new = Member(f"new{number}", old.rack, old.weight, placed_as=old.placed_as or old.node)
        held = sum(old.node in group.nodes for group in now.groups)
        now, copies = converged(wanting(now, [replace(old, state="leaving"), new], 3, 2))
        assert copies == held == sum(new.node in group.nodes for group in now.groups)
    back = wanting(now, [replace(member, state="active") for member in now.members], 3, 2)
    assert goal(back) == place([Site(member.node, member.rack) for member in now.members], 3, 32)


def test_a_node_that_returns_to_a_slot_never_claims_there_again() -> None:
    before = cluster(4)
    away, _ = converged(wanting(before, [replace(before.members[0], state="leaving")], 3, 2))
    back, _ = converged(wanting(away, before.members, 3, 2))
    assert [group.is_claimable for group in back.groups] == [group.preferred != "n0" for group in before.groups]


@pytest.mark.parametrize(("nodes", "quorum"), [("abd", 2), ("def", 2), ("abcde", 3), ("ab", 2), ("abc", 3)])
def test_a_joint_quorum_intersects_the_quorums_of_both_sides(nodes: str, quorum: int) -> None:
    both = joint(ReplicaSet(tuple("abc"), 2), ReplicaSet(tuple(nodes), quorum))
    assert all(map(both.is_quorum, combinations(both.nodes, both.both_quorums())))
    quorums = [some for size in range(7) for some in combinations(both.nodes, size) if both.is_quorum(some)]
    for some, side in product(quorums, both.sides):
        assert all(set(some) & set(other) for other in combinations(side.nodes, side.read_quorum))


@pytest.mark.parametrize(
    ("dead", "factor", "quorum", "reason"),
    [(2, 3, 2, "have no quorum"), (0, 4, 3, "cannot hold 4"), (0, 3, 1, "only copy"), (0, 1, 1, "only copy")],
)
def test_an_impossible_membership_change_is_refused_with_the_reason(
    dead: int, factor: int, quorum: int, reason: str
) -> None:
    now = cluster(3)
    with pytest.raises(AmberioError, match=reason):
        wanting(now, [replace(member, state="dead") for member in now.members[:dead]], factor, quorum)


@pytest.mark.parametrize(
    ("own", "is_floor", "is_taken"),
    [((0, 0), True, True), ((9, 0), True, True), ((4, 3), False, True), ((9, 5), False, True), ((6, 3), False, False)],
)
def test_copying_a_register_respects_its_promise_but_may_override_the_floor_of_its_slot(
    own: tuple[int, int], is_floor: bool, is_taken: bool
) -> None:
    def ballot(number: int) -> Ballot:
        return Ballot(number, "a") if number else NO_BALLOT

    states = {"a": State(ballot(7), ballot(5), None), "b": State(ballot(8), ballot(5), None)}
    agreed = agreed_on(2, "read", ReplicaSet(tuple("abc"), 2), states, "a")
    assert agreed is not None
    register = Register(ballot(own[0]), ballot(own[1]))
    step = on_copy(register, register if is_floor else UNPROMISED, "path", agreed)
    assert step.register == (Register(ballot(max(8, own[0])), ballot(5)) if is_taken else register)
