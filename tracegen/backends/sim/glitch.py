"""Transient faults (glitches), which briefly affect one task's calls while the rest of its node keeps running.

The fault is stored in the task's context, so it also affects the tasks and callbacks that the task starts. The
simulated threads, network and origin each check for it, and do only what real ones can: a connection keeps its order,
and so does a single thread. `glitching.py` decides where these faults begin.
"""

from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final, Literal

Kind = Literal["late_call", "late_response", "failed_call", "lost_response"]


@dataclass
class Glitch:
    """A transient fault that delays or fails the calls of one task in a simulated node.

    Attributes:
        kind: Whether calls are late or fail, or their responses are late or lost.
        until_s: The virtual time at which the fault ends. Late calls and responses are held back until then.
        peers: The nodes to which calls are affected. Calls to other nodes are not.
        full_disks: Returns a context in which the node's disks are full, to make work on a thread fail.
        spares_threads: Whether calls to a single thread are unaffected, as they would hold up all its other callers.
        calls: The number of calls that the fault has affected so far.
    """

    kind: Kind
    until_s: float
    peers: Collection[str]
    full_disks: Callable[[], AbstractContextManager[object]]
    spares_threads: bool = False
    calls: int = 0


GLITCH: Final[ContextVar[Glitch | None]] = ContextVar("glitch", default=None)


def glitch_of_call(now_s: float, peer: str | None = None) -> Glitch | None:
    """Return the transient fault that affects a call by the running task, or None. Count the call if it is affected.

    `peer` is the node that is called, or None for a call to a thread or the origin.
    """
    glitch = GLITCH.get()
    if glitch is None or now_s >= glitch.until_s or (peer is not None and peer not in glitch.peers):
        return None
    glitch.calls += 1
    return glitch
