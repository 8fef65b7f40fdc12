"""Which life a node is in, and what it knows of other nodes' lives, as one disk records it.

A node's *life* counts its disks: 1 on the first, and one more each time it comes back on an empty one
(impl/node/startup/bootstrap.py determines it). 0 means that the node is uninitialised, and does not know its life yet.
On an empty disk an acceptor has forgotten what it promised and accepted. So in a later life the slots that were lost
are recorded as *behind* until they have caught up, and nobody may count this node's votes in them.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from impl.model import Register
from impl.storage.engine import Batch, DiskState
from impl.storage.floors import raised_floors

FIRST: Final = 1
DISK_GENERATION: Final = "disk_generation"
"""The counter of the life in which the node began to use this disk; 0 if it has not begun one."""
RESTORED: Final = "restored"
"""The life that the node began with old copies of its disks, as all nodes did; 0 if it never did."""
INCARNATIONS: Final = 2**20
"""How many starts of one life have distinct numbers."""


def next_incarnation(counted: int, disk_generation: int) -> int:
    """The incarnation after the last one recorded, in this life.

    Those of life n begin at (n - 1) * 2**20. An empty disk has no record of earlier starts, so without this the first
    start of the second life would be incarnation 1 again. Traces and reads are named by incarnation, and other nodes
    use it to tell old reports about this node from new ones.
    """
    return 1 + max(counted, (max(disk_generation, FIRST) - FIRST) * INCARNATIONS)


def learn(state: DiskState, node: str, disk_generation: int) -> Batch:
    """Record that a node is in this life, unless a later one is known already."""
    return Batch(
        disk_generations={**state.disk_generations, node: max(disk_generation, state.disk_generations.get(node, 0))}
    )


def catch_up(state: DiskState, floors: Mapping[int, Register], events: Sequence[tuple[int, bytes]]) -> Batch:
    """Mark these slots as caught up, and raise their floors.

    A floor covers what the slot may have promised. Both are in one transaction, so that a crash never leaves a slot
    that seems complete with a floor that is too low.
    """
    raised = raised_floors(state.floors, floors.items())
    return Batch(floors=raised, behind=state.behind.difference(floors), events=events)
