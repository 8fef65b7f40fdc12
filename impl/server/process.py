"""How operators control a server's process, by signals or through the admin API: stop, restart, reload, diagnostics.

A server stops in steps, each of which the next signal cuts short. SIGTERM starts the lame-duck phase: it still serves,
but its health check returns 503 and every response closes its connection, so that load balancers and clients leave.
Then it closes its ports and finishes the requests in flight, and finally cuts the remaining connections. SIGINT comes
from a person at a terminal, and skips the lame-duck phase.

SIGHUP reloads the configuration. Each part that can change without a restart registers two functions. `load` reads and
checks its files, in a thread, and raises ConfigError to refuse them; the part then keeps its current state. `apply`
puts the result into effect, on the event loop, and must not fail. Changed settings that no part covers are logged: they
need a restart.
"""

import asyncio
import os
import platform
import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import CoroutineType
from typing import Any, Final, Generic, TypeVar

import apsw
import msgspec
import structlog
from msgspec.structs import replace
from prometheus_client import Metric
from prometheus_client.exposition import generate_latest
from prometheus_client.registry import Collector

from impl.api.admin.nodes import Diagnostics, Reloaded
from impl.api.admin.reports import Figures
from impl.base import metrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError
from impl.base.signals import Signal
from impl.config.secret_values import only_hosts
from impl.config.settings import Settings
from impl.host.control_threads import in_control_thread
from impl.host.release import release
from impl.server.logging import recent_lines

STANDARD_INPUT: Final = 0
RESTART: Final = -1
"""A special exit code that makes the process execute its program again instead of exiting."""
CLOSING_S: Final = 60.0
"""The time that a stopping server gets, beyond its lame-duck phase and its drain, to close its jobs and disks."""
CONFIGURATION: Final = "configuration"
Loaded = TypeVar("Loaded")


class StopSignals:
    """The progress of a server's shutdown, as three events that successive signals set.

    Attributes:
        leave: Set when the server must start to fail health checks, while it still serves requests.
        close: Set when the server must close its ports and finish the requests in flight.
        cut: Set when the server must cut the remaining connections.
        restarts: Whether the process starts again after it has stopped.
    """

    def __init__(self) -> None:
        self.leave = asyncio.Event()
        self.close = asyncio.Event()
        self.cut = asyncio.Event()
        self.restarts = False

    def restart(self) -> None:
        """Request a graceful stop followed by a new start. An earlier or later stop signal cancels the restart."""
        if not self.leave.is_set():
            self.restarts = True
            self.leave.set()

    def listen(self, reload: Callable[[], None] | None = None) -> None:
        """Install signal handlers, so that SIGTERM and SIGINT call `receive`, and SIGHUP calls `reload`.

        SIGHUP stops the process instead if `reload` is None, or if the process has lost the terminal in which it
        started.
        """
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.receive, number)
        had_terminal = os.isatty(STANDARD_INPUT)

        def hang_up() -> None:
            if reload is None or (had_terminal and not os.isatty(STANDARD_INPUT)):
                self.receive(signal.SIGINT)
            else:
                reload()

        loop.add_signal_handler(signal.SIGHUP, hang_up)

    def receive(self, number: signal.Signals) -> None:
        """Advance the shutdown by one step in response to a signal. SIGINT also skips the lame-duck phase."""
        self.restarts = False
        following = next((step for step in (self.leave, self.close, self.cut) if not step.is_set()), None)
        if following is not None:
            following.set()
        if number == signal.SIGINT:
            self.close.set()


