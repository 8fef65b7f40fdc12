"""A glitch: for a moment, the calls of one task go wrong, while the rest of its node keeps running.

It is kept in the task's context, so it also hits the tasks and callbacks that this one starts. Threads, network and
origin each look for it, and do only what real ones can: a connection keeps its order, and so does a single thread.
`glitching.py` decides where glitches begin.
"""

from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final, Literal

Kind = Literal["late_call", "late_response", "failed_call", "lost_response"]


@dataclass
class Glitch:
    """Of the other nodes, only calls to `peers` are affected. `calls` counts all that were.

    Late calls and answers are held back until its end, `until_s`. Work on a thread fails within `full_disks`.
    """

    kind: Kind
    until_s: float
    peers: Collection[str]
    full_disks: Callable[[], AbstractContextManager[object]]
    calls: int = 0


GLITCH: Final[ContextVar[Glitch | None]] = ContextVar("glitch", default=None)


def glitch_of_call(now_s: float, peer: str | None = None) -> Glitch | None:
    """The glitch that hits a call which the running task makes now, if any."""
    glitch = GLITCH.get()
    if glitch is None or now_s >= glitch.until_s or (peer is not None and peer not in glitch.peers):
        return None
    glitch.calls += 1
    return glitch
