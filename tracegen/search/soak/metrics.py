"""The metrics of a soak test, for Prometheus and the dashboard of the harness."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, get_args

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, start_http_server

from tracegen.core.errors import HarnessError
from tracegen.search.soak.soaking import Result, Soaked

BOUNDS_S: Final = (2, 5, 10, 20, 30, 60, 120, 300)


class SoakMetrics:
    """Counts finished runs."""

    def __init__(self) -> None:
        self.registry = own = CollectorRegistry()
        self._runs = Counter("tracegen_runs", "Finished runs.", ("result",), registry=own)
        self._scenarios = Counter("tracegen_scenario_runs", "Finished runs.", ("scenario", "result"), registry=own)
        self._times = Histogram("tracegen_run_seconds", "Time to make and judge a run.", buckets=BOUNDS_S, registry=own)
        self._ended = Gauge("tracegen_last_run_time_seconds", "When the last run ended, since 1970.", registry=own)
        self._ended.set_to_current_time()
        for result in get_args(Result):
            self._runs.labels(result)

    def count(self, run: Soaked) -> None:
        """Record a finished run."""
        self._runs.labels(run.result).inc()
        self._scenarios.labels(run.scenario, run.result).inc()
        self._times.observe(run.seconds)
        self._ended.set_to_current_time()

    @contextmanager
    def served(self, address: str) -> Iterator[None]:
        """Serve the metrics at HOST:PORT within this context. Raises HarnessError."""
        host, _, port = address.rpartition(":")
        try:
            server, _ = start_http_server(int(port), host.strip("[]") or "127.0.0.1", self.registry)
        except (ValueError, OverflowError, OSError) as error:
            raise HarnessError(f"--metrics is {address!r}: {error}; use a free address, as 127.0.0.1:9464") from None
        try:
            yield
        finally:
            server.shutdown()
            server.server_close()
