"""The interface through which a plug-in's own faults act on the cluster."""

import asyncio
import random
import time
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

from tracegen.core.calling import describe
from tracegen.core.cluster import PluginCluster
from tracegen.core.errors import HarnessError, NoEffect
from tracegen.core.history import Recorder

POLL_S: Final = 0.2
T = TypeVar("T")


class Control:
    """The handle with which a fault from `System.own_faults` stops, pauses and isolates nodes.

    The harness creates one for each injection, and calls the fault in a thread of its own. Methods take the names of
    nodes or helpers, block until they are done, and raise `HarnessError` if they fail. When the fault ends, the harness
    reconnects, resumes and restarts the nodes that it hit. The fault must undo anything else in a `finally` block.

    Example:
        def failover(self, control):
            old = self.leader()
            control.isolate(old)
            control.until("a new leader", lambda: self.leader() not in (None, old))
            return f"{old} was replaced"
    """

    def __init__(
        self, cluster: PluginCluster, recorder: Recorder, draw: random.Random, for_s: float, timeout_s: float
    ) -> None:
        self.draw = draw
        """The random generator for the fault's choices. It is derived from the run's seed, so choices repeat."""
        self.for_s = for_s
        """The planned duration of the fault, in seconds. It is only advice, and is not enforced."""
        self.hit: set[str] = set()
        """The names of the nodes that the fault has acted on. The harness reports and repairs these.

        Add a node before the fault ends it by other means than this class, or its exit counts as a crash.
        """
        self.is_interrupted = False
        """Whether the run is ending early. Then `until` gives up, so undo the fault in a `finally` block."""
        self._cluster = cluster
        self._recorder = recorder
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()

    def kill(self, node: str) -> None:
        """Kill a node with SIGKILL, and wait for its exit. Do nothing if the node is already down."""
        self._on(node, lambda node: None if self._cluster.state(node) == "gone" else self._cluster.kill(node))

    def stop(self, node: str) -> None:
        """Stop a node gracefully with `System.stop_signal`, and wait for its exit. Kill it if that takes too long.

        Raises:
            HarnessError: The node is already down.
        """
        self._on(node, self._cluster.terminate)

    def start(self, node: str) -> None:
        """Start a node that is down, and wait until it is ready.

        Raises:
            HarnessError: The node is already running, exits, or is not ready within `System.ready_s`.
        """
        self._on(node, self._cluster.start_node)

    def wipe(self, node: str) -> None:
        """Empty the data directory of a node that is down.

        Raises:
            HarnessError: The node is still running.
        """
        self._on(node, self._cluster.lose_disk)

    def retire(self, node: str) -> None:
        """Kill a node for the rest of the run. Its clients move to other nodes."""
        self.kill(node)
        self._cluster.retire(node)

    def pause(self, node: str) -> None:
        """Freeze a node, as SIGSTOP does, with its connections open. Raise `HarnessError` if the node is down."""
        self._on(node, self._cluster.pause)

    def resume(self, node: str) -> None:
        """Let a paused node continue. Do nothing if the node is down."""
        self._on(node, self._cluster.resume)

    def isolate(self, node: str, *others: str, stalls: bool = False) -> None:
        """Cut the network in both directions between a node and `others`, by default all other nodes and helpers.

        Connections are reset and refused until `heal` is called or the fault ends. If `stalls` is true, bytes are
        instead held back without an error, and arrive after the repair. Clients can still reach the node.
        """

        def cut(node: str) -> None:
            for other in set(others or self._cluster.members) - {node}:
                for wire in (self._cluster.wire(node, other), self._cluster.wire(other, node)):
                    (wire.stall if stalls else wire.cut)()

        self._on(node, cut)

    def heal(self) -> None:
        """Repair all network links in the cluster, undoing `isolate`. Stopped and paused nodes stay as they are."""
        self._run(lambda: self._cluster.open_links(self._cluster.members))

    def until(self, what: str, probe: Callable[[], T | None]) -> T:
        """Call `probe` repeatedly until it returns a true value, and return that value.

        An exception from the probe counts as false, because requests are expected to fail during a fault.

        Args:
            what: The awaited condition in words, such as "a new leader", for the error message.

        Raises:
            NoEffect: `System.ready_s` seconds have passed, or the run was interrupted.
        """
        end_s, reason = time.monotonic() + self._timeout_s, ""
        while time.monotonic() < end_s and not self.is_interrupted:
            try:
                if found := probe():
                    return found
            except Exception as error:  # requests are expected to fail during a fault
                reason = f"; the last error was {describe(error)}"
            time.sleep(POLL_S)
        raise NoEffect(f"timed out after {self._timeout_s:g} s waiting for {what}{reason}")

    def await_writes(self, count: int) -> None:
        """Wait until the system has acknowledged `count` more writes of clients.

        Raises:
            NoEffect: `System.ready_s` seconds have passed, or the run was interrupted.
        """
        wanted = self._recorder.writes_acknowledged + count
        self.until(f"{count} acknowledged writes", lambda: self._recorder.writes_acknowledged >= wanted)

    def _on(self, node: str, action: Callable[[str], Coroutine[Any, Any, object] | None]) -> None:
        if node not in self._cluster.members:
            raise HarnessError(f"{node!r} is not the name of a node; use one of {', '.join(self._cluster.members)}")
        self.hit.add(node)
        self._run(lambda: action(node))

    def _run(self, action: Callable[[], Coroutine[Any, Any, object] | None]) -> None:
        async def on_loop() -> None:
            if (pending := action()) is not None:
                await pending

        asyncio.run_coroutine_threadsafe(on_loop(), self._loop).result()
