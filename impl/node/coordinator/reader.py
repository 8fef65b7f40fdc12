"""Reads the head of a path from a quorum of its replicas. Spec: Report, Read.

If the replicas agree, a read takes one round trip and writes nothing. If a write is half done, the read runs a full
round of prepare and accept. `ReadTally` in `impl/protocol/proposer.py` makes the decisions.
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
"""The delays before a read asks again if the replicas disagree.

Usually a write is still on its way to one replica, and soon arrives. A full round would abort that write, and force its
coordinator to start again.
"""

OnBehind = Callable[[str, str, str, Ballot], None]
"""A callback for a stale replica that a read has found.

The arguments are the stale node, the path, a node that has the chosen head, and the ballot of that head.
"""


class ChosenHead(msgspec.Struct, frozen=True):
    """A head that is known to be chosen, together with the evidence for that.

    Attributes:
        head: The head, or None if the path has none.
        accepted: The ballot at which the head was chosen.
        event: The id of the trace event that shows the head as chosen, or "" without tracing.
        began_s: The monotonic time at which the read or write began. No newer head had been chosen by then.
        is_granted: True if every replica that was counted has granted a read lease.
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
        """Return the current head of a path, or None if it was never written or its tombstone was collected.

        Raises NoQuorum if too few replicas respond.
        """
        return (await self.known(path)).head

    async def known(self, path: str, *, with_lease: bool = False) -> ChosenHead:
        """Read the current head of a path from a quorum, and return it with its ballot and its trace event.

        If `with_lease` is true, the replicas are also asked for a read lease, and the result says whether they granted
        it. Raises NoQuorum if too few replicas respond.
        """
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
        """Read the head of a path by a full round of prepare and accept, which sends it to all replicas again.

        Unlike an ordinary read, this also supersedes any proposal that only a minority holds. Raises NoQuorum if too
        few replicas respond.
        """
        return await self._full_round(path, self._clock.monotonic_s())

    async def _full_round(self, path: str, began_s: float) -> ChosenHead:
        chosen = await self._coordinator.run(path, READ)
        return ChosenHead(present(chosen.result.head), chosen.ballot, chosen.event, began_s)

    async def _ask(self, path: str, group: ReplicaSet, read: str, holder: str) -> ReadTally:
        """Ask all replicas once, and return the tally when they have decided, or cannot decide in time.

        The tally is empty if the fence advanced meanwhile, because a counted vote may have been lost with a disk.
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
        """Report each replica that failed or is behind the chosen ballot, and clear `replies` to avoid repeats."""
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
        """Return the state of an agreeing replica with the head's inline body, fetching the body if there is one.

        Return None if all those replicas have accepted another ballot since, or do not respond.
        """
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
