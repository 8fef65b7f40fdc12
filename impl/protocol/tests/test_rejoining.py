"""A node with an empty disk waits for responses from enough peers, and then takes over their state."""

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import NO_BALLOT, Ballot, Head, Register, ReplicaSet, vacant
from impl.protocol.messages import State
from impl.protocol.rejoining import enough_others, may_decide, on_rejoin

NODES = ("n1", "n2", "n3", "n4", "n5")
MINE = Ballot(10, "n1")


@st.composite
def groups(draw: st.DrawFn) -> ReplicaSet:
    nodes = tuple(draw(st.permutations(NODES))[: draw(st.integers(1, 5))])
    return ReplicaSet(nodes, draw(st.integers(len(nodes) // 2 + 1, len(nodes))))


@given(st.lists(groups(), min_size=1, max_size=4), st.sets(st.sampled_from(NODES[1:])))
def test_the_nodes_that_responded_intersect_every_quorum_that_the_node_may_have_voted_in(
    sets: list[ReplicaSet], answered: set[str]
) -> None:
    decided = may_decide(sets, "n1", answered)
    for group in sets:
        for quorum in combinations(group.nodes, group.write_quorum):
            if "n1" in quorum and len(quorum) > 1 and decided:
                assert answered & (set(quorum) - {"n1"}), (quorum, group)
    if not decided:
        silent = [
            group
            for group in sets
            if any(
                not answered & (set(quorum) - {"n1"})
                for quorum in combinations(group.nodes, group.write_quorum)
                if "n1" in quorum and len(quorum) > 1
            )
        ]
        assert silent, "it waits for no more than that"


def test_a_single_node_waits_for_nobody_and_one_of_three_waits_for_both_others() -> None:
    assert may_decide([ReplicaSet(("n1",), 1)], "n1", ())
    of_three = [ReplicaSet(("n1", "n2", "n3"), 2)]
    assert may_decide(of_three, "n1", ("n2", "n3")) and not may_decide(of_three, "n1", ("n2",))


@st.composite
def promises(draw: st.DrawFn) -> dict[str, State]:
    """Draw the responses of replicas that promised the same ballot, by node id."""
    rounds = draw(st.lists(st.integers(0, 6), min_size=1, max_size=4))
    return {f"n{2 + place}": _state(number) for place, number in enumerate(rounds)}


def _state(accepted: int) -> State:
    """Return a state that was accepted in the round `accepted`.

    A value below 3 instead gives a collected register whose last generation was that value.
    """
    if accepted < 3:
        return State(MINE, NO_BALLOT, vacant(accepted))
    return State(MINE, Ballot(accepted, "n2"), Head(accepted, False, "e", 1, "", 0, b"x", (), ()))


@given(promises(), st.integers(1, 5))
def test_a_rejoining_replica_takes_over_the_highest_head_and_the_promise_of_its_peers(
    states: dict[str, State], write_quorum: int
) -> None:
    group = ReplicaSet(NODES, write_quorum)
    step = on_rejoin(Register(archived=3, is_finalized=True), "p", MINE, states, group)
    assert step.taken and step.register.promised == MINE
    found = max(state.accepted for state in states.values())
    is_chosen = sum(state.accepted == found for state in states.values()) >= write_quorum
    assert step.register.accepted == (found if is_chosen or not found else MINE), "no vote for what it may have refused"
    generations = [state.head.generation for state in states.values() if state.head]
    taken = step.register.head.generation if step.register.head else 0
    assert taken == max(generations, default=0), "also of what is forgotten"
    assert not step.register.archived, "its record of the origin is lost, too"
    again = on_rejoin(step.register, "p", Ballot(12, "n1"), states, group)
    assert not again.taken and again.register == step.register, "what it has by now may be newer than what was reported"


@given(groups().filter(lambda group: "n1" in group.nodes and len(group.nodes) > 1))
def test_a_replica_that_lost_its_disk_gets_responses_from_a_member_of_each_quorum_that_it_was_in(
    group: ReplicaSet,
) -> None:
    others = [node for node in group.nodes if node != "n1"]
    needed = enough_others(group)
    assert needed <= len(others), "it can always come back"
    for size in (group.write_quorum, group.read_quorum):
        for quorum in combinations(others, size - 1):
            assert all(set(quorum) & set(answered) for answered in combinations(others, needed)), (group, quorum)
