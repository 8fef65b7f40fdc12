"""Deadlines after which a write must no longer be proposed.

A caller that announces a write elsewhere, as in an outbox, lets other nodes give the write up after some time. They
first make a write with the condition `FENCE`, which defeats every proposal that was decided on an earlier read of the
head. A store checks the deadline after it has read the head, so a write that passes the check is such a proposal,
however long the node stalls afterwards (spec: Fence in Outbox.tla).
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from impl.base.errors import Overloaded
from impl.protocol.operations import Change, Condition, Write
from impl.protocol.retention import QuorumTime

FENCE: Final = Condition("etag_is", "no version has this")
"""A condition that never holds. Once a store has refused a write with it, no earlier proposal can take effect.

In a register, every refusal has that effect, because the head is chosen again at a higher ballot.
"""

_DEADLINE: Final[ContextVar[tuple[str, int] | None]] = ContextVar("write_deadline", default=None)


@contextmanager
def write_deadline(write_id: str, until_ms: int) -> Iterator[None]:
    """Refuse the write with this id, within the block, once the cluster's time may have passed `until_ms`."""
    token = _DEADLINE.set((write_id, until_ms))
    try:
        yield
    finally:
        _DEADLINE.reset(token)


def is_overdue(change: Change, time: Callable[[], QuorumTime]) -> bool:
    """Return whether the change is a write whose deadline may have passed. `time` returns the cluster's time."""
    if not isinstance(change, Write) or (deadline := _DEADLINE.get()) is None:
        return False
    return deadline[0] == change.write_id and time().latest_ms > deadline[1]


def overdue_refusal(path: str) -> Overloaded:
    """Return the error for an overdue write to a path."""
    return Overloaded(f"the change of {path!r} was delayed for too long, and was not made; try again")
