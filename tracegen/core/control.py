"""What a system's own fault can do to the cluster. Its methods block, and raise HarnessError if they fail."""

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
    """Given to a fault of `System.own_faults`. Afterwards the harness reconnects and restarts the nodes that it hit."""

    def __init__(
        self, cluster: PluginCluster, recorder: Recorder, draw: random.Random, for_s: float, timeout_s: float
    ) -> None:
        self.draw = draw
        """For the fault's choices; it depends only on the run's seed."""
        self.for_s = for_s
        """How long a built-in fault would last."""
        self.hit: set[str] = set()
        """The nodes that the fault has touched, for the report."""
        self.is_interrupted = False
        """Whether the run is ending early. Then `until` gives up, so undo the fault in a `finally` block."""
        self._cluster = cluster
        self._recorder = recorder
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()

    def kill(self, node: str) -> None:
        """SIGKILL, unless the node is down already."""
        self._on(node, lambda node: None if self._cluster.state(node) == "gone" else self._cluster.kill(node))

    def stop(self, node: str) -> None:
        """Stop a node gracefully."""
        self._on(node, self._cluster.terminate)

    def start(self, node: str) -> None:
        """Start a node that is down, and wait until it is ready."""
        self._on(node, self._cluster.start_node)

    def wipe(self, node: str) -> None:
        """Empty the data directory of a node that is down."""
        self._on(node, self._cluster.lose_disk)

    def retire(self, node: str) -> None:
        """Kill a node for the rest of the run. Its clients move to other nodes."""
        self.kill(node)
        self._cluster.retire(node)

    def pause(self, node: str) -> None:
        self._on(node, self._cluster.pause)

    def resume(self, node: str) -> None:
        self._on(node, self._cluster.resume)

    def isolate(self, node: str, *others: str, stalls: bool = False) -> None:
        """Reset and refuse all connections between a node and these others: by default, all nodes and helpers.

        With `stalls`, their bytes are held back instead, without an error, and arrive when the links are opened.
        """

        def cut(node: str) -> None:
            for other in set(others or self._cluster.members) - {node}:
                for wire in (self._cluster.wire(node, other), self._cluster.wire(other, node)):
                    (wire.stall if stalls else wire.cut)()

        self._on(node, cut)

    def heal(self) -> None:
        """Open all links."""
        self._run(lambda: self._cluster.open_links(self._cluster.members))

    def until(self, what: str, probe: Callable[[], T | None]) -> T:
        """Poll until `probe` returns something true, and return that. Raises NoEffect after `System.ready_s`."""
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
        """Wait until this many further writes of clients have been acknowledged. Raises NoEffect as `until` does."""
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
