"""The liveness probe `/_health` and the readiness probe `/_ready`, which report the same list of checks.

Liveness decides whether to restart a node, and readiness whether to send it requests. The checks read only what the
node already knows. They touch neither disk nor network, so they respond even when those hang.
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
from impl.origin.definition.interface import TieredNode

LIVE: Final = "/_health"
READY: Final = "/_ready"

Status = Literal["healthy", "degraded", "unhealthy"]
_WORST_LAST: Final[tuple[Status, ...]] = ("healthy", "degraded", "unhealthy")
Checks = Mapping[str, tuple[Callable[[], str | None], Status]]
"""A set of health checks, by name.

Each value pairs a function with the status to report if it finds a problem. The function returns a description of the
problem, or None or "" if there is none.
"""


class Checked(msgspec.Struct, frozen=True):
    """The result of one health check. `message` describes the problem, or is "" if there is none."""

    name: str
    status: Status
    message: str
    duration_ms: float


class HealthReport(msgspec.Struct, frozen=True):
    """The results of all health checks of a node. `status` is the worst status among them."""

    status: Status
    timestamp: datetime
    checks: Sequence[Checked]


class HealthApi(Collector):
    """The handlers of `/_health` and `/_ready`, and the Prometheus collector of the same checks."""

    def __init__(self, checks: Checks, clock: Clock) -> None:
        self._checks = checks
        self._clock = clock

    def routes(self) -> tuple[Route, ...]:
        """Return the routes of `/_health` and `/_ready`.

        They share their operation name with `healthz`, so that one setting controls access to all three.
        """
        return _route(LIVE, self._live), _route(READY, self._ready)

    def report(self) -> HealthReport:
        """Run all health checks, and return their results."""
        checks = [self._check(name) for name in self._checks]
        status = max((check.status for check in checks), key=_WORST_LAST.index)
        return HealthReport(status, datetime.fromtimestamp(self._clock.now_ms() / 1000, UTC), checks)

    def is_ready(self) -> bool:
        """Return whether clients should use this node, which is so unless a check reports "unhealthy"."""
        return self.report().status != "unhealthy"

    def collect(self) -> Iterator[Metric]:
        """Yield a metric that is 1 for each failing health check, and 0 for each passing one."""
        yield metrics.CHECK_FAILING.by({(each.name,): float(each.status != "healthy") for each in self.report().checks})

    async def _live(self, request: Request) -> Response:
        """Respond with the health report, always with status 200.

        A restart fixes none of the checks, and restarting a node that lacks a quorum only prolongs the outage.
        """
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
    """Return the health checks of a running node.

    Their messages may be public, so they reveal neither paths nor the location of the origin.
    """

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
