"""The pure decisions of a coordinator: counting replies, choosing the proposal, and when to skip the prepare.

`impl/node/coordinator/coordinator.py` sends the requests and waits for the replies. Spec: Prepare, Propose, Claim,
Acknowledge and Read of spec/register/Register.tla.
"""

from collections.abc import Mapping
from typing import Literal

import msgspec

from impl.base.errors import AmberioError
from impl.base.model import NO_BALLOT, RECENT_WRITES_MAX, Ballot, Head, QuorumSize, Register, ReplicaSet
from impl.protocol.acceptor import is_unpromised
from impl.protocol.change import Result, apply
from impl.protocol.messages import Failure, Refusal, Reply, State
from impl.protocol.operations import Change

Verdict = Literal["quorum", "impossible"]


class Tally:
    """A count of the replies to one prepare or accept request, which succeeds once `needed` replicas have granted it.

    Attributes:
        taken: The state of each replica that has granted the request, by node id.
        highest: The highest promised ballot that any refusal has reported.
        failures: The failure or the error of each replica that could not answer, by node id.
    """

    def __init__(self, group: ReplicaSet, ballot: Ballot, needed: int, step: Literal["prepare", "accept"]) -> None:
        assert needed <= len(group.nodes), "a quorum is part of the replica set"
        self.ballot = ballot
        self.needed = needed
        self.taken: dict[str, State] = {}
        self.highest = NO_BALLOT
        self.failures: dict[str, Failure | AmberioError] = {}
        self._accepting = step == "accept"
        self._waiting = len(group.nodes)
        self._is_doubtful = False

    def add(self, node: str, reply: Reply | AmberioError) -> Verdict | None:
        """Count the reply or the error of one replica. Call this method at most once for each replica.

        Returns:
            "quorum" if enough replicas have granted the request, "impossible" if too few remain that could, or None
            while undecided. Later calls return the verdict again.
        """
        self._waiting -= 1
        if isinstance(reply, State):
            if (reply.accepted if self._accepting else reply.promised) == self.ballot:
                self.taken[node] = reply
        elif isinstance(reply, Refusal):
            self.highest = max(self.highest, reply.promised)
            self._is_doubtful |= reply.accepted >= self.ballot
        else:
            self.failures[node] = reply
        if len(self.taken) >= self.needed:
            return "quorum"
        if len(self.taken) + self._waiting < self.needed:
            return "impossible"
        return None

    @property
    def nobody_can_have_taken_it(self) -> bool:
        """Whether it is certain that no replica has granted the request, so that the failed attempt had no effect.

        Every replica must have replied. A refusal is proof only if the replica's accepted ballot is below the
        request's. A timeout or an I/O error is never proof.
        """
        refused = all(isinstance(f, Failure) and f.reason != "io_error" for f in self.failures.values())
        return not self.taken and self._waiting == 0 and refused and not self._is_doubtful


class JointTally(Tally):
    """A count of prepare or accept replies for a moving slot, which needs a quorum of both its old and new replicas.

    `size` returns the required number of replicas for each of the two sets.
    """

    def __init__(self, group: ReplicaSet, ballot: Ballot, size: QuorumSize, step: Literal["prepare", "accept"]) -> None:
        super().__init__(group, ballot, group.certain(size), step)
        self._group = group
        self._size = size
        self._silent = set(group.nodes)

    def add(self, node: str, reply: Reply | AmberioError) -> Verdict | None:
        super().add(node, reply)
        self._silent.discard(node)
        if self._group.is_quorum(self.taken, self._size):
            return "quorum"
        return None if self._group.is_quorum({*self.taken, *self._silent}, self._size) else "impossible"


class BallotLease(msgspec.Struct, frozen=True):
    """A coordinator's right to propose at `ballot` without a prepare.

    `states` holds, by node id, the replies of a read quorum that promised the ballot while accepting the previous
    proposal. The lease exists only in memory. Another coordinator's prepare ends it, which this node notices at its
    next proposal.
    """

    ballot: Ballot
    states: Mapping[str, State]


class Proposal(msgspec.Struct, frozen=True):
    """The content of a coordinator's accept request, and the result that the operation has if it is chosen.

    Attributes:
        next: The ballot that replicas are to promise for the next write, or NO_BALLOT.
        found: The head to which the change was applied.
        counted: The ids of the replicas whose promises the proposal is based on.
        causes: The ids of those promises' trace events.
    """

    ballot: Ballot
    next: Ballot
    result: Result
    found: Head | None
    counted: tuple[str, ...]
    causes: tuple[str, ...]


def may_claim(node: str, group: ReplicaSet, own: Register) -> bool:
    """Return whether a node may make a path's first proposal at the lowest ballot, without a prepare (spec: Claim).

    The node must be the preferred replica, and its `own` register must never have promised anything.
    """
    return node == group.preferred and is_unpromised(own)


def still_holds(lease: BallotLease, promised: Ballot) -> bool:
    """Return whether a lease to skip the prepare may still be valid, given the ballot that one replica has promised.

    The result is false if the replica has promised a higher ballot, or nothing at all. A lower promise is acceptable,
    because the replica's disk may have been slower than the quorum.

    Safety does not depend on this check, because replicas refuse a lease that has ended. However, a refused proposal
    may have been accepted by a replica that did not answer, which would needlessly leave the outcome unknown.
    """
    return NO_BALLOT < promised <= lease.ballot


