"""What only Amberio's own plug-ins give the harness. This is no part of the stable interface for plug-ins."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass

from tracegen.core.cluster import Cluster, ControlledOrigin, ExistingObject, PluginCluster, Upgrades
from tracegen.core.scenario import Scenario

RunningOrigin = AbstractAsyncContextManager[ControlledOrigin | None]


@dataclass(frozen=True)
class Extension:
    """The value of `System.harness_extension`, through which the harness reaches code that it may not import.

    Attributes:
        running_origin: Runs the S3 store behind the nodes, if any, which at first holds the given objects. The harness
            enters the context before the nodes start, and leaves it after they have stopped.
        upgrades: Returns the `Upgrades` for the faults `upgrade`, `downgrade`, `late_downgrade` and `finalize`.
        coordinator: Finds the node that a fault with the target "coordinator" hits, within a timeout in seconds. If it
            returns None, the fault hits `System.leader`.
    """

    running_origin: Callable[[PluginCluster, Sequence[ExistingObject]], RunningOrigin] = lambda *_: nullcontext()
    upgrades: Callable[[Cluster], Upgrades] | None = None
    coordinator: Callable[[Scenario, Cluster, float], Awaitable[str | None]] | None = None
