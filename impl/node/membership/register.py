"""The membership as a register of the cluster itself. It moves like any other."""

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
    """Reads and changes it by quorum; the node enters the epoch that it finds. Methods raise AmberioError."""

    def __init__(self, node: Node, known: Epochs) -> None:
        self._node = node
        self._epochs = known

    async def read(self) -> Membership:
        """The latest membership."""
        head = await self._node.head(PATH)
        if head is not None and head.body is not None:
            self._epochs.enter(wire.decode_membership(head.body))
        return self._epochs.current

    async def advance(self, changed: Membership) -> bool:
        """Make the next epoch from a changed copy of a membership; False if another change of it came first."""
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
    """Proves that a move has not finished, for a receiver that lost data and is the whole target (a factor of 1).

    It has no other replica of the target to recover from. But until the move finishes, the source is part of every
    quorum, and so has all that the receiver has lost. Its own epoch is no proof: it may have finished the move, served
    alone, and lost that with its disk. Nor can it read the membership by quorum, which may need its own vote.
    """

    def __init__(self, context: NodeContext, calls: MoveCalls) -> None:
        self._topology = context.topology
        self._epochs = context.epochs
        self._reads = context.topology.read_ids("u")
        self._calls = calls

    async def check(self) -> None:
        """Raises NotReady unless it is certain that the current move had not finished when this was called."""
        now, source = self._epochs.current, self._topology.locate(PATH)[1].source
        responses = await self._calls.ask_all(source.nodes, ReadRows(next(self._reads), [(PATH, True)]), States)
        heads = [states[PATH].head for states in responses.values() if PATH in states]
        if self._epochs.current is not now or len(heads) < source.overlapping(source.write_quorum):
            raise NotReady(f"{', '.join(source.nodes)} must say whether the move has finished; start the stopped nodes")
        if any(may_follow_its_end(now, wire.decode_membership(head.body)) for head in heads if head and head.body):
            raise NotReady(
                "the move may have finished before this node lost its data, and then it had the only copy of later "
                "writes; restore the whole cluster from a backup (docs/operate/backup.md)"
            )