async def first_of(*events: asyncio.Event, timeout_s: float | None = None) -> None:
    """Wait until one of the events is set, for at most `timeout_s`."""
    waiting = [asyncio.ensure_future(event.wait()) for event in events]
    await asyncio.wait(waiting, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    for waiter in waiting:
        waiter.cancel()


async def finishes(shutdown: Coroutine[Any, Any, None], timeout_s: float) -> bool:
    """Run a server's shutdown, and return whether it has finished within `timeout_s`. Its errors propagate.

    If it has not, the place at which each task waits is logged. The process can then exit as if it had been killed,
    which loses no acknowledged write.
    """
    task = asyncio.create_task(shutdown)
    await asyncio.wait([task], timeout=timeout_s)
    if task.done():
        task.result()
    else:
        tasks = sorted({" > ".join(_awaited_by(each.get_coro())) for each in asyncio.all_tasks()})
        structlog.get_logger("amberio").error("the shutdown hangs, and is abandoned", waited_s=timeout_s, tasks=tasks)
    return task.done()


def _awaited_by(coroutine: object) -> Iterator[str]:
    """Yield the function and line of a coroutine, and of each coroutine in which it waits."""
    while isinstance(coroutine, CoroutineType) and coroutine.cr_frame is not None:
        yield f"{coroutine.__qualname__}:{coroutine.cr_frame.f_lineno}"
        coroutine = coroutine.cr_await


@dataclass(frozen=True, slots=True)
class _Part(Generic[Loaded]):
    name: str
    load: Callable[[Settings], Loaded]
    apply: Callable[[Loaded], None]


class Reloads(Job):
    """The job that reloads the configuration, and applies it to the parts of the server that have registered.

    `reread` is a function that loads the configuration file again. If it is None, there is no file, and the settings
    never change.
    """

    def __init__(
        self, settings: Settings, reread: Callable[[], Settings] | None, log: structlog.stdlib.BoundLogger
    ) -> None:
        self.settings = settings
        """The most recently accepted settings. Changes that no registered part applies need a restart."""
        self.refusals: dict[str, str] = {}
        """The error message of each part whose most recent reload was refused, by the part's name."""
        self.applied: Signal[[]] = Signal()
        """The signal that is emitted after the state of a part has been replaced."""
        self.reread: Signal[[]] = Signal()
        """The signal that is emitted after the configuration file has been read again and accepted."""
        self._started_with = settings
        self._reread = reread
        self.log = log
        self.tasks = (BackgroundTask("reloading", self.reload, self.until_requested, waits_first=True),)
        self._parts: list[_Part[Any]] = []
        self._covered: set[str] = set()
        self._requested = asyncio.Event()
        self._results: Counter[tuple[str, str]] = Counter()
        self._running = asyncio.Lock()

    def register(
        self,
        name: str,
        load: Callable[[Settings], Loaded],
        apply: Callable[[Loaded], None],
        covers: tuple[str, ...] = (),
    ) -> None:
        """Register a part of the server whose configuration can change without a restart.

        Args:
            name: The part's name in logs and metrics.
            load: Reads and validates the new state, in a thread. If it raises, the part keeps its current state.
            apply: Puts the result of `load` into effect, on the event loop. It must not fail.
            covers: The keys or sections that the part applies, such as `s3.credentials_file`.
        """
        self._parts.append(_Part(name, load, apply))
        self._covered.update(covers)

    def request(self) -> None:
        """Schedule a reload, as the handler of SIGHUP. A request made during startup is handled afterwards."""
        self._requested.set()

    async def until_requested(self) -> None:
        """Wait until a reload is requested, and clear the request."""
        await self._requested.wait()
        self._requested.clear()

    async def reload(self, only: str | None = None) -> bool:
        """Reload the configuration file and every registered part, and return whether all were accepted.

        If `only` names a part, just that part is reloaded, with the current settings.
        """
        async with self._running:
            is_accepted = only is not None or await self._reload_settings()
            for part in self._parts:
                if only is None or part.name == only:
                    is_accepted &= await self._load(part)
            return is_accepted

    def trouble(self) -> str | None:
        """Return a message that names the parts whose last reload was refused, or None. The message may be public."""
        parts = ", ".join(self.refusals)
        return f"a reload was refused ({parts}), so earlier settings are in force; see the log" if parts else None

    def restart_needed(self, *, has_new_disk: bool) -> list[str]:
        """Return the keys of the settings that have changed since the start and take effect only after a restart.

        Changes to disks and weights count only if `has_new_disk` is true.
        """
        old, new = self._started_with, self.settings
        if not has_new_disk:  # a node's disks are those of its disk table, whatever else the list says
            old, new = _without_disks(old), _without_disks(new)
        return [key for key in changes(old, new) if not self._covers(key)]

    async def _reload_settings(self) -> bool:
        if self._reread is None:
            return True
        reread = self._reread
        return await self._load(_Part(CONFIGURATION, lambda _: reread(), self._take_over))

    def _take_over(self, settings: Settings) -> None:
        self.settings = settings
        self.reread.emit()

    def _covers(self, key: str) -> bool:
        return any(key == covered or key.startswith(f"{covered}.") for covered in self._covered)

    async def _load(self, part: _Part[Any]) -> bool:
        try:
            part.apply(await in_control_thread(lambda: part.load(self.settings)))
        except Exception as error:  # whatever failed, the node keeps its current state
            self._results[part.name, "refused"] += 1
            reasons = str(error).splitlines() if isinstance(error, AmberioError) else [repr(error)]
            for reason in reasons:
                self.log.error(
                    "reload refused", part=part.name, reason=reason, action="kept the previous configuration"
                )
            self.refusals[part.name] = "; ".join(reasons)
            return False
        self.applied.emit()
        self.refusals.pop(part.name, None)
        self._results[part.name, "loaded"] += 1
        self.log.info("reloaded", part=part.name)
        return True

    def collect(self) -> Iterator[Metric]:
        """Yield the metric that counts reloads by part and result."""
        yield metrics.RELOADS.by(self._results)


def changes(old: Settings, new: Settings) -> list[str]:
    """Return the configuration keys whose values differ, such as `logging.level` or `initial_cluster.nodes`."""
    return [_in_the_file(key) for key in _differing("", old, new)]


def _without_disks(settings: Settings) -> Settings:
    return replace(settings, nodes=tuple(replace(node, disks=(), weight=None) for node in settings.nodes))


def _differing(key: str, old: object, new: object) -> Iterator[str]:
    if old == new:
        return
    if isinstance(old, msgspec.Struct) and type(old) is type(new):
        for name in old.__struct_fields__:
            yield from _differing(f"{key}.{name}".lstrip("."), getattr(old, name), getattr(new, name))
    else:
        yield key


def _in_the_file(key: str) -> str:
    section = key.partition(".")[0]
    return f"initial_cluster.{key}" if section in ("nodes", "replication") else key


class ServerProcess:
    """The admin API's access to the server process: metrics, diagnostics, reloading and restarting.

    Args:
        configuration: The configuration with which the server started, without secrets.
        problems: Returns messages to add to the node's status report.
        has_new_disk: Returns whether a start with the given settings would add a disk to this node.
    """

    def __init__(
        self,
        configuration: Mapping[str, object],
        reloads: Reloads,
        stop: StopSignals,
        metrics: Collector,
        in_flight: Callable[[], int],
        problems: Callable[[], Sequence[str]],
        missing_keys: Callable[[], Awaitable[list[str]]],
        has_new_disk: Callable[[Settings], bool],
    ) -> None:
        self._has_new_disk = has_new_disk
        self._missing_keys = missing_keys
        self._configuration = configuration
        self._reloads = reloads
        self._stop = stop
        self._metrics = metrics
        self._in_flight = in_flight
        self.problems = problems
        reloads.reread.subscribe(self._warn_of_restart)

    def figures(self) -> Figures:
        """Return a snapshot of the current metrics."""
        return Figures(self._metrics.collect())

    def other_requests(self) -> int:
        """Return the number of requests in progress, excluding the caller's own."""
        return max(0, self._in_flight() - 1)

    def diagnostics(self) -> Diagnostics:
        """Return the software versions, redacted configuration, metrics and recent log for a support bundle."""
        versions = {
            "amberio": release(),
            "python": platform.python_version(),
            "sqlite": apsw.sqlite_lib_version(),
            "system": f"{platform.system()} {platform.release()} {platform.machine()}",
        }
        configuration = msgspec.json.decode(only_hosts(msgspec.json.encode(self._configuration).decode()))
        log = [only_hosts(line) for line in recent_lines()]
        return Diagnostics(versions, configuration, generate_latest(self._metrics).decode(), log)

    async def reload(self) -> Reloaded:
        """Reload the configuration as SIGHUP does.

        The result lists the errors, the changed settings that need a restart, and the master keys that are missing.
        """
        await self._reloads.reload()
        return Reloaded(list(self._reloads.refusals.values()), self._restart_needed(), await self._missing_keys())

    def restart(self) -> None:
        """Request a graceful stop, as SIGTERM does, followed by a new start."""
        self._stop.restart()

    def _restart_needed(self) -> list[str]:
        return self._reloads.restart_needed(has_new_disk=self._has_new_disk(self._reloads.settings))

    def _warn_of_restart(self) -> None:
        if changed := self._restart_needed():
            self._reloads.log.warning("restart needed", changed=", ".join(changed))
