"""Executes one operation on one path at a quorum of replicas. Spec: Prepare, Propose, Claim, Acknowledge.

The decisions are in `impl/protocol/proposer.py`; this module sends, waits and retries. Any node may coordinate any
path. If two nodes do so concurrently, the higher ballot wins, and the other node backs off.
"""

import copy
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import msgspec

from impl.base.errors import (
    AmberioError,
    ChecksumMismatch,
    DiskFailed,
    DiskFull,
    InternalError,
    LookupExpired,
    NoQuorum,
    NotReady,
    OutcomeUnknown,
    Overloaded,
    RegisterLost,
    VersionNotLoaded,
)
from impl.base.model import JOURNALS_START, NO_BALLOT, SYSTEM_START, UNPROMISED, Ballot, Head, Register, ReplicaSet
from impl.node.context import NodeContext
from impl.node.coordinator.attempts import AttemptMetrics, AttemptQueues, Leases, QuorumWait
from impl.node.deadlines import is_overdue, overdue_refusal
from impl.node.replica import records
from impl.node.replica.part_pinning import PartPinning
from impl.node.replica.replica import Replica
from impl.protocol import events
from impl.protocol.acceptor import known, on_claim
from impl.protocol.change import Result, admitted_etag, apply, buries_import, described, lacks_version
from impl.protocol.events import Outcome
from impl.protocol.messages import Accept, Failure, Prepare, Read, Refusal, Reply, Request, State
from impl.protocol.operations import READ, Change, Release, Write, with_queueing
from impl.protocol.proposer import (
    BallotLease,
    JointTally,
    Proposal,
    Tally,
    highest_accepted,
    lease_after,
    lowest_sent,
    may_claim,
    propose,
    still_holds,
    window_has_passed,
)
from impl.protocol.rejoining import enough_others, is_sole_receiver, on_recover, on_rejoin
from impl.protocol.write_ids import check_attempt

Came = TypeVar("Came")


class Chosen(msgspec.Struct, frozen=True):
    """The result of an operation that a write quorum has accepted.

    Attributes:
        result: The chosen head, and the outcome of the last attempt.
        outcome: The outcome to report to the client. It equals `result.outcome`, except that "replayed" becomes
            "applied" if an earlier attempt of this same operation may have made the change. That happens when an
            attempt loses its quorum, and another coordinator completes it.
        found: The head to which the change was applied, or None if there was none.
        committed_replicas: The number of replicas that are known to have accepted the head.
        ballot: The ballot at which the head was chosen.
        event: The id of the Acknowledge event, or "" if the path is not traced.
    """

    result: Result
    outcome: Outcome
    found: Head | None
    committed_replicas: int
    ballot: Ballot
    event: str


class _Lost(Exception):
    """This attempt did not get its quorum; `highest` is the highest ballot that blocked it."""

    def __init__(self, highest: Ballot) -> None:
        self.highest = highest


class _Operation:
    """The state of one operation across its attempts, including whether a replica may have accepted one."""

    def __init__(self, path: str, slot: int, group: ReplicaSet, change: Change, deadline_s: float) -> None:
        self.path = path
        self.slot = slot
        self.group = group
        self.change = change
        self.deadline_s = deadline_s
        # the lowest generation that our proposals would make, once a replica may have accepted one
        self.sent_at_generation: int | None = None
        self.highest = NO_BALLOT
        self.absent_until_s = math.inf
        self.confirm: Callable[[], Awaitable[None]] | None = None
        self.own = UNPROMISED
        self.full_disks = 0
        self.reply_epoch = 0
        self.epoch = 0


