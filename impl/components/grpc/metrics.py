"""The metrics of gRPC calls. A node serves them even without gRPC, so this module does not import the library."""

from collections import defaultdict
from collections.abc import Iterator, Sized

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.base import metrics


class GrpcMetrics(Collector):
    """The collector of gRPC metrics: the latency of finished calls, and the numbers of open calls and connections.

    `calls` and `connections` are live collections, whose lengths are read at each scrape.
    """

    def __init__(self, calls: Sized, connections: Sized) -> None:
        self.calls = calls
        self.connections = connections
        self._times = defaultdict[tuple[str, str], metrics.Distribution](metrics.GRPC_CALL_SECONDS.series)

    def count(self, method: str, code: str, latency_s: float) -> None:
        """Record the latency of a finished call, under its method and the name of its gRPC status code."""
        self._times[method, code].add(latency_s)

    def collect(self) -> Iterator[Metric]:
        """Yield the gRPC metric families."""
        yield metrics.GRPC_CALL_SECONDS.by(self._times)
        yield metrics.GRPC_IN_FLIGHT.of(len(self.calls))
        yield metrics.GRPC_CONNECTIONS.of(len(self.connections))
