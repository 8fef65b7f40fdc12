"""The point in the log from which the current request reads. An API sets it, and the node looks at it."""

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final


@dataclass
class Viewpoint:
    """`at` is the exact sequence number to read at, or None for the present, which is not before `at_least`.

    A follower may answer a request that `only_reads` without asking the log. `seen` is set by the node: the sequence
    number of the request's last read or write; None if the log decides none of them.
    """

    only_reads: bool = False
    at_least: int = 0
    at: int | None = None
    seen: int | None = None


VIEWPOINT: Final[ContextVar[Viewpoint | None]] = ContextVar("viewpoint", default=None)
