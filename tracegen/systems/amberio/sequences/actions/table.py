"""All operator actions, and the checks that follow each."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from tracegen.systems.amberio.sequences.actions import nodes
from tracegen.systems.amberio.sequences.actions.operator import Operator

ACTIONS: Final[Mapping[str, Callable[..., Awaitable[None]]]] = {
    "PassDays": nodes.pass_days,
    "RestartAll": nodes.restart_all,
}
"""Each gets an `Operator` and the parameters of its step, and raises BrokenPromise."""

ONLINE: Final[tuple[str, ...]] = ()
"""The actions during which a cluster keeps serving."""

CLAIMS: Final[tuple[Callable[[Operator], Awaitable[None]], ...]] = ()
"""Each compares something that the cluster reports about itself with the truth, and raises BrokenPromise."""
