"""What a node with an empty disk may conclude, and how it recovers from the other nodes. Pure; spec: Rejoin.

Its promises and accepted heads are gone. So it must not vote before it has caught up with enough others, backed by
their promises, to share a node with each quorum that it was in. `impl/node/membership/rejoiner.py` decides when to ask
them. A single register whose row is corrupt is recovered in the same way (`impl/node/maintenance/recoverer.py`).
"""

from collections.abc import Callable, Collection, Iterable, Mapping

from impl.base.model import UNPROMISED, Ballot, Register, ReplicaSet, vacant
from impl.protocol import events
from impl.protocol.acceptor import Step, known
from impl.protocol.messages import State
from impl.protocol.proposer import highest_accepted


def may_decide(groups: Iterable[ReplicaSet], node_id: str, responded: Collection[str]) -> bool:
    """May a node with an empty disk conclude from these responses which disk generation it begins?

    Any node that counted one of its votes knows the disk generation in which it was given. So in each of its replica
    sets, the nodes that answered must include a member of every write quorum that it may have been part of, or be all
    others.
    """
    for group in groups:
        others = [node for node in group.nodes if node != node_id]
        count = sum(node in responded for node in others)
        if node_id in group.nodes and count < min(group.overlapping(group.write_quorum), len(others)):
            return False
    return True


def may_count(groups: Iterable[ReplicaSet], node_id: str, reached: Collection[str]) -> bool:
    """Are enough others reachable, in each replica set, for a vote of this node to count towards a quorum?"""
    return all(
        1 + sum(node in reached for node in group.nodes if node != node_id)
        >= min(group.write_quorum, group.read_quorum)
        for whole in groups
        for group in whole.sides or (whole,)
        if node_id in group.nodes
    )


def enough_others(group: ReplicaSet) -> int:
    """How many others a replica that lost its disk needs answers from (spec: EnoughOthers).

    Enough to include one of each write quorum, and one of each read quorum, that it was in.
    """
    return max(group.overlapping(group.write_quorum), min(group.write_quorum, len(group.nodes) - 1))


def is_sole_receiver(group: ReplicaSet, node_id: str) -> bool:
    """Is the slot moving to this node alone? Then the source suffices to recover from, until the move finishes."""
    return group.target.nodes == (node_id,) and node_id not in group.source.nodes


def on_rejoin(register: Register, path: str, ballot: Ballot, states: Mapping[str, State], group: ReplicaSet) -> Step:
    """Take over the highest head accepted by the others, who have promised our ballot; only once (spec: Rejoin).

    A head that a write quorum of them has accepted is chosen already. Any other is accepted at our own ballot, and the
    caller proposes it to the others: at the old one, this replica may have promised not to accept it. What the replica
    had recorded about the origin is lost, too.
    """
    if register.promised:
        return Step(register, False, None)
    found = highest_accepted(states)
    holders = sum(state.accepted == found.accepted for state in states.values())
    accepted = found.accepted if not found.accepted or holders >= group.write_quorum else ballot
    assert accepted <= ballot, "the others have promised our ballot, so they had accepted nothing above it"
    head = found.head if accepted else None
    generation = found.head.generation if found.head else 0
    rejoin = events.Rejoin(
        path=path,
        cause=tuple(state.event for state in states.values() if state.event),
        ballot=ballot,
        counted=tuple(states),
        accepted=known(accepted),
        generation=generation,
        etag=head.etag if head else None,
        deleted=head.deleted if head else False,
        versions=head.version_ids if head else (),
        write_id=head.last_write_id if head else None,
    )
    kept = head if accepted or not generation else vacant(generation)
    return Step(Register(ballot, accepted, kept), True, rejoin)


def on_recover(promised_round: int, ballot: Ballot, rejoin: Callable[[Register], Step]) -> Step:
    """Rejoin with a register whose row was lost, if the ballot is above any that may have been promised there."""
    return rejoin(UNPROMISED) if ballot.round > promised_round else Step(UNPROMISED, False, None)
