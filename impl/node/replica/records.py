"""Copies from other replicas what they have recorded about a path's origin copy (spec: Confirm, learned).

The node that ships a head notifies the other replicas once. A replica that was down then, or got the head later, would
count it as unshipped, and refuse writes because of a lag that does not exist. So each head that is taken over comes
with its record, and a replica that missed the notice asks for it.
"""

from collections.abc import Iterable
from functools import partial

from impl.base.model import Register
from impl.node.context import NodeContext
from impl.protocol.messages import Read, State
from impl.protocol.tiering import on_confirm, on_quarantine
from impl.storage.registers import Registers


def take_over(registers: Registers, path: str, slot: int, states: Iterable[State]) -> None:
    """Record locally which generation of a path other replicas report as shipped to, or refused by, its origin.

    The function does not wait for the disk, and a report that cannot be written is dropped.
    """
    for state in states:
        if state.archived:
            decide = partial(
                on_confirm,
                path=path,
                generation=state.archived,
                by="learned",
                cause=state.event,
                is_finalized=state.is_finalized,
            )
            registers.apply_then(path, slot, decide, lambda _: None)
        if state.quarantined is not None and state.head is not None:
            refuse = partial(on_quarantine, generation=state.head.generation, why=state.quarantined)
            registers.apply_then(path, slot, refuse, lambda _: None)


class OriginRecords:
    """Asks other replicas which generation of a path they have recorded as shipped to its origin.

    `name` goes into the ids of these reads in the trace, and must differ from that of the node's other readers.
    """

    def __init__(self, context: NodeContext, name: str = "a") -> None:
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._reads = context.topology.read_ids(name)
        self._registers = context.store.registers
        self._peers = context.peers
        self._timing = context.timing

    async def ask(self, path: str, node: str) -> int:
        """Copy to this node what `node` has recorded about the shipping of a path.

        Returns the generation of that node's head, or 0 if it has none or does not respond.
        """
        response = await self._peers.ask(node, Read(path, next(self._reads)), self._timing.step_s)
        if isinstance(response, State):
            take_over(self._registers, path, self._locate(path)[0], (response,))
        return response.head.generation if isinstance(response, State) and response.head else 0

    async def is_finalized(self, path: str, generation: int) -> bool:
        """Return whether any responding replica has recorded this generation, or a newer one, as finalized.

        A shipped generation is finalized when no older request to the origin can still arrive.
        """
        for node in self._locate(path)[1].nodes:
            record: object
            if node == self._node_id:
                record = await self._registers.read(path)
            else:
                record = await self._peers.ask(node, Read(path, next(self._reads)), self._timing.step_s)
            if isinstance(record, Register | State) and record.archived >= generation and record.is_finalized:
                return True
        return False
