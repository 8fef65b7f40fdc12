"""Proves that a move has not finished, for a receiver that lost data and is the whole target, as with a factor of 1.

It has no other replica of the target to recover from. But until the move finishes, the source is part of every quorum,
and so has all that the receiver has lost. Its own epoch is no proof: it may have finished the move, served alone, and
lost that with its disk. Nor can it read the membership by quorum, which may need its own vote.
"""

from impl.cluster import epochs
from impl.errors import NotReady
from impl.node.membership.calls import Calls, ReadRows, States
from impl.node.membership.register import PATH
from impl.node.startup.wiring import Common
from impl.protocol.membership import may_follow_its_end


class Unfinished:
    """That proof, at one node."""

    def __init__(self, common: Common, calls: Calls) -> None:
        self._topology = common.topology
        self._epochs = common.record.epochs
        self._reads = common.topology.read_ids("u")
        self._calls = calls

    async def check(self) -> None:
        """Raises NotReady unless it is certain that the current move had not finished when this was called."""
        now, source = self._epochs.current, self._topology.locate(PATH)[1].source
        responses = await self._calls.ask_all(source.nodes, ReadRows(next(self._reads), [(PATH, True)]), States)
        heads = [states[PATH].head for states in responses.values() if PATH in states]
        if self._epochs.current is not now or len(heads) < source.overlapping(source.write_quorum):
            raise NotReady(f"{', '.join(source.nodes)} must say whether the move has finished; start what is down")
        if any(may_follow_its_end(now, epochs.decode(head.body)) for head in heads if head and head.body):
            raise NotReady(
                "the move may have finished before this node lost its data, and then it had the only copy of later "
                "writes; restore the whole cluster from a backup (docs/operate/backup.md)"
            )
