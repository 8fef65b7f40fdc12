"""The coordinator's decisions in one attempt: counting replies, choosing what to propose, keeping the fast path. Pure.

`impl/node/coordinator/coordinator.py` sends and waits. Spec: Prepare, Propose, Claim, Acknowledge, Read of
spec/register/Register.tla.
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
    """Counts the replies to one request until enough replicas took the step, or too few are left that could.

    `taken` maps a node to its state after the step; `highest` is the highest ballot that a refusal reported.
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
        """Count one replica's response; returns the verdict once there is one, and may return it again later."""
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
        """Is it certain that no replica has taken the step? Then a failed attempt left nothing behind.

        A replica that refuses the step, and has accepted nothing as high, has not taken it and never will.
        """
        refused = all(isinstance(f, Failure) and f.reason != "io_error" for f in self.failures.values())
        return not self.taken and self._waiting == 0 and refused and not self._is_doubtful


class JointTally(Tally):
    """The same for a slot that is moving: it takes a quorum of this `size` on each side."""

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


class Lease(msgspec.Struct, frozen=True):
    """The right to propose at `ballot` without a prepare: the states of a read quorum that promised it by accepting.

    It is held in memory only. Another coordinator's prepare ends it, which this node notices at its next proposal.
    """

    ballot: Ballot
    states: Mapping[str, State]


class Proposal(msgspec.Struct, frozen=True):
    """What to send in Accept, and the operation's result once it is chosen."""

    ballot: Ballot
    next: Ballot
    result: Result
    found: Head | None
    counted: tuple[str, ...]
    causes: tuple[str, ...]


def may_claim(node: str, group: ReplicaSet, own: Register) -> bool:
    """May this node propose at the register's lowest ballot without a prepare? (spec: Claim)"""
    return node == group.preferred and is_unpromised(own)


def still_holds(lease: Lease, promised: Ballot) -> bool:
    """May this lease still be valid? Not if an acceptor has `promised` a higher ballot since.

    It may not have promised this one yet, if its disk was slower than a quorum. Safety does not need this check, as the
    acceptors refuse a lease that has ended. But a refused proposal may have been accepted by a replica that did not
    answer, which would leave the outcome unknown although nothing is broken.
    """
    return NO_BALLOT < promised <= lease.ballot


def highest_accepted(states: Mapping[str, State]) -> State:
    """Of a quorum's states, the one with the highest accepted ballot: only its head may be chosen (spec: Found).

    If none has accepted anything, the one that knows of the highest forgotten generation.
    """
    return max(states.values(), key=lambda state: (state.accepted, state.head.generation if state.head else 0))


def propose(change: Change, ballot: Ballot, following: Ballot, states: Mapping[str, State]) -> Proposal:
    """The proposal at `ballot`, from the states of a read quorum that promised it (spec: Propose)."""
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


def lease_after(proposal: Proposal, tally: Tally, group: ReplicaSet) -> Lease | None:
    """The lease after an accepted proposal, if a read quorum promised `next` with its replies; else None."""
    promised = {
        node: State(state.promised, state.accepted, proposal.result.head, state.event)
        for node, state in tally.taken.items()
        if state.promised == proposal.next
    }
    if not proposal.next or len(promised) < group.read_quorum:
        return None
    assert tally.ballot == proposal.ballot, "a lease comes from the replies to its own proposal"
    return Lease(proposal.next, promised)


def lowest_sent(sent_at_generation: int | None, result: Result) -> int | None:
    """The lowest generation that any proposal of one operation would make, now that `result` is proposed, too.

    None if no proposal would make one. Each attempt may build on another head: the highest that its promises report
    may never have been chosen, and the next attempt need not find it. Yet either proposal may still be chosen.
    """
    if result.outcome != "applied" or result.head is None:
        return sent_at_generation
    generation = result.head.generation
    return generation if sent_at_generation is None else min(sent_at_generation, generation)


def window_has_passed(sent_at_generation: int, found: Head | None) -> bool:
    """May our own earlier proposal have been chosen, and since have dropped out of the head's recent writes?

    `sent_at_generation` is that of `lowest_sent`. If so, applying the change again could apply it twice, so its outcome
    must be reported as unknown. A head that was created after earlier ones were forgotten knows none of their writes.
    """
    if found is None:
        return False
    if len(found.recent) < min(found.generation, RECENT_WRITES_MAX):
        return found.generation - len(found.recent) >= sent_at_generation
    return found.generation - sent_at_generation >= RECENT_WRITES_MAX


class ReadTally:
    """Counts what replicas report to a quorum read (spec: Read).

    It is decided when enough replicas for both quorums report the same accepted ballot: then its head is chosen, and
    nothing newer was chosen before the read began. `reports` is the number of replicas that have reported.
    """

    def __init__(self, group: ReplicaSet) -> None:
        self._needed = max(group.write_quorum, group.read_quorum)
        self._waiting = len(group.nodes)
        self.reports = 0
        self._reports: dict[Ballot, dict[str, State]] = {}
        self.decided: tuple[Ballot, dict[str, State]] | None = None

    def add(self, node: str, reply: Reply | AmberioError) -> Verdict | None:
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
    """The same for a slot that is moving: enough replicas of each side must report the same ballot."""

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
    """An empty tally for a read."""
    return JointReadTally(group) if group.sides else ReadTally(group)