class Coordinator:
    """The Paxos proposer of a node, which applies changes to the replicated register of any path."""

    def __init__(
        self,
        context: NodeContext,
        replica: Replica,
        pinning: PartPinning,
        *,
        check_unfinished: Callable[[], Awaitable[None]],
        on_deleted: Callable[[str, Ballot], None],
    ) -> None:
        """Create the coordinator of a node.

        Args:
            check_unfinished: A check that raises NotReady if the current move of slots may have finished.
            on_deleted: A callback that gets the path and the ballot of each chosen deletion.
        """
        self._advanced = context.settings.advanced
        self._context = context
        self._id_base = context.settings.site.id_base
        self._node_id = context.topology.node_id
        self._topology = context.topology
        self._locate = context.topology.locate
        self._reads = context.topology.read_ids("l")
        self._registers = context.store.registers
        self._replica = replica
        self._pinning = pinning
        self._peers = context.peers
        self._tracer = context.tracer
        self._rounds = context.rounds
        self._clock = context.clock
        self._random = context.random
        self._timing = context.timing
        self._queues = AttemptQueues(context.settings.advanced)
        self.metrics = AttemptMetrics(self._queues)
        self._leases_of = (context.fence.epoch, Leases(self._advanced))
        self._fence = context.fence
        self._check_unfinished = check_unfinished
        self._on_deleted = on_deleted

    @property
    def _leases(self) -> Leases:
        """The promises that let this node skip a prepare.

        Like all replies, they are dropped when the fence advances.
        """
        if self._leases_of[0] != self._fence.epoch:
            self._leases_of = (self._fence.epoch, Leases(self._advanced))
        return self._leases_of[1]

    async def run(
        self,
        path: str,
        change: Change,
        absent_until_s: float = math.inf,
        confirm: Callable[[], Awaitable[None]] | None = None,
    ) -> Chosen:
        """Apply a change to the register of a path, and return the result once a write quorum has accepted it.

        Attempts are repeated with backoff for up to `limits.request_s`. A condition that does not hold is reported in
        the outcome, and raises no error.

        Args:
            change: The change. READ has the current head chosen again.
            absent_until_s: The monotonic time until which the caller's lookup of the path at its origin is valid.
            confirm: A check that is awaited between the promises and the proposal if the register may have been
                forgotten, and that raises an exception to cancel the change. The change then takes effect only if
                nothing was written to the path since the check began.

        Raises:
            NoQuorum: Too few replicas agreed in time, and certainly nothing was written.
            OutcomeUnknown: The write may or may not have taken effect.
            DiskFull: Replicas refused the change for lack of space.
            Overloaded: Too many requests are waiting for this path, the object was evicted during the write, or the
                write's deadline has passed.
            NotReady: This node must not coordinate now.
            LookupExpired: The path has no head, and `absent_until_s` has passed (Lookup.tla).
            VersionNotLoaded: The change needs a version that has left the head. Load that version, and try again.
        """
        slot, group = self._locate(path)
        self._check_ready(slot)
        if (etag := admitted_etag(change)) and not (isinstance(change, Write) and change.terms.is_blind):
            self._tracer.emit(events.Admit(path=path, etag=etag))
        if self._id_base and isinstance(change, Write | Release) and not path.startswith(SYSTEM_START):
            change = msgspec.structs.replace(change, id_base=self._id_base)
        operation = _Operation(path, slot, group, change, self._clock.monotonic_s() + self._timing.request_s)
        operation.absent_until_s, operation.confirm = absent_until_s, confirm
        try:
            return await self._in_turn(operation, self._attempt)
        except AmberioError as error:
            if error.outcome == "failed" and operation.sent_at_generation is not None:
                raise _failed(operation) from error
            raise

    async def rejoin(self, path: str) -> bool:
        """Recover from other replicas a register that this node lost with a disk or by corruption (spec: Rejoin).

        Returns:
            True if the register was recovered, and False if this node already has it.

        Raises:
            NoQuorum: Too few other replicas responded in time.
            NotReady: A part that may still exist cannot be fetched, or the slot has moved away.
            ChecksumMismatch: This node is the only replica, so the register cannot be recovered.
        """
        return await self._in_turn(self._reading(path), self._rejoin)

    async def receive(self, path: str) -> Head | None:
        """Copy the head of a path whose slot is moving to this node, by having that head chosen again.

        Return the head, or None if there is none, once this node's replica has accepted it. Raises AmberioError if
        there is no quorum, or if the head cannot be stored here in time.
        """
        return await self._in_turn(self._reading(path), self._receive)

    def _reading(self, path: str) -> _Operation:
        return _Operation(path, *self._locate(path), READ, self._clock.monotonic_s() + self._timing.request_s)

    def _check_ready(self, slot: int) -> None:
        if (reason := self._context.not_ready(slot)) is not None:
            raise NotReady(reason)

    async def _in_turn(self, operation: _Operation, attempt: Callable[[_Operation], Awaitable[Came]]) -> Came:
        """Wait for the earlier operations on a path, and then repeat `attempt` until it succeeds.

        The path's disk may be replaced during the wait, but not during the attempts.
        """
        await self._queues.take(operation.path)
        try:
            self._check_ready(operation.slot)
            async with self._registers.used(operation.path):
                return await self._until(operation, attempt)
        finally:
            self._queues.give_back(operation.path)

    async def _receive(self, operation: _Operation) -> Head | None:
        path, operation.reply_epoch = operation.path, self._fence.epoch
        self._leases.take(path)
        ballot = await self._rounds.fresh(max(operation.highest, (await self._registers.read(path)).promised))
        states = await self._prepare(operation, ballot)
        head = (await self._propose(operation, ballot, states)).result.head
        self._leases.take(path)  # it would only displace those of clients
        # the quorum need not include this node, which may still be writing, or fetching parts
        while (own := await self._registers.read(path)).accepted < ballot:
            if own.promised > ballot:
                raise _Lost(own.promised)
            if self._clock.monotonic_s() >= operation.deadline_s:
                raise NotReady("it is not stored here: the disk is full, or a part cannot be fetched")
            self._check_epoch(operation)
            await self._clock.sleep(self._timing.backoff_first_s)
        self._check_epoch(operation)
        records.take_over(self._registers, path, operation.slot, states.values())
        return head

    async def _rejoin(self, operation: _Operation) -> bool:
        if self._topology.is_foreign(operation.path):
            raise NotReady(f"the slot of {operation.path!r} has moved away")
        path, group = operation.path, operation.group
        above = operation.highest
        try:
            if (await self._registers.read(path)).promised:
                return False
        except RegisterLost as lost:
            above = max(above, Ballot(lost.promised_round, self._node_id))
        operation.reply_epoch = self._fence.epoch
        ballot = await self._rounds.fresh(above)
        others = tuple(node for node in group.nodes if node != self._node_id)
        if is_sole_receiver(group, self._node_id):
            await self._check_unfinished()
        if others:
            states = await self._prepare(operation, ballot, is_lost=True)
        elif not isinstance(operation.change, Write):
            raise ChecksumMismatch(f"the only copy of {path!r} is corrupt; write it again, or delete it")
        else:  # there is nobody to ask, and a write need not wait forever
            states = {self._node_id: State(ballot, NO_BALLOT, None)}
        decide = partial(on_rejoin, path=path, ballot=ballot, states=states, group=group)
        recover = partial(on_recover, ballot=ballot, rejoin=decide)
        async with self._pinning.held(path, highest_accepted(states).head, is_recovery=True):
            self._check_reply_epoch(operation)
            committed = await self._registers.apply(path, operation.slot, decide, recover)
        records.take_over(self._registers, path, operation.slot, states.values())
        if committed.taken and committed.register.accepted == ballot:
            # if too few accept it, the next read of the path completes it, as after a coordinator that died
            tally = Tally(group, ballot, group.write_quorum, "accept")
            tally.add(self._node_id, State(ballot, ballot, None, committed.event_id))
            request = Accept(path, ballot, committed.register.head, NO_BALLOT, committed.event_id)
            await self._ask(operation, request, tally, others)
        return committed.taken

    async def _until(self, operation: _Operation, attempt: Callable[[_Operation], Awaitable[Came]]) -> Came:
        if self._clock.monotonic_s() >= operation.deadline_s:
            raise _failed(operation)  # its time ran out in the queue, and an attempt would only delay others
        backoff_s = self._timing.backoff_first_s
        while True:
            operation.epoch, operation.group = self._topology.epoch, self._topology.groups[operation.slot]
            try:
                return await attempt(operation)
            except _Lost as lost:
                self.metrics.lost += 1
                operation.highest = max(operation.highest, lost.highest)
                if operation.full_disks:
                    raise _failed(operation) from None
            wait_s = backoff_s * (0.5 + self._random.uniform())
            if self._clock.monotonic_s() + wait_s >= operation.deadline_s:
                raise _failed(operation)
            await self._clock.sleep(wait_s)
            backoff_s = min(2 * backoff_s, self._timing.backoff_most_s)

    async def _attempt(self, operation: _Operation) -> Chosen:
        operation.reply_epoch = self._fence.epoch
        try:
            # the read also traces the register as this incarnation found it, before any other event of ours
            own = await self._own(operation)
        except RegisterLost:
            await self._rejoin(operation)
            own = await self._registers.read(operation.path)
        operation.own, lease = own, self._leases.take(operation.path)
        if lease is not None and await self._may_use(operation, lease, own):
            return await self._propose(operation, lease.ballot, dict(lease.states))
        is_first = may_claim(self._node_id, operation.group, own) and self._context.is_replica(operation.slot)
        if is_first and self._context.knows_its_claims():
            claimed = await self._claim(operation)
            if claimed is not None:
                return claimed
        ballot = await self._rounds.fresh(max(operation.highest, own.promised))
        return await self._propose(operation, ballot, await self._prepare(operation, ballot))

    async def _own(self, operation: _Operation) -> Register:
        """Return this node's own register of the operation's path.

        If the register's disk has failed, the node coordinates as if it were not a replica.

        Raises:
            RegisterLost: The register is corrupt.
            DiskFailed: The disk has failed, and the other replicas are too few for a quorum.
        """
        try:
            return await self._registers.read(operation.path)
        except (DiskFailed, InternalError):  # this read may be the one that finds the disk failed
            if not operation.group.is_quorum(self._topology.others):
                raise
        return await self._registers.read_or_bypass(operation.path)

    async def _may_use(self, operation: _Operation, lease: BallotLease, own: Register) -> bool:
        """Return whether the promises of a lease may still be valid, so that the prepare can be skipped.

        If this node is not a replica, it asks the replicas that made the promises. That takes a round trip, as a
        prepare does, but no commit.
        """
        if self._context.is_replica(operation.slot):
            return still_holds(lease, own.promised)
        if self._node_id in lease.states:  # its disk has failed since
            return False
        if operation.path.startswith(JOURNALS_START):  # a journal has one writer, which repeats an uncertain write
            return True
        unconfirmed = set(lease.states)
        deciding = QuorumWait(self._peers, unconfirmed, 1, self._timing.last_s)

        def count(node: str, reply: Reply | AmberioError) -> None:
            holds = isinstance(reply, State) and still_holds(lease, reply.promised)
            unconfirmed.discard(node)
            deciding.count(node, has_responded=holds, agreed=None if holds and unconfirmed else holds)

        self._peers.start(tuple(lease.states), Read(operation.path, next(self._reads)), self._timing.step_s, count)
        return await deciding.decided(max(0.0, operation.deadline_s - self._clock.monotonic_s()))

    async def _prepare(self, operation: _Operation, ballot: Ballot, is_lost: bool = False) -> dict[str, State]:
        """Get the promises of a read quorum for a ballot, and return the states of those replicas by node.

        If `is_lost` is true, this node has lost its own register, and enough other replicas must promise instead.
        Raises _Lost if too few do.
        """
        group, nodes = operation.group, operation.group.nodes
        if is_lost and is_sole_receiver(group, self._node_id):
            group, nodes = group.source, group.source.nodes
        self._check_epoch(operation)
        self._registers.refuse_if_in_doubt(operation.path)
        event = self._tracer.emit(_preparing(operation.path, group.source, ballot))
        tally = Tally(group, ballot, enough_others(group) if is_lost else group.read_quorum, "prepare")
        if group.sides:
            tally = JointTally(group, ballot, enough_others if is_lost else lambda side: side.read_quorum, "prepare")
        if is_lost and self._node_id in nodes:
            nodes = tuple(node for node in nodes if node != self._node_id)
            tally.add(self._node_id, NotReady("it lost this register"))
        if not await self._ask(operation, Prepare(operation.path, ballot, event), tally, nodes):
            raise _lost(operation, tally)
        return tally.taken

    async def _propose(self, operation: _Operation, ballot: Ballot, states: dict[str, State]) -> Chosen:
        following = await self._rounds.fresh(ballot)
        if operation.confirm and (found := highest_accepted(states).head) and (found.is_vacant or found.is_dropped):
            try:
                await operation.confirm()
            except Exception:
                await self._supersede(operation, ballot, states)  # a row with only a promise is never collected
                raise
        self._check_reply_epoch(operation)
        proposal = propose(_with_records(operation, states), ballot, following, states)
        sent_at, outcome = operation.sent_at_generation, proposal.result.outcome
        if sent_at is not None and outcome != "replayed" and window_has_passed(sent_at, proposal.found):
            raise _failed(operation)
        write = operation.change if isinstance(operation.change, Write) else None
        if write and lacks_version(write, proposal.found):
            if sent_at is not None:
                await self._supersede(operation, ballot, states)
            raise VersionNotLoaded(f"the versions of {operation.path!r} are changing too often; slow down")
        if write and outcome == "applied" and buries_import(write, proposal.found):
            raise Overloaded(f"{operation.path!r} was evicted while a new version was written; try again")
        if outcome == "applied" and self._is_overdue(operation.change):
            await self._supersede(operation, ballot, states)
            raise overdue_refusal(operation.path)
        # A claim needs no such check: a replica that has promised nothing shows that nothing was forgotten.
        is_absent = proposal.found is None or proposal.found.is_vacant or proposal.found.is_dropped
        if is_absent and self._clock.monotonic_s() >= operation.absent_until_s:
            raise LookupExpired(f"{operation.path!r} must be looked up at its origin again")
        check_attempt(
            write.attempt if write else None, proposal.found, self._clock.now_ms(), self._timing.attempt_lifetime_s
        )
        event = self._trace_proposal(operation, proposal) if self._tracer.traces(operation.path) else ""
        tally = Tally(operation.group, ballot, operation.group.write_quorum, "accept")
        if operation.group.sides:
            tally = JointTally(operation.group, ballot, lambda side: side.write_quorum, "accept")
        return await self._accept(operation, proposal, tally, event, operation.group.nodes)

    async def _supersede(self, operation: _Operation, ballot: Ballot, states: dict[str, State]) -> None:
        """Have the current head chosen again unchanged, so that no earlier attempt can still take effect."""
        reading = copy.copy(operation)
        reading.change, reading.sent_at_generation, reading.confirm = READ, None, None
        await self._propose(reading, ballot, states)
        operation.sent_at_generation = None

    async def _claim(self, operation: _Operation) -> Chosen | None:
        """Make the first proposal of a register, at its lowest ballot and without a prepare (spec: Claim).

        Return None if the caller must prepare instead, for example because this node's replica has already made a
        promise, or lacks parts or disk space.
        """
        if not operation.group.is_claimable or self._is_overdue(operation.change):
            return None
        ballot = Ballot(0, self._node_id)
        following = await self._rounds.fresh(operation.highest)
        self._check_epoch(operation)
        result = apply(operation.change, None)
        decide = partial(
            on_claim,
            path=operation.path,
            ballot=ballot,
            following=following,
            change=operation.change,
            result=result,
            group=operation.group,
        )
        try:
            async with self._pinning.held(operation.path, result.head):
                committed = await self._registers.apply(operation.path, operation.slot, decide)
        except NotReady:
            return None  # parts are missing here; others may have them, and accept the head
        except InternalError as error:
            if self._context.is_replica(operation.slot):
                raise
            operation.sent_at_generation = lowest_sent(operation.sent_at_generation, result)  # the disk may have it
            raise _failed(operation) from error
        except (DiskFull, DiskFailed):
            if operation.group.write_quorum == len(operation.group.nodes):
                raise
            return None  # the others are a quorum
        if not committed.taken:
            return None
        proposal = Proposal(ballot, following, result, None, (), ())
        tally = Tally(operation.group, ballot, operation.group.write_quorum, "accept")
        tally.add(self._node_id, State(committed.register.promised, ballot, result.head, committed.event_id))
        others = tuple(node for node in operation.group.nodes if node != self._node_id)
        return await self._accept(operation, proposal, tally, committed.event_id, others)

    async def _accept(
        self, operation: _Operation, proposal: Proposal, tally: Tally, cause: str, nodes: tuple[str, ...]
    ) -> Chosen:
        head = proposal.result.head
        request = Accept(operation.path, proposal.ballot, head, proposal.next, cause)
        sent_before = operation.sent_at_generation
        operation.sent_at_generation = lowest_sent(sent_before, proposal.result)
        if not await self._ask(operation, request, tally, nodes):
            if tally.nobody_can_have_taken_it:
                operation.sent_at_generation = sent_before
            raise _lost(operation, tally)
        self._check_reply_epoch(operation)
        event = self._trace_acknowledgement(operation, proposal, tally) if self._tracer.traces(operation.path) else ""
        self._leases.keep(operation.path, lease_after(proposal, tally, operation.group))
        if head is None or head.deleted:
            self._on_deleted(operation.path, proposal.ballot)
        outcome = proposal.result.outcome
        if outcome == "replayed" and operation.sent_at_generation is not None:
            outcome = "applied"
        return Chosen(proposal.result, outcome, proposal.found, len(tally.taken), proposal.ballot, event)

    def _trace_proposal(self, operation: _Operation, proposal: Proposal) -> str:
        return self._tracer.emit(
            events.Propose(
                path=operation.path,
                cause=proposal.causes,
                ballot=proposal.ballot,
                next=known(proposal.next),
                counted=proposal.counted,
                was_generation=proposal.found.generation if proposal.found else 0,
                **described(operation.change, proposal.result),
            )
        )

    def _trace_acknowledgement(self, operation: _Operation, proposal: Proposal, tally: Tally) -> str:
        head = proposal.result.head
        return self._tracer.emit(
            events.Acknowledge(
                path=operation.path,
                cause=tuple(state.event for state in tally.taken.values() if state.event),
                ballot=proposal.ballot,
                counted=tuple(tally.taken),
                generation=head.generation if head else 0,
                outcome=proposal.result.outcome,
            )
        )

    def _is_overdue(self, change: Change) -> bool:
        return is_overdue(change, self._context.liveness.clocks.quorum_time)

    def _check_reply_epoch(self, operation: _Operation) -> None:
        if operation.reply_epoch != self._fence.epoch:
            raise _Lost(NO_BALLOT)

    def _check_epoch(self, operation: _Operation) -> None:
        """Raise _Lost if the membership has changed, because an attempt must send nothing in a later epoch."""
        if operation.epoch != self._topology.epoch:
            raise _Lost(NO_BALLOT)

    async def _ask(self, operation: _Operation, request: Request, tally: Tally, nodes: tuple[str, ...]) -> bool:
        """Send a prepare or an accept to `nodes`, and return whether enough of them promised or accepted.

        The responses are added to `tally`. The nodes may include this one.
        """
        self._check_epoch(operation)
        self.metrics.rounds[type(request)] += 1
        # our own replica may have taken the step already, and may suffice
        is_decided = len(tally.taken) >= tally.needed
        deciding = QuorumWait(self._peers, nodes, tally.needed, self._timing.last_s, len(tally.taken))

        def count(node: str, reply: Reply | AmberioError) -> None:
            reached = tally.add(node, reply)
            agreed = None if reached is None else reached == "quorum"
            deciding.count(node, has_responded=isinstance(reply, State | Refusal), agreed=agreed)

        left_s = max(0.0, operation.deadline_s - self._clock.monotonic_s())
        others = tuple(node for node in nodes if node != self._node_id)
        if others:
            self._peers.start(others, request, min(self._timing.step_s, left_s), count)
        if len(others) < len(nodes):
            self._replica.handle(request, partial(count, self._node_id))
        return is_decided or await deciding.decided(left_s)


