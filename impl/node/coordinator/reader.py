"""Quorum reads: one round trip and no writes if replicas agree, a full round if a write is half done.

Spec: Report, Read. `ReadTally` in `impl/protocol/proposer.py` makes the decisions.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from impl.base.errors import AmberioError
from impl.base.model import Ballot, Head, ReplicaSet, inline_limit_bytes, present
from impl.node.context import NodeContext
from impl.node.coordinator.attempts import QuorumWait
from impl.node.coordinator.coordinator import Coordinator
from impl.node.replica.replica import Replica
from impl.protocol import events
from impl.protocol.acceptor import known
from impl.protocol.messages import Read, Reply, State
from impl.protocol.operations import READ
from impl.protocol.proposer import ReadTally, read_tally

AGAIN_S: Final = (0.005, 0.02)
"""The delays before asking again if replicas disagree. Usually a write is still on its way to one of them, and arrives.
A full round would stop it, and force its coordinator to start again."""

OnBehind = Callable[[str, str, str, Ballot], None]
"""Takes a stale replica, the path, a replica that has the chosen head, and its ballot."""


class ChosenHead(msgspec.Struct, frozen=True):
    """A head, the ballot at which it was chosen, and the trace event that says so ("" without tracing).

    `began_s` is when the read or write that found it began: no newer head had been chosen by then.
    `is_granted`: every replica that was counted has granted a read lease.
    """

    head: Head | None
    accepted: Ballot
    event: str
    began_s: float
    is_granted: bool = False


class Reader:
    """Reads the heads of paths, linearizably."""

    def __init__(self, context: NodeContext, replica: Replica, coordinator: Coordinator, on_behind: OnBehind) -> None:
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._reads = context.topology.read_ids("r")
        self._replica = replica
        self._peers = context.peers
        self._tracer = context.tracer
        self._coordinator = coordinator
        self._clock = context.clock
        self._timing = context.timing
        self._fence = context.fence
        self._on_behind = on_behind

    async def head(self, path: str) -> Head | None:
        """The head of a path; None if it was never written, or its deletion is forgotten. Raises NoQuorum."""
        return (await self.known(path)).head

    async def known(self, path: str, *, with_lease: bool = False) -> ChosenHead:
        """The head of a path, and how it is known; raises NoQuorum if too few replicas answer."""
        began_s, holder = self._clock.monotonic_s(), self._node_id if with_lease else ""
        _, group = self._locate(path)
        read = next(self._reads)
        tally = await self._ask(path, group, read, holder)
        for wait_s in AGAIN_S:
            if tally.decided is not None or tally.reports < group.source.read_quorum:
                break
            await self._clock.sleep(wait_s)
            _, group = self._locate(path)
            read = next(self._reads)
            tally = await self._ask(path, group, read, holder)
        if tally.decided is None:
            return await self._full_round(path, began_s)
        accepted, agreeing = tally.decided
        event = self._trace(path, group.source, read, accepted, agreeing) if self._tracer.traces(path) else ""
        whole = agreeing.get(self._node_id) or await self._whole(path, accepted, agreeing)
        if whole is None:
            return await self._full_round(path, began_s)
        is_granted = bool(holder) and all(state.is_granted for state in agreeing.values())
        return ChosenHead(present(whole.head), accepted, event, began_s, is_granted)

    async def chosen_again(self, path: str) -> ChosenHead:
        """Like `known`, but by a full round, which also replaces what only a minority holds."""
        return await self._full_round(path, self._clock.monotonic_s())

    async def _full_round(self, path: str, began_s: float) -> ChosenHead:
        chosen = await self._coordinator.run(path, READ)
        return ChosenHead(present(chosen.result.head), chosen.ballot, chosen.event, began_s)

    async def _ask(self, path: str, group: ReplicaSet, read: str, holder: str) -> ReadTally:
        """Ask all replicas once, and wait until they have decided, or cannot in time.

        If a node lost its disk meanwhile, its vote may be among those counted, and gone: the tally is empty then.
        """
        epoch = self._fence.epoch
        tally = read_tally(group)
        deciding = QuorumWait(self._peers, group.nodes, group.read_quorum, self._timing.last_s)
        early: list[tuple[str, Reply | AmberioError]] = []

        def count(node: str, reply: Reply | AmberioError) -> None:
            reached = tally.add(node, reply)
            agreed = None if reached is None else reached == "quorum"
            deciding.count(node, has_responded=isinstance(reply, State), agreed=agreed)
            early.append((node, reply))
            if tally.decided is not None:
                self._report_stale(path, *tally.decided, early)

        others = tuple(node for node in group.nodes if node != self._node_id)
        if others:
            self._peers.start(others, Read(path, read, holder=holder), self._timing.step_s, count)
        if len(others) < len(group.nodes):
            self._replica.handle(Read(path, read, body=True, holder=holder), partial(count, self._node_id))
        await deciding.decided(self._timing.request_s)
        return tally if epoch == self._fence.epoch else ReadTally(group)

    def _report_stale(
        self, path: str, chosen: Ballot, agreeing: dict[str, State], replies: list[tuple[str, Reply | AmberioError]]
    ) -> None:
        """Report the replicas whose replies are older than what was chosen, or are errors; each reply only once."""
        for node, reply in replies:
            if not isinstance(reply, State) or reply.accepted < chosen:
                self._on_behind(node, path, next(iter(agreeing)), chosen)
        replies.clear()

    def _trace(self, path: str, group: ReplicaSet, read: str, accepted: Ballot, agreeing: dict[str, State]) -> str:
        head = next(iter(agreeing.values())).head
        return self._tracer.emit(
            events.Read(
                path=path,
                cause=tuple(state.event for state in agreeing.values() if state.event),
                read=read,
                replicas=group.nodes,
                preferred=group.preferred,
                write_quorum=group.write_quorum,
                counted=tuple(agreeing),
                accepted=known(accepted),
                generation=head.generation if head and accepted else 0,
            )
        )

    async def _whole(self, path: str, accepted: Ballot, agreeing: dict[str, State]) -> State | None:
        """A report with the inline body, from another replica; None if all have moved on, or do not answer."""
        state = next(iter(agreeing.values()))
        head = state.head
        if head is None or head.deleted or head.parts or not 0 < head.size_bytes <= inline_limit_bytes(path):
            return state
        for node in agreeing:
            request = Read(path, next(self._reads), body=True)
            reply = await self._peers.ask(node, request, self._timing.step_s)
            if isinstance(reply, State) and reply.accepted == accepted:
                return reply
        return None
