"""A receiver copies rows that are at rest, many with one message to each replica. Spec: Copy of Membership.tla.

The source only reads for this. The rule is `on_copy` in `impl/protocol/membership.py`; a path that it does not cover is
left to a full round of its register (`transfer.py`).
"""

from collections.abc import Collection, Mapping, Sequence

from impl.model import UNPROMISED, Head, Register
from impl.node.context import NodeContext
from impl.node.membership.calls import Calls, ReadRows, States, outcomes
from impl.node.replica import records
from impl.node.replica.part_pinning import PartPinning
from impl.protocol.acceptor import Step
from impl.protocol.membership import AgreedCopy, agreed_on, on_copy
from impl.protocol.messages import State


class Copier:
    """Copies rows to this node."""

    def __init__(self, context: NodeContext, pinning: PartPinning, calls: Calls) -> None:
        self._store = context.store
        self._locate = context.topology.locate
        self._epochs = context.epochs
        self._reads = context.topology.read_ids("m")
        self._pinning = pinning
        self._fence = context.fence
        self._calls = calls

    async def copy(self, paths: Sequence[str], fenced: Mapping[str, Collection[int]]) -> dict[str, Head | None]:
        """Copy those of the paths that are at rest, and return their heads.

        `fenced` has the nodes that have recorded the current move, each with the slots whose floors it has given.
        """
        read, reply_epoch, move = next(self._reads), self._fence.epoch, self._epochs.current.move
        asked: dict[str, list[tuple[str, bool]]] = {node: [] for node in fenced}
        wanted = {}
        for path in paths:
            slot, group = self._locate(path)
            if holders := [node for node in group.source.nodes if slot in fenced.get(node, ())]:
                donor = holders[slot % len(holders)]
                wanted[path] = slot, group.source, donor
                for node in holders:
                    asked[node].append((path, node == donor))
        calls = {node: self._calls.ask(node, ReadRows(read, rows), States) for node, rows in asked.items() if rows}
        responses, _ = await outcomes(calls)
        steps = {}
        for path, (slot, source, donor) in wanted.items():
            states: dict[str, State] = {node: of[path] for node, of in responses.items() if path in of}
            if (agreed := agreed_on(move, read, source, states, donor)) is not None:
                steps[path] = self._store_row(path, slot, agreed, reply_epoch)
        stored, _ = await outcomes(steps)  # the round that follows a failure reports the reason
        return {path: register.head for path, register in stored.items() if register is not None}

    async def _store_row(self, path: str, slot: int, agreed: AgreedCopy, reply_epoch: int) -> Register | None:
        def decide(register: Register) -> Step:
            if reply_epoch != self._fence.epoch:  # a later epoch, or a node has lost its disk
                return Step(register, False, None)
            return on_copy(register, dict(self._store.registers.floors((slot,))).get(slot, UNPROMISED), path, agreed)

        async with self._pinning.held(path, agreed.head):
            committed = await self._store.registers.apply(path, slot, decide)
        if not committed.taken:
            return None
        records.take_over(self._store.registers, path, slot, agreed.states.values())
        return committed.register
