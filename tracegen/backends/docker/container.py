"""The container of any node: start and stop, state and memory. A subclass creates it."""

import signal
from typing import TYPE_CHECKING, Final

from tracegen.backends.docker.engine import understood
from tracegen.core.cluster import NodeState
from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from docker import DockerClient
    from docker.models.containers import Container

END_S: Final = 60
_KILLED_BY: Final = 128
"""If a signal ends a process, the engine reports this number plus the signal's as its exit code."""


class ControlledContainer:
    """A node's container. Its methods block, and raise HarnessError."""

    def __init__(self, client: "DockerClient", node: str) -> None:
        self.client = client
        self.node = node
        self.end_is_wanted = True
        self._container: Container | None = None

    def start(self) -> None:
        if not self.is_gone():
            raise HarnessError(f"{self.node} runs already; it cannot be started")
        self.end_is_wanted = False
        with understood():
            self._made.start()

    def end(self, number: signal.Signals) -> int:
        """Send this signal and wait. Returns the exit code as for a process: negative if a signal ended it."""
        if self.is_gone():
            raise HarnessError(f"{self.node} is gone: it cannot get {number.name}")
        self.end_is_wanted = True
        with understood():
            self._made.kill(number.name)
            try:
                code = int(self._made.wait(timeout=END_S)["StatusCode"])
            except OSError as error:  # from requests: the time-out
                raise HarnessError(f"{self.node} still runs {END_S} s after {number.name}") from error
        return _KILLED_BY - code if code > _KILLED_BY else code

    def pause(self) -> None:
        self._must_be("running", "be paused")
        with understood():
            self._made.pause()

    def resume(self) -> None:
        self._must_be("paused", "be resumed")
        with understood():
            self._made.unpause()

    def state(self) -> NodeState:
        """As the engine reports it now."""
        if self._container is None:
            return "gone"
        with understood():
            self._container.reload()
        match self._container.status:
            case "running":
                return "running"
            case "paused":
                return "paused"
        return "gone"

    def is_gone(self) -> bool:
        return self.state() == "gone"

    def has_died(self) -> bool:
        """Did it end without being asked to?"""
        return not self.end_is_wanted and self.is_gone()

    def exit_code(self) -> int:
        return int(self._made.attrs["State"]["ExitCode"])

    def memory(self) -> tuple[int, int]:
        """The size of its working set in bytes, and how often it has hit its memory limit so far."""
        with understood():
            memory = self.client.api.stats(str(self._made.id), stream=False, one_shot=True)["memory_stats"]
        pages = memory.get("stats", {})
        # cgroups 1 and 2 use different names
        own = pages.get("rss", pages.get("anon", 0)) + pages.get("mapped_file", pages.get("file_mapped", 0))
        return int(own), int(memory.get("failcnt", 0))

    def limit_memory(self, limit_bytes: int) -> None:
        """Set its memory limit."""
        with understood():
            self.client.api.update_container(str(self._made.id), mem_limit=limit_bytes, memswap_limit=-1)

    def was_out_of_memory(self) -> bool:
        """Did the kernel kill it for lack of memory?"""
        with understood():
            self._made.reload()
        return bool(self._made.attrs["State"]["OOMKilled"])

    @property
    def _made(self) -> "Container":
        if self._container is None:
            raise HarnessError(f"{self.node} has no container yet")
        return self._container

    def _must_be(self, wanted: NodeState, what: str) -> None:
        found = self.state()
        if found != wanted:
            raise HarnessError(f"{self.node} is {found}: it cannot {what}")