def highest_accepted(states: Mapping[str, State]) -> State:
    """Return the state with the highest accepted ballot, whose head a new proposal must build on (spec: Found).

    `states` holds a quorum's replies by node id. If no replica has accepted anything, the result is the state that
    knows the highest collected generation.
    """
    return max(states.values(), key=lambda state: (state.accepted, state.head.generation if state.head else 0))


def propose(change: Change, ballot: Ballot, following: Ballot, states: Mapping[str, State]) -> Proposal:
    """Apply a change to the latest head in `states`, and return the proposal to send at `ballot` (spec: Propose).

    Args:
        following: The ballot that replicas are to promise for the next write, or NO_BALLOT.
        states: The replies of a read quorum that has promised `ballot`, by node id.
    """
    assert states, "a proposal rests on promises"
    found = highest_accepted(states).head
    return Proposal(
        ballot=ballot,
        next=following,
        result=apply(change, found),
        found=found,
        counted=tuple(states),
        causes=tuple(state.event for state in states.values() if state.event),
    )


def lease_after(proposal: Proposal, tally: Tally, group: ReplicaSet) -> BallotLease | None:
    """Return the lease to skip the next prepare, or None unless a read quorum has promised `proposal.next`.

    `tally` holds the replies to the proposal's accept request.
    """
    promised = {
        node: State(state.promised, state.accepted, proposal.result.head, state.event)
        for node, state in tally.taken.items()
        if state.promised == proposal.next
    }
    if not proposal.next or len(promised) < group.read_quorum:
        return None
    assert tally.ballot == proposal.ballot, "a lease comes from the replies to its own proposal"
    return BallotLease(proposal.next, promised)


def lowest_sent(sent_at_generation: int | None, result: Result) -> int | None:
    """Return the lowest generation that any proposal of one operation would create, including the new `result`.

    `sent_at_generation` is the value for the earlier attempts. None means that no proposal would create a generation.
    The minimum is needed because attempts may build on different heads, some of which were never chosen, and any of the
    proposals may still be chosen.
    """
    if result.outcome != "applied" or result.head is None:
        return sent_at_generation
    generation = result.head.generation
    return generation if sent_at_generation is None else min(sent_at_generation, generation)


def window_has_passed(sent_at_generation: int, found: Head | None) -> bool:
    """Return whether an operation's earlier proposal may have been applied, and be too old for `found` to record.

    If so, a retry could apply the change twice, so the outcome must be reported as unknown. A head records only its
    recent writes, and none from before its path was last collected.

    Args:
        sent_at_generation: The lowest generation that the operation has proposed (`lowest_sent`).
        found: The path's current head.
    """
    if found is None:
        return False
    if len(found.recent) < min(found.generation, RECENT_WRITES_MAX):
        return found.generation - len(found.recent) >= sent_at_generation
    return found.generation - sent_at_generation >= RECENT_WRITES_MAX


class ReadTally:
    """A count of the replicas' replies to a quorum read (spec: Read).

    The read succeeds when enough replicas for both a read quorum and a write quorum report the same accepted ballot.
    That ballot's head is then chosen, and nothing newer was chosen before the read began.

    Attributes:
        reports: The number of replicas that have reported a state.
        decided: The agreed ballot and the agreeing states by node id, or None until there is a quorum.
    """

    def __init__(self, group: ReplicaSet) -> None:
        self._needed = max(group.write_quorum, group.read_quorum)
        self._waiting = len(group.nodes)
        self.reports = 0
        self._reports: dict[Ballot, dict[str, State]] = {}
        self.decided: tuple[Ballot, dict[str, State]] | None = None

    def add(self, node: str, reply: Reply | AmberioError) -> Verdict | None:
        """Count the reply or the error of one replica. Call this method at most once for each replica.

        Returns:
            "quorum" if enough replicas agree with this reply, "impossible" if no ballot can reach a quorum, or else
            None.
        """
        self._waiting -= 1
        if isinstance(reply, State):
            self.reports += 1
            agreeing = self._reports.setdefault(reply.accepted, {})
            agreeing[node] = reply
            if len(agreeing) >= self._needed:
                if self.decided is None:  # keep the first decision: later reports must not change the result
                    self.decided = (reply.accepted, dict(agreeing))
                return "quorum"
        most = max((len(agreeing) for agreeing in self._reports.values()), default=0)
        return "impossible" if most + self._waiting < self._needed else None


class JointReadTally(ReadTally):
    """A count of read replies for a moving slot, where quorums of the old and new replicas must agree on one ballot."""

    def __init__(self, group: ReplicaSet) -> None:
        super().__init__(group)
        self._group = group
        self._silent = set(group.nodes)

    def add(self, node: str, reply: Reply | AmberioError) -> Verdict | None:
        super().add(node, reply)
        self._silent.discard(node)
        for accepted, agreeing in self._reports.items():
            if self._group.is_quorum(agreeing):
                self.decided = self.decided or (accepted, dict(agreeing))
                return "quorum"
        may_agree = (self._silent.union(agreeing) for agreeing in ((), *self._reports.values()))
        return None if any(map(self._group.is_quorum, may_agree)) else "impossible"


def read_tally(group: ReplicaSet) -> ReadTally:
    """Return an empty tally for a quorum read from `group`, which is a joint tally if the slot is moving."""
    return JointReadTally(group) if group.sides else ReadTally(group)
