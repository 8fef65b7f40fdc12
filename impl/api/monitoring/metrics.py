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
"""The operation name under which requests are counted while a new node still waits for the other nodes."""
SLOW_S: Final = 1.0
DELAY_PROBE_S: Final = 0.5
METRICS: Final = "/_metrics"
CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

log = structlog.get_logger(__name__)


class Series(metrics.Distribution):
    """The latency histogram and the body byte counts of the requests with one operation and status."""

    __slots__ = ("received_bytes", "sent_bytes")

    def __init__(self) -> None:
        super().__init__(metrics.HTTP_REQUEST_SECONDS.bounds)
        self.received_bytes = 0
        self.sent_bytes = 0


class HttpMetrics(Collector):
    """The collector that counts finished HTTP requests, and logs some of them.

    Slow requests and those with a 5xx status are always logged. Of the others, one in `log_every` is logged, or none if
    that is 0.
    """

    def __init__(self, log_every: int = 0) -> None:
        self.log_every(log_every)
        self._series: dict[tuple[str, int], Series] = {}
        self._errors: dict[tuple[str, str], int] = {}

    def log_every(self, count: int) -> None:
        """Log one in `count` ordinary requests from now on. If it is 0, log only failed and slow requests."""
        self._log_every = self._until_log = count

    def responded(self, request: Request, operation: str, status: int, latency_s: float, sent_bytes: int) -> None:
        """Count a finished request, end its span, and log it if it failed, was slow or is sampled."""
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
        """Yield the metrics of HTTP latencies, body bytes and S3 errors."""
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
    """Yield the gauges of a frontend's open connections, its requests in progress, and their memory."""
    yield metrics.HTTP_IN_FLIGHT.of(frontend.in_flight)
    yield metrics.HTTP_UNREAD_BYTES.of(frontend.unread.bytes)
    yield metrics.DOCUMENT_BYTES.of(frontend.documents.held_bytes)
    yield metrics.HTTP_CONNECTIONS.of(len(frontend.connections))


class ProcessMetrics(Job):
    """The collector of this process's memory, CPU time, open files and event loop delay."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.tasks = (BackgroundTask("loop delay", self.measure_delay, every(clock, 0), waits_first=False),)
        self._started_s = clock.now_ms() / 1000
        self._delays = metrics.LOOP_DELAY_SECONDS.series()

    async def measure_delay(self) -> None:
        """Sleep briefly, and record by how much the sleep overran as one sample of the event loop's delay."""
        due_s = self._clock.monotonic_s() + DELAY_PROBE_S
        await self._clock.sleep(DELAY_PROBE_S)
        self._delays.add(max(0.0, self._clock.monotonic_s() - due_s))

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics of memory, CPU time, file descriptors, garbage collection and event loop delay."""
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
    """Return the route `/_metrics`, which serves the collectors' metrics in the Prometheus text format."""
    registry = CollectorRegistry(auto_describe=False)
    for collector in collectors:
        registry.register(collector)

    async def scrape(request: Request) -> Response:
        text = generate_latest(registry)
        return Response(200, (("Content-Type", CONTENT_TYPE),), text, len(text))

    return Route(METRICS, {"GET": Operation("metrics", scrape)})
