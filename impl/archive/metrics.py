"""Metrics of an archive for `/_metrics`: requests by outcome, latency, bytes, retries, queue length, circuit state."""

from collections import Counter
from collections.abc import Iterator
from typing import Final, Protocol

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.archive.retries import State
from impl.metrics import Distribution

OK: Final = "ok"
CANCELLED: Final = "cancelled"
STATES: Final[tuple[State, ...]] = ("closed", "half-open", "open")


class Pressure(Protocol):
    """The current load of an archive."""

    @property
    def in_flight(self) -> int: ...
    @property
    def waiting(self) -> int: ...
    @property
    def circuit(self) -> State: ...
    @property
    def retries_left(self) -> float: ...


class ArchiveMetrics(Collector):
    """Counters of one archive. `pressure` is set by an archive that can report its load."""

    def __init__(self) -> None:
        self.pressure: Pressure | None = None
        self.sent_bytes = 0
        self.received_bytes = 0
        self.corrupted = 0
        self.uploads_left = 0
        self.opened = 0
        self._requests: Counter[tuple[str, str]] = Counter()
        self._retries: Counter[str] = Counter()
        self._times: dict[str, Distribution] = {}

    def record(self, operation: str, outcome: str, seconds: float) -> None:
        """Count a request that took so many seconds; `outcome` is `OK`, `CANCELLED`, or an error's code."""
        self._requests[operation, outcome] += 1
        self._times.setdefault(operation, metrics.ARCHIVE_SECONDS.series()).add(seconds)

    def retried(self, operation: str) -> None:
        """Count a request that is about to be sent again."""
        self._retries[operation] += 1

    def requests(self, operation: str | None = None) -> int:
        """The number of requests sent, for one operation or for all."""
        return sum(count for (what, _), count in self._requests.items() if operation in (None, what))

    def collect(self) -> Iterator[Metric]:
        """All metric families of the archive, for Prometheus."""
        yield metrics.ARCHIVE_REQUESTS.by(self._requests)
        yield metrics.ARCHIVE_SECONDS.by({(operation,): times for operation, times in self._times.items()})
        yield metrics.ARCHIVE_RETRIES.by({(operation,): count for operation, count in self._retries.items()})
        yield metrics.ARCHIVE_SENT_BYTES.of(self.sent_bytes)
        yield metrics.ARCHIVE_RECEIVED_BYTES.of(self.received_bytes)
        yield metrics.ARCHIVE_CORRUPTED.of(self.corrupted)
        yield metrics.ARCHIVE_UPLOADS_LEFT.of(self.uploads_left)
        yield metrics.ARCHIVE_CIRCUIT_OPENED.of(self.opened)
        if self.pressure is not None:
            yield from _gauges(self.pressure)


def _gauges(pressure: Pressure) -> Iterator[Metric]:
    yield metrics.ARCHIVE_IN_FLIGHT.of(pressure.in_flight)
    yield metrics.ARCHIVE_WAITING.of(pressure.waiting)
    yield metrics.ARCHIVE_RETRIES_LEFT.of(pressure.retries_left)
    yield metrics.ARCHIVE_CIRCUIT.by({(state,): float(state == pressure.circuit) for state in STATES})
