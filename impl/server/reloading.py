"""Reloads parts of a running node's configuration on SIGHUP.

Each part that can change without a restart registers two functions. `load` reads and checks its files, in a thread, and
raises ConfigError to refuse them; the part then keeps its current state. `apply` puts the result into effect, on the
event loop, and must not fail. Changed settings that no part covers are logged: they need a restart.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final, Generic, TypeVar

import msgspec
import structlog
from prometheus_client import Metric

from impl import metrics
from impl.background import BackgroundTask, Job
from impl.config.settings import Settings
from impl.errors import AmberioError
from impl.host.control_threads import in_control_thread

CONFIGURATION: Final = "configuration"
Loaded = TypeVar("Loaded")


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
        self._started_with = settings
        self._reread = reread
        self._log = log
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

    def restart_needed(self) -> list[str]:
        """The settings that have changed since the start, and that no part applies."""
        return [key for key in changes(self._started_with, self.settings) if not self._covers(key)]

    async def _reload_settings(self) -> bool:
        if self._reread is None:
            return True
        reread = self._reread
        return await self._load(_Part(CONFIGURATION, lambda _: reread(), self._take_over))

    def _take_over(self, settings: Settings) -> None:
        self.settings = settings
        if changed := self.restart_needed():
            self._log.warning("restart needed", changed=", ".join(changed))

    def _covers(self, key: str) -> bool:
        return any(key == covered or key.startswith(f"{covered}.") for covered in self._covered)

    async def _load(self, part: _Part[Any]) -> bool:
        try:
            part.apply(await in_control_thread(lambda: part.load(self.settings)))
        except Exception as error:  # whatever failed, the node keeps its current state
            self._results[part.name, "refused"] += 1
            reasons = str(error).splitlines() if isinstance(error, AmberioError) else [repr(error)]
            for reason in reasons:
                self._log.error("reload refused", part=part.name, reason=reason, action="kept what was loaded before")
            self.refusals[part.name] = "; ".join(reasons)
            return False
        self.refusals.pop(part.name, None)
        self._results[part.name, "loaded"] += 1
        self._log.info("reloaded", part=part.name)
        return True

    def collect(self) -> Iterator[Metric]:
        """Counts of reloads by part and result."""
        yield metrics.RELOADS.by(self._results)


def changes(old: Settings, new: Settings) -> list[str]:
    """The settings that differ, by their names in the configuration file: `logging.level`, `initial_cluster.nodes`."""
    return [_in_the_file(key) for key in _differing("", old, new)]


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
