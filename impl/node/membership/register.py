"""The membership as a register of the cluster itself. It moves like any other."""

from typing import Final

from msgspec.structs import replace

from impl.cluster import epochs
from impl.cluster.epochs import Epochs
from impl.model import SYSTEM_START
from impl.node.node import Node
from impl.protocol.change import Condition
from impl.protocol.membership import Membership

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
            self._epochs.enter(epochs.decode(head.body))
        return self._epochs.current

    async def advance(self, changed: Membership) -> bool:
        """Make the next epoch from a changed copy of a membership; False if another change of it came first."""
        head = await self._node.head(PATH)
        if changed.epoch != (epochs.decode(head.body).epoch if head and head.body else 0):
            return False
        following = replace(changed, epoch=changed.epoch + 1)
        unchanged = Condition("generation_is", generation=head.generation if head else 0)
        body = epochs.encode(following)
        written = await self._node.put(PATH, body, condition=unchanged, write_id=None, content_type="")
        if written.outcome == "refused":
            return False
        self._epochs.enter(following)
        return True
