"""`/_health` and `/_ready`: one list of checks for two questions, whether to restart a node and whether to use it.

The checks read what the node already knows. They touch neither disk nor network, so they answer when those hang.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final, Literal

import msgspec
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.api.http.exchange import Handler, Operation, Request, Response, json_response
from impl.api.http.routes import Route
from impl.base import metrics
from impl.base.environment import Clock
from impl.config.monitoring import HEALTH
from impl.origin.interface import TieredNode

LIVE: Final = "/_health"
READY: Final = "/_ready"

Status = Literal["healthy", "degraded", "unhealthy"]
_WORST_LAST: Final[tuple[Status, ...]] = ("healthy", "degraded", "unhealthy")
Checks = Mapping[str, tuple[Callable[[], str | None], Status]]
"""By name: a function that returns what is wrong, if anything, and the status in that case."""


class Checked(msgspec.Struct, frozen=True):
    """The result of one check. `message` is what is wrong, or ""."""

    name: str
    status: Status
    message: str
    duration_ms: float


class HealthReport(msgspec.Struct, frozen=True):
    """`status` is the worst of the checks."""

    status: Status
    timestamp: datetime
    checks: Sequence[Checked]


class HealthApi(Collector):
    """Serves these checks, also as a metric."""

    def __init__(self, checks: Checks, clock: Clock) -> None:
        self._checks = checks
        self._clock = clock

    def routes(self) -> tuple[Route, ...]:
        """Both routes. They have the name of `healthz`, so that one setting opens or closes all three."""
        return _route(LIVE, self._live), _route(READY, self._ready)

    def report(self) -> HealthReport:
        """Run all checks."""
        checks = [self._check(name) for name in self._checks]
        status = max((check.status for check in checks), key=_WORST_LAST.index)
        return HealthReport(status, datetime.fromtimestamp(self._clock.now_ms() / 1000, UTC), checks)

    def is_ready(self) -> bool:
        """Should clients use this node?"""
        return self.report().status != "unhealthy"

    def collect(self) -> Iterator[Metric]:
        """The checks, for Prometheus."""
        yield metrics.CHECK_FAILING.by({(each.name,): float(each.status != "healthy") for each in self.report().checks})

    async def _live(self, request: Request) -> Response:
        """Always 200: a restart cures none of the checks, and restarting a node without a quorum prolongs that."""
        return json_response(200, self.report())

    async def _ready(self, request: Request) -> Response:
        report = self.report()
        return json_response(503 if report.status == "unhealthy" else 200, report)

    def _check(self, name: str) -> Checked:
        find_problem, status = self._checks[name]
        began_s = self._clock.monotonic_s()
        problem = find_problem()
        duration_ms = round((self._clock.monotonic_s() - began_s) * 1000, 3)
        return Checked(name, status if problem else "healthy", problem or "", duration_ms)


def checks_of(node: TieredNode) -> Checks:
    """The checks of a running node. Anybody may see them, so they name no path, and not the origin."""

    def peers() -> str:
        return ", ".join(f"{each.node_id} is {each.status}" for each in node.members() if each.status != "healthy")

    def disks() -> str:
        return ", ".join(f"disk {disk}: {status}" for disk, status in node.disks().items() if status != "healthy")

    def origin() -> str:
        if (trouble := node.origin_trouble()) and trouble.is_fenced:
            return "the origin belongs to another site; if that site is lost, run `amberio recover`"
        if trouble and trouble.is_fence_unreadable:
            return "the origin's fence cannot be read, so writes are refused; see `amberio origin status`"
        return "" if trouble is None else "the origin cannot be used"

    return {
        "serving": (node.not_ready, "unhealthy"),
        "quorum": (node.no_quorum, "unhealthy"),
        "peers": (peers, "degraded"),
        "disks": (disks, "degraded"),
        "origin": (origin, "degraded"),
    }


def _route(path: str, handle: Handler) -> Route:
    return Route(path, dict.fromkeys(("GET", "HEAD"), Operation(HEALTH, handle)))
