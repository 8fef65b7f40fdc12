"""Stores the membership in a register of the cluster itself, which moves between nodes like any other."""

from typing import Final

from msgspec.structs import replace

from impl.base.errors import NotReady
from impl.base.model import SYSTEM_START
from impl.cluster import wire
from impl.cluster.endpoint import Epochs
from impl.node.context import NodeContext
from impl.node.membership.calls import MoveCalls, ReadRows, States
from impl.node.node import Node
from impl.protocol.membership import Membership, may_follow_its_end
from impl.protocol.operations import Condition

PATH: Final = SYSTEM_START + "membership"


class MembershipRegister:
    """Reads and changes the cluster's membership, which is stored in a replicated register.

    The node enters each newer epoch that `read` finds or `advance` writes. Both raise AmberioError, for example without
    a quorum.
    """

    def __init__(self, node: Node, known: Epochs) -> None:
        self._node = node
        self._epochs = known

    async def read(self) -> Membership:
        """Read the latest membership from a quorum, make this node enter its epoch, and return it."""
        head = await self._node.head(PATH)
        if head is not None and head.body is not None:
            self._epochs.enter(wire.decode_membership(head.body))
        return self._epochs.current

    async def advance(self, changed: Membership) -> bool:
        """Store a changed membership as the next epoch, by compare-and-set, and return whether that succeeded.

        `changed` must still have the epoch of the membership from which it was derived. The result is False if another
        change came first.
        """
        head = await self._node.head(PATH)
        if changed.epoch != (wire.decode_membership(head.body).epoch if head and head.body else 0):
            return False
        following = replace(changed, epoch=changed.epoch + 1)
        unchanged = Condition("generation_is", generation=head.generation if head else 0)
        body = wire.encode(following)
        written = await self._node.put(PATH, body, condition=unchanged, write_id=None, content_type="")
        if written.outcome == "refused":
            return False
        self._epochs.enter(following)
        return True


class Unfinished:
    """A check that the current move has not finished, for a node that lost data as a slot's only new replica.

    With a replication factor of 1, such a node has no other replica of the target to recover from. Until the move
    finishes, however, the source is part of every quorum, and so has everything that the node has lost.

    The node's own epoch is no proof, because it may have finished the move, served alone, and lost that knowledge with
    its disk. Nor can the node read the membership by quorum, which may need its own vote.
    """

    def __init__(self, context: NodeContext, calls: MoveCalls) -> None:
        self._topology = context.topology
        self._epochs = context.epochs
        self._reads = context.topology.read_ids("u")
        self._calls = calls

    async def check(self) -> None:
        """Raise NotReady unless the current move of slots had certainly not finished when the call began."""
        now, source = self._epochs.current, self._topology.locate(PATH)[1].source
        responses = await self._calls.ask_all(source.nodes, ReadRows(next(self._reads), [(PATH, True)]), States)
        heads = [states[PATH].head for states in responses.values() if PATH in states]
        if self._epochs.current is not now or len(heads) < source.overlapping(source.write_quorum):
            raise NotReady(f"{', '.join(source.nodes)} must say whether the move has finished; start the stopped nodes")
        if any(may_follow_its_end(now, wire.decode_membership(head.body)) for head in heads if head and head.body):
            raise NotReady(
                "the move may have finished before this node lost its data, and then it had the only copy of later "
                "writes; restore the whole cluster from a backup (docs/operate/recovery.md#back-up)"
            )
