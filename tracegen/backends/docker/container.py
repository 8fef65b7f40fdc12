"""The container of a node. Each start creates a new container, so that only the node's directories survive."""

import asyncio
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from tracegen.backends.docker.engine import engine_errors
from tracegen.core.cluster import NodeState
from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from docker.models.containers import Container

_KILLED_BY: Final = 128
"""The number that Docker adds to a signal's number to form the exit code of a process that the signal ended."""
T = TypeVar("T")


async def to_completion(work: Callable[[], T]) -> T:
    """Run `work` in a thread and return its result. If the caller is cancelled, first wait for `work` to finish.

    Otherwise `work` could create a container after the clean-up, and that container would never be removed.
    """
    task = asyncio.create_task(asyncio.to_thread(work))
    try:
        return await asyncio.shield(task)
    finally:
        await task


class NodeContainer:
    """A `NodeRunner` that runs a node in a new Docker container at each start.

    `launch` must start a container with the given command and environment. The container's output is appended to `log`
    after the node has ended. The methods raise `HarnessError` if Docker reports an error.
    """

    def __init__(self, launch: Callable[[Sequence[str], Mapping[str, str]], "Container"], log: Path) -> None:
        self._launch = launch
        self._log = log
        self._logged_bytes = 0
        self._container: Container | None = None

    async def start(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        self._container = await to_completion(lambda: self._launch(command, environment))
        self._logged_bytes = 0

    async def end(self, number: signal.Signals, timeout_s: float) -> int:
        container = self._current
        code = await asyncio.to_thread(self._end, number, timeout_s)
        self._container = None
        with engine_errors():
            await asyncio.to_thread(container.remove, force=True, v=True)
        return code

    def pause(self) -> None:
        with engine_errors():
            self._current.pause()

    def resume(self) -> None:
        with engine_errors():
            self._current.unpause()

    def state(self) -> NodeState:
        if self._container is None:
            return "gone"
        with engine_errors():
            self._container.reload()
        states: dict[str, NodeState] = {"running": "running", "paused": "paused"}
        return states.get(self._container.status, "gone")

    def exit_code(self) -> int:
        with engine_errors(), self._log.open("ab") as log:
            self._logged_bytes += log.write(self._current.logs()[self._logged_bytes :])
        code = int(self._current.attrs["State"]["ExitCode"])
        return _KILLED_BY - code if code > _KILLED_BY else code

    def memory(self) -> tuple[int, int]:
        """Return the size of the container's working set in bytes, and how often it has hit its memory limit."""
        with engine_errors():
            memory = cast(dict[str, Any], self._current.stats(stream=False, one_shot=True))["memory_stats"]
        pages = memory.get("stats", {})
        # cgroups 1 and 2 use different names
        own = pages.get("rss", pages.get("anon", 0)) + pages.get("mapped_file", pages.get("file_mapped", 0))
        return int(own), int(memory.get("failcnt", 0))

    def used_bytes(self) -> int:
        """Return the total memory that currently counts against the container's limit."""
        with engine_errors():
            return int(cast(dict[str, Any], self._current.stats(stream=False, one_shot=True))["memory_stats"]["usage"])

    def limit_memory(self, limit_bytes: int) -> None:
        with engine_errors():
            self._current.update(mem_limit=limit_bytes, memswap_limit=-1)

    def was_out_of_memory(self) -> bool:
        """Return whether the kernel has killed the container for lack of memory."""
        with engine_errors():
            self._current.reload()
        return bool(self._current.attrs["State"]["OOMKilled"])

    @property
    def _current(self) -> "Container":
        if self._container is None:
            raise HarnessError(f"{self._log.stem} has no container")
        return self._container

    def _end(self, number: signal.Signals, timeout_s: float) -> int:
        for each in (number, signal.SIGKILL):
            with suppress(HarnessError), engine_errors():  # it is gone already, or ignores the signal
                self._current.kill(each.name)
                self._current.wait(timeout=timeout_s)
            if self.state() == "gone":
                return self.exit_code()
        raise HarnessError(f"{self._log.stem} still runs {timeout_s:g} s after SIGKILL")
