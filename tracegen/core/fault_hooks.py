"""The optional part of `System` with which faults find their targets and moments, and prove their effect."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from tracegen.core.control import Control
from tracegen.core.node import Node


class FaultHooks:
    """The members of `System` that tell faults about the system, or add faults. Each can be overridden alone."""

    manifest: str | Path | None  # `System` provides it
    data_files: Sequence[str] = ("**/*",)
    """The files that `bit_flip`, `truncate` and `rollback` choose from: glob patterns relative to `Node.data`."""

    def leader(self) -> str | None:
        """Return the name of the current leader, or None if there is none, which is the default.

        When faults take turns, every second fault of a kind that hits a single node is aimed at the leader. So are
        faults with the target "coordinator".
        """
        return None

    def wall_clock_s(self, node: Node) -> float | None:
        """Ask a node for its wall-clock time, and return it in seconds since 1970.

        Clock faults need this to prove their effect. The default, None, means that the plug-in cannot report the time.
        """
        return None

    def event(self, node: Node, line: str) -> Mapping[str, object] | None:
        """Convert one line of a node's log to a trace event (a JSON object), or return None if it has no event.

        If `manifest` is set, the harness calls this for each complete line, without its newline, whenever it checks
        the run. The method is not needed if the manifest reads the logs itself, or if the nodes write their events to
        `node.traces`. If faults wait for events, each line is also converted during the run, so the method must then
        be quick and keep no state.
        """
        return None

    def own_faults(self) -> Mapping[str, Callable[[Control], str]]:
        """Return the plug-in's own faults, as functions by name. `faults` and scenarios may use these names.

        Each function gets a `Control`, injects its fault, and returns a non-empty description of the evidence that it
        took effect. Otherwise it raises `NoEffect`. The harness then reconnects and restarts the nodes that the fault
        hit. An own fault replaces a built-in fault of the same name.
        """
        return {}

    @property
    def converts_logs(self) -> bool:
        """Whether the plug-in has a manifest, and its own method `event`."""
        return self.manifest is not None and getattr(self.event, "__func__", None) is not FaultHooks.event
