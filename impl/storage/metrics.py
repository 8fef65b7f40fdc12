"""Metrics of the register store for `/_metrics`: commits, fsync times, group sizes, queues."""

from collections.abc import Iterator
from typing import Protocol

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics


class Store(Protocol):
    @property
    def queued(self) -> tuple[int, int]: ...
    @property
    def cache_size(self) -> tuple[int, int]: ...


class StoreMetrics(Collector):
    """Counters of one register store."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._times = metrics.COMMIT_SECONDS.series()
        self._steps = 0
        self.corrupt_rows = 0

    def committed(self, steps: int, commit_s: float) -> None:
        """Count a group of `steps` that was committed, and the duration of its COMMIT."""
        self._steps += steps
        self._times.add(commit_s)

    def collect(self) -> Iterator[Metric]:
        """The metric families, as Prometheus expects them."""
        yield metrics.COMMIT_SECONDS.by({(): self._times})
        yield metrics.STEPS.of(self._steps)
        yield metrics.CORRUPT_ROWS.of(self.corrupt_rows)
        jobs, size_bytes = self._store.queued
        yield metrics.STEPS_QUEUED.of(jobs)
        yield metrics.STEPS_QUEUED_BYTES.of(size_bytes)
        entries, cache_bytes = self._store.cache_size
        yield metrics.CACHE_REGISTERS.of(entries)
        yield metrics.CACHE_BYTES.of(cache_bytes)
