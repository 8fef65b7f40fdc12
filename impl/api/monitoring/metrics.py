"""HTTP metrics, and `/_metrics` in the Prometheus text format.

Every request is counted, so counting is only a list index and an addition. The objects of the Prometheus library are
built when the metrics are scraped.
"""

import gc
import os
import resource
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

import structlog
from prometheus_client import CollectorRegistry, Metric
from prometheus_client.exposition import generate_latest
from prometheus_client.registry import Collector

from impl.api.http.body import BodyStream
from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.frontend import Frontend
from impl.api.http.routes import Route
from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.environment import Clock
from impl.config.monitoring import HEALTH
from impl.host.freed_memory import resident_bytes

UNINITIALISED: Final = "uninitialised"
"""The operation of any request to a node that still waits for the others."""
SLOW_S: Final = 1.0
DELAY_PROBE_S: Final = 0.5
METRICS: Final = "/_metrics"
CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

log = structlog.get_logger(__name__)


class Series(metrics.Distribution):
    """Requests of one operation and status: their latencies, and the bytes of both bodies."""

    __slots__ = ("received_bytes", "sent_bytes")

    def __init__(self) -> None:
        super().__init__(metrics.HTTP_REQUEST_SECONDS.bounds)
        self.received_bytes = 0
        self.sent_bytes = 0


class HttpMetrics(Collector):
    """Counts answered requests. Logs failed and slow ones, and every `log_every`-th (0: no others)."""

    def __init__(self, log_every: int = 0) -> None:
        self.log_every(log_every)
        self._series: dict[tuple[str, int], Series] = {}
        self._errors: dict[tuple[str, str], int] = {}

    def log_every(self, count: int) -> None:
        """From now on, log every `count`-th request; 0: only failed and slow ones."""
        self._log_every = self._until_log = count

    def responded(self, request: Request, operation: str, status: int, latency_s: float, sent_bytes: int) -> None:
        """Record a finished request (`Observer` of the HTTP layer)."""
        series = self._series.get((operation, status))
        if series is None:
            series = self._series[operation, status] = Series()
        series.add(latency_s)
        body = request.body
        series.received_bytes += body.received_bytes if isinstance(body, BodyStream) else len(body)
        series.sent_bytes += sent_bytes
        if request.error_code is not None:
            error = operation, request.error_code
            self._errors[error] = self._errors.get(error, 0) + 1
        if request.span is not None:
            request.span.end(request, operation, status)
        if status >= 500 or latency_s > SLOW_S or self._log_every:
            self._log(request, operation, status, latency_s, sent_bytes)

    def _log(self, request: Request, operation: str, status: int, latency_s: float, sent_bytes: int) -> None:
        worth_it = status >= 500 or latency_s > SLOW_S
        self._until_log -= 1
        if not worth_it and self._until_log > 0:
            return
        self._until_log = self._log_every
        is_expected = status == 503 and operation in (HEALTH, UNINITIALISED)  # as in every start of a cluster
        (log.warning if worth_it and not is_expected else log.info)(
            "request",
            method=request.method,
            path=request.path,
            operation=operation,
            status=status,
            latency_ms=round(latency_s * 1000, 3),
            sent_bytes=sent_bytes,
            request_id=request.request_id,
            **({} if request.span is None else request.span.ids),
        )

    def collect(self) -> Iterator[Metric]:
        """The HTTP metric families."""
        times = {(operation, str(status)): series for (operation, status), series in self._series.items()}
        yield metrics.HTTP_REQUEST_SECONDS.by(times)
        received, sent = Counter[tuple[str]](), Counter[tuple[str]]()
        for (operation, _), series in self._series.items():
            received[operation,] += series.received_bytes
            sent[operation,] += series.sent_bytes
        yield metrics.HTTP_RECEIVED_BYTES.by(received)
        yield metrics.HTTP_SENT_BYTES.by(sent)
        yield metrics.S3_ERRORS.by(self._errors)


def frontend_metrics(frontend: Frontend) -> Iterator[Metric]:
    """The open connections and requests of a frontend."""
    yield metrics.HTTP_IN_FLIGHT.of(frontend.in_flight)
    yield metrics.HTTP_UNREAD_BYTES.of(frontend.unread.bytes)
    yield metrics.DOCUMENT_BYTES.of(frontend.documents.held_bytes)
    yield metrics.HTTP_CONNECTIONS.of(len(frontend.connections))


class ProcessMetrics(Job):
    """Memory, CPU and files of this process, and the delay of its event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.tasks = (BackgroundTask("loop delay", self.measure_delay, every(clock, 0), waits_first=False),)
        self._started_s = clock.now_ms() / 1000
        self._delays = metrics.LOOP_DELAY_SECONDS.series()

    async def measure_delay(self) -> None:
        """The step of a background task: how much later than requested does a short sleep end?"""
        due_s = self._clock.monotonic_s() + DELAY_PROBE_S
        await self._clock.sleep(DELAY_PROBE_S)
        self._delays.add(max(0.0, self._clock.monotonic_s() - due_s))

    def collect(self) -> Iterator[Metric]:
        """The process metric families."""
        usage = resource.getrusage(resource.RUSAGE_SELF)
        peak_bytes = usage.ru_maxrss * 1024
        yield metrics.RESIDENT_BYTES.of(resident_bytes())
        yield metrics.RESIDENT_PEAK_BYTES.of(peak_bytes)
        yield metrics.CPU_SECONDS.of(usage.ru_utime + usage.ru_stime)
        yield metrics.START_TIME_SECONDS.of(self._started_s)
        yield metrics.MAX_FDS.of(resource.getrlimit(resource.RLIMIT_NOFILE)[0])
        with suppress(OSError):  # the listing needs a descriptor itself
            yield metrics.OPEN_FDS.of(len(os.listdir("/dev/fd")))  # noqa: PTH208 - thousands, only counted
        yield metrics.PYTHON_GC.by({(str(age),): each["collections"] for age, each in enumerate(gc.get_stats())})
        yield metrics.LOOP_DELAY_SECONDS.by({(): self._delays})


def metrics_route(collectors: Iterable[Collector]) -> Route:
    """The `/_metrics` route for these collectors."""
    registry = CollectorRegistry(auto_describe=False)
    for collector in collectors:
        registry.register(collector)

    async def scrape(request: Request) -> Response:
        text = generate_latest(registry)
        return Response(200, (("Content-Type", CONTENT_TYPE),), text, len(text))

    return Route(METRICS, {"GET": Operation("metrics", scrape)})
