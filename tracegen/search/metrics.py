"""The metrics of a long search, for Prometheus and the dashboard of the harness."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, get_args

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, start_http_server

from tracegen.core.errors import HarnessError
from tracegen.search.strategy import Outcome, Result

BOUNDS_S: Final = (2, 5, 10, 20, 30, 60, 120, 300)


class SearchMetrics:
    """The Prometheus metrics of a search: the number of runs by result and scenario, and their timing."""

    def __init__(self) -> None:
        self.registry = own = CollectorRegistry()
        self._runs = Counter("tracegen_runs", "Finished runs.", ("result",), registry=own)
        self._scenarios = Counter("tracegen_scenario_runs", "Finished runs.", ("scenario", "result"), registry=own)
        self._times = Histogram("tracegen_run_seconds", "Time to make and check a run.", buckets=BOUNDS_S, registry=own)
        self._ended = Gauge("tracegen_last_run_time_seconds", "When the last run ended, since 1970.", registry=own)
        self._ended.set_to_current_time()
        for result in get_args(Result):
            self._runs.labels(result)

    def count(self, run: Outcome, seconds: float) -> None:
        """Record a finished run and its duration. Its scenario is its name without the seed."""
        self._runs.labels(run.result).inc()
        self._scenarios.labels(run.name.rpartition("-")[0], run.result).inc()
        self._times.observe(seconds)
        self._ended.set_to_current_time()

    @contextmanager
    def served(self, address: str) -> Iterator[None]:
        """Serve the metrics over HTTP at `address`, given as HOST:PORT, for the duration of the `with` block.

        Raises:
            HarnessError: The address is invalid or cannot be bound.
        """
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
