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
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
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
"""Instead of an exit code: the process is to run its program again."""
CONFIGURATION: Final = "configuration"
Loaded = TypeVar("Loaded")


class StopSignals:
    """The steps, each an event that is set when the step begins: leave service, close the port, cut connections."""

    def __init__(self) -> None:
        self.leave = asyncio.Event()
        self.close = asyncio.Event()
        self.cut = asyncio.Event()
        self.restarts = False

    def restart(self) -> None:
        """Stop as after SIGTERM, in order to start again. A signal, before or after this, still ends the process."""
        if not self.leave.is_set():
            self.restarts = True
            self.leave.set()

    def listen(self, reload: Callable[[], None] | None = None) -> None:
        """Handle SIGTERM and SIGINT with `receive`, and SIGHUP with `reload`.

        SIGHUP stops the process if it cannot reload, or if the terminal that it was started in is gone.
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
        """Begin the next step."""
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


@dataclass(frozen=True, slots=True)
class _Part(Generic[Loaded]):
    name: str
    load: Callable[[Settings], Loaded]
    apply: Callable[[Loaded], None]


class Reloads(Job):
    """The parts that can be reloaded, and the settings that were last loaded.

    `reread` reads the configuration again; None if there is no file, and then the settings never change.
    """

    def __init__(
        self, settings: Settings, reread: Callable[[], Settings] | None, log: structlog.stdlib.BoundLogger
    ) -> None:
        self.settings = settings
        """The settings as last accepted; those that no part covers only take effect after a restart."""
        self.refusals: dict[str, str] = {}
        """Why the last load of a part was refused, by its name."""
        self.applied: Signal[[]] = Signal()
        self.reread: Signal[[]] = Signal()
        """`applied` is emitted after each part that was loaded, and `reread` after the configuration itself."""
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
        """Register a part. `covers` names the settings that it applies, such as `s3.credentials_file`."""
        self._parts.append(_Part(name, load, apply))
        self._covered.update(covers)

    def request(self) -> None:
        """Request a reload: the handler of SIGHUP. Requests during the start are handled after it."""
        self._requested.set()

    async def until_requested(self) -> None:
        """Wait for the next request."""
        await self._requested.wait()
        self._requested.clear()

    async def reload(self, only: str | None = None) -> bool:
        """Reload the configuration and then each part, or just the part named `only`. False if anything was refused."""
        async with self._running:
            is_accepted = only is not None or await self._reload_settings()
            for part in self._parts:
                if only is None or part.name == only:
                    is_accepted &= await self._load(part)
            return is_accepted

    def restart_needed(self, *, has_new_disk: bool) -> list[str]:
        """The settings that have changed since the start, and that no part applies."""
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
        """Counts of reloads by part and result."""
        yield metrics.RELOADS.by(self._results)


def changes(old: Settings, new: Settings) -> list[str]:
    """The settings that differ, by their names in the configuration file: `logging.level`, `initial_cluster.nodes`."""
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
    """`configuration` is that of the start, without secrets. `problems` are added to the node's report."""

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
        """`has_new_disk` says whether a start with some settings would add a disk to this node."""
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
        """The current metrics."""
        return Figures(self._metrics.collect())

    def other_requests(self) -> int:
        """The requests in progress, without the one that asks."""
        return max(0, self._in_flight() - 1)

    def diagnostics(self) -> Diagnostics:
        """What goes into a support bundle."""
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
        """Reload as on SIGHUP."""
        await self._reloads.reload()
        return Reloaded(list(self._reloads.refusals.values()), self._restart_needed(), await self._missing_keys())

    def restart(self) -> None:
        """Stop as on SIGTERM, and start again."""
        self._stop.restart()

    def _restart_needed(self) -> list[str]:
        return self._reloads.restart_needed(has_new_disk=self._has_new_disk(self._reloads.settings))

    def _warn_of_restart(self) -> None:
        if changed := self._restart_needed():
            self._reloads.log.warning("restart needed", changed=", ".join(changed))
