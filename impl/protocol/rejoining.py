"""The pure rules by which a node with an empty disk recovers its registers from other nodes (spec: Rejoin).

The node has lost its promises and accepted heads. It must not vote until it has obtained promises and heads from enough
other nodes to intersect every quorum that it was part of. `impl/node/membership/rejoiner.py` decides when to ask them.
A single register with a corrupt row is recovered in the same way (`impl/node/maintenance/recoverer.py`).
"""

from collections.abc import Callable, Collection, Iterable, Mapping

from impl.base.model import UNPROMISED, Ballot, Register, ReplicaSet, vacant
from impl.protocol import events
from impl.protocol.acceptor import AcceptorStep, known
from impl.protocol.messages import State
from impl.protocol.proposer import highest_accepted


def may_decide(groups: Iterable[ReplicaSet], node_id: str, responded: Collection[str]) -> bool:
    """Return whether enough nodes have responded for a node with an empty disk to choose its new disk generation.

    Any node that has counted a vote of `node_id` knows the disk generation of that vote. In each replica set that
    contains `node_id`, the responders must therefore intersect every write quorum that it may have been part of, or be
    all of the other nodes.
    """
    for group in groups:
        others = [node for node in group.nodes if node != node_id]
        count = sum(node in responded for node in others)
        if node_id in group.nodes and count < min(group.overlapping(group.write_quorum), len(others)):
            return False
    return True


def may_count(groups: Iterable[ReplicaSet], node_id: str, reached: Collection[str]) -> bool:
    """Return whether a node and the peers in `reached` form a read or a write quorum in each of its replica sets.

    Only then can the node's votes count towards a quorum.
    """
    return all(
        1 + sum(node in reached for node in group.nodes if node != node_id)
        >= min(group.write_quorum, group.read_quorum)
        for whole in groups
        for group in whole.sides or (whole,)
        if node_id in group.nodes
    )


def enough_others(group: ReplicaSet) -> int:
    """Return the number of other replicas that must answer a replica that has lost its disk (spec: EnoughOthers).

    That many replicas intersect every write quorum and every read quorum that the replica was part of.
    """
    return max(group.overlapping(group.write_quorum), min(group.write_quorum, len(group.nodes) - 1))


def is_sole_receiver(group: ReplicaSet, node_id: str) -> bool:
    """Return whether a slot is moving to a replica set that consists only of this node, which is new to the slot.

    Until such a move finishes, the node can recover from the old replicas alone.
    """
    return group.target.nodes == (node_id,) and node_id not in group.source.nodes


def on_rejoin(
    register: Register, path: str, ballot: Ballot, states: Mapping[str, State], group: ReplicaSet
) -> AcceptorStep:
    """Return the step that restores a lost register from the latest head of the other replicas (spec: Rejoin).

    `states` holds, by node id, the replies of the replicas that have promised this node's `ballot`. The step is not
    taken if the register already has a promise, so it happens only once.

    A head that a write quorum of the others has accepted is already chosen, and keeps its ballot. Any other head is
    accepted at `ballot`, because this replica may once have promised not to accept the old ballot. The caller must then
    propose that head to the others. The replica's records about the origin are not restored.
    """
    if register.promised:
        return AcceptorStep(register, False, None)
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
    return AcceptorStep(Register(ballot, accepted, kept), True, rejoin)


def on_recover(promised_round: int, ballot: Ballot, rejoin: Callable[[Register], AcceptorStep]) -> AcceptorStep:
    """Return the step that restores a register with a corrupt row, by calling `rejoin` on an empty register.

    The step is not taken unless the round of `ballot` exceeds `promised_round`, an upper bound on the promise in the
    lost row.
    """
    return rejoin(UNPROMISED) if ballot.round > promised_round else AcceptorStep(UNPROMISED, False, None)
