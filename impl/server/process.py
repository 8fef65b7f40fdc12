"""A node's process as the admin API sees it: its figures and diagnostics, its reload and its restart."""

import platform
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import apsw
import msgspec
from prometheus_client.exposition import generate_latest
from prometheus_client.registry import Collector

from impl.api.admin.nodes import Diagnostics, Reloaded
from impl.api.admin.reports import Figures
from impl.server.logging import recent_lines
from impl.server.reloading import Reloads
from impl.server.stopping import StopSignals

_URL: Final = re.compile(r"""\b([a-z]+://)(?:[^\s"/]*@)?([^\s"'/?\\]*)[^\s"\\]*""")


class NodeProcess:
    """`configuration` is that of the start, without secrets. `problems` are added to the node's report."""

    def __init__(
        self,
        configuration: Mapping[str, object],
        reloads: Reloads,
        stop: StopSignals,
        metrics: Collector,
        in_flight: Callable[[], int],
        problems: Callable[[], Sequence[str]],
    ) -> None:
        self._configuration = configuration
        self._reloads = reloads
        self._stop = stop
        self._metrics = metrics
        self._in_flight = in_flight
        self.problems = problems

    def figures(self) -> Figures:
        """The present metrics."""
        return Figures(self._metrics.collect())

    def other_requests(self) -> int:
        """The requests in progress, without the one that asks."""
        return max(0, self._in_flight() - 1)

    def diagnostics(self) -> Diagnostics:
        """What goes into a support bundle."""
        versions = {
            "amberio": version(),
            "python": platform.python_version(),
            "sqlite": apsw.sqlite_lib_version(),
            "system": f"{platform.system()} {platform.release()} {platform.machine()}",
        }
        configuration = msgspec.json.decode(_only_hosts(msgspec.json.encode(self._configuration).decode()))
        log = [_only_hosts(line) for line in recent_lines()]
        return Diagnostics(versions, configuration, generate_latest(self._metrics).decode(), log)

    async def reload(self) -> Reloaded:
        """Reload as on SIGHUP."""
        await self._reloads.reload()
        return Reloaded(list(self._reloads.refusals.values()), self._reloads.restart_needed())

    def restart(self) -> None:
        """Stop as on SIGTERM, and start again."""
        self._stop.restart()


def _only_hosts(text: str) -> str:
    """The text with each URL cut down to its host: the rest may be a password, or a webhook's token."""
    return _URL.sub(r"\1\2", text)


def version() -> str:
    """The version of the installed package."""
    from importlib import metadata  # late: slow to import

    try:
        return metadata.version("amberio")
    except metadata.PackageNotFoundError:
        return "not installed as a package"
