"""Starts and stops gRPC and OpenTelemetry if they are configured. Their libraries are imported only then."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from impl.access.auth import Verifier
from impl.api.grpc.metrics import GrpcMetrics
from impl.api.http.edge import Edge
from impl.api.http.routes import Route
from impl.api.s3.api import PATTERN
from impl.config.file import importing
from impl.config.settings import Settings
from impl.environment import RealClock
from impl.s3_errors import S3Error

if TYPE_CHECKING:
    from impl.api.grpc.server import GrpcServer
    from impl.api.monitoring.spans import Spans


class Extras:
    """The optional parts of one node. Starting one raises ConfigError if its library is missing."""

    def __init__(self, settings: Settings) -> None:
        self.grpc_metrics = GrpcMetrics()
        self._settings = settings
        self._grpc: GrpcServer | None = None
        self._spans: Spans | None = None

    def with_spans(self, routes: tuple[Route, ...], node_id: str, cluster_id: str) -> tuple[Route, ...]:
        """The routes, with a span around each request if there is a collector."""
        if not self._settings.opentelemetry.endpoint:
            return routes
        with importing("opentelemetry"):
            from impl.api.monitoring.spans import Spans
        self._spans = Spans(self._settings.opentelemetry, node_id, cluster_id)
        return self._spans.around(routes)

    async def start_grpc(
        self, edge: Edge, routes: Sequence[Route], is_ready: Callable[[], bool], verifier: Verifier
    ) -> None:
        """Serve gRPC on the connections of `edge`, through the very route that serves S3 there."""
        if not self._settings.grpc.enabled:
            return
        with importing("grpc"):
            from impl.api.grpc.server import GrpcServer
        (s3,) = (route for route in routes if route.pattern == PATTERN)
        self._grpc = GrpcServer(
            self._settings.grpc, edge, s3, is_ready, self.grpc_metrics, partial(_account_of, verifier)
        )
        await self._grpc.start()

    async def drain(self, drain_s: float) -> None:
        """Accept no more gRPC calls, and wait `drain_s` seconds at most for those in progress."""
        if self._grpc is not None:
            await self._grpc.stop(drain_s)

    async def close(self) -> None:
        """End all calls, and export the remaining spans."""
        await self.drain(0)
        if self._spans is not None:
            await asyncio.to_thread(self._spans.close)


async def _account_of(verifier: Verifier, metadata: Mapping[str, str]) -> str:
    """Wrong credentials count as none here. S3 refuses them, and records that."""
    headers = {name.encode(): value.encode() for name, value in metadata.items()}
    try:
        return (await verifier.verify("GET", "/", "", headers, RealClock().now_ms() / 1000)).identity.owner
    except S3Error:
        return ""