def _with_records(operation: _Operation, states: dict[str, State]) -> Change:
    """Return an operation's change, with what the replicas have recorded about the shipping of the head it replaces."""
    found = highest_accepted(states).head
    if found is None or not found.origin or not isinstance(operation.change, Write):
        return operation.change
    known: tuple[Register | State, ...] = (operation.own, *states.values())
    refused = (each.head.generation for each in known if each.head and each.quarantined and each.quarantined.is_refusal)
    shipped = max(each.archived for each in known)
    return with_queueing(operation.change, shipped=shipped, refused=max(refused, default=0))


def _preparing(path: str, group: ReplicaSet, ballot: Ballot) -> events.Prepare:
    return events.Prepare(
        path=path, ballot=ballot, replicas=group.nodes, preferred=group.preferred, write_quorum=group.write_quorum
    )


def _failed(operation: _Operation) -> AmberioError:
    path, change = operation.path, operation.change
    if isinstance(change, Write) and operation.sent_at_generation is not None:
        return OutcomeUnknown(
            f"no write quorum confirmed the {change.operation} of {path!r} in time; it may or may not have happened: "
            "repeat the request (in the native API, with the same x-amberio-write-id)"
        )
    if operation.full_disks:
        return DiskFull(f"the disks of {operation.full_disks} replicas of {path!r} are full; nothing was written")
    return NoQuorum(
        f"fewer than {operation.group.write_quorum} of the replicas {', '.join(operation.group.nodes)} of {path!r} "
        f"could be reached or agreed in time; {'nothing was written' if isinstance(change, Write) else 'try again'}"
    )


def _lost(operation: _Operation, tally: Tally) -> _Lost:
    """Return the exception for an attempt that did not get a quorum.

    If full disks are the reason, record that in `operation`, because a retry would fail in the same way.
    """
    full = sum(isinstance(failure, Failure) and failure.reason == "disk_full" for failure in tally.failures.values())
    operation.full_disks = full if len(operation.group.nodes) - full < tally.needed else 0
    if operation.group.sides and operation.group.is_quorum(set(operation.group.nodes).difference(tally.failures)):
        operation.full_disks = 0
    return _Lost(tally.highest)
