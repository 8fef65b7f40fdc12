"""Plugs the gRPC API into a server. The library of gRPC is imported only if the API is enabled."""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Final

from prometheus_client import Metric

from impl.api.s3.api import PATTERN
from impl.base.s3_errors import S3Error
from impl.components.grpc.metrics import GrpcMetrics
from impl.components.grpc.settings import GrpcSettings
from impl.components.interface import Component, Host, Listening, Ports, RunningComponent
from impl.config.extras import importing


class GrpcComponent(Component):
    """The component that provides the gRPC API, which translates each call into a request to the S3 API."""

    settings_sections = (GrpcSettings,)

    def build(self, host: Host) -> RunningComponent:
        return RunningGrpc(host)


class RunningGrpc(RunningComponent):
    """The gRPC API of one server, which takes over the HTTP/2 connections that arrive at the client ports.

    If the API is disabled, its metrics are still reported, as zero.
    """

    def __init__(self, host: Host) -> None:
        super().__init__()
        self._host = host
        self._metrics = GrpcMetrics((), ())

    async def listen(self, ports: Ports) -> Listening | None:
        if not (settings := self._host.settings.of(GrpcSettings)).enabled:
            return None
        with importing("grpc"):
            from impl.components.grpc.server import GrpcServer
        (s3,) = (route for route in ports.routes if route.pattern == PATTERN)
        server = GrpcServer(settings, ports.frontend, s3, ports.is_ready, partial(_account_of, self._host))
        self._metrics = server.metrics
        ports.closing.push_async_callback(server.stop, 0)
        return Listening(server.stop, http2=await server.start(), calls=server.metrics.calls)

    def collect(self) -> Iterator[Metric]:
        return self._metrics.collect()


async def _account_of(host: Host, metadata: Mapping[str, str]) -> str:
    """Return the account that a call's metadata authenticates, or "" if the credentials are missing or wrong.

    Wrong credentials are not an error here, because the S3 API later refuses them and records the refusal.
    """
    headers = {name.encode(): value.encode() for name, value in metadata.items()}
    try:
        return (await host.verifier.verify("GET", "/", "", headers, host.clock.now_ms() / 1000)).identity.owner
    except S3Error:
        return ""


COMPONENT: Final = GrpcComponent()
