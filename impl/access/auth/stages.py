"""Times the stages of SigV4 for a sample of the requests. The others read no clock."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Final, Literal

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics
from impl.environment import Clock

SAMPLE_EVERY: Final = 61
"""A prime, so that a client that repeats a few requests has each of them sampled."""

Stage = Literal["parse", "validate", "credential", "signature"]


class StageTimes(Collector):
    """The times of one verifier."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._requests = 0
        self._times = defaultdict[tuple[str], metrics.Distribution](metrics.SIGV4_STAGE_SECONDS.series)

    def begin(self) -> Callable[[Stage], None]:
        """A request begins. Returns what it calls at the end of each stage."""
        self._requests += 1
        return self._stopwatch() if self._requests % SAMPLE_EVERY == 1 else _untimed

    def collect(self) -> Iterator[Metric]:
        """The metric of the stages, for Prometheus."""
        yield metrics.SIGV4_STAGE_SECONDS.by(self._times)

    def _stopwatch(self) -> Callable[[Stage], None]:
        began_s = self._clock.monotonic_s()

        def passed(stage: Stage) -> None:
            nonlocal began_s
            self._times[stage,].add(self._clock.monotonic_s() - began_s)
            began_s = self._clock.monotonic_s()

        return passed


def _untimed(stage: Stage) -> None:
    """For a request that is not in the sample."""
