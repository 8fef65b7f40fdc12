"""A gRPC call to a simulated node. It runs the node's `GrpcServer`, and stands in for grpcio and the connection."""

from collections.abc import Mapping, Sequence
from types import SimpleNamespace
from unittest.mock import patch

import grpc

from impl.api.http.router import Router
from impl.api.s3.api import PATTERN
from impl.components.grpc import schema
from impl.components.grpc.server import GrpcServer
from impl.components.grpc.settings import GrpcSettings
from impl.server.server import Server
from tracegen.amberio.cluster.sim.http import SimRequest, Transfer
from tracegen.core.cluster import Response


class SimCall(SimRequest):
    """A gRPC call that a simulated node serves like any other `SimRequest`.

    Once `result` holds a response, `status` has the name of the gRPC status code, `trailers` has the trailing metadata,
    and `received` has the encoded response messages.
    """

    def __init__(self, server: Server, method: str, metadata: Mapping[str, str], messages: Sequence[bytes]) -> None:
        super().__init__("POST", f"/{schema.SERVICE}/{method}", (), None, Transfer())
        self.status = ""
        self.trailers: dict[str, str] = {}
        self.received: list[bytes] = []
        self._server = server
        self._unsent = iter(messages)
        self._context = SimpleNamespace(
            peer=lambda: "client",
            invocation_metadata=metadata.items,
            read=self._read,
            write=self._write,
            set_trailing_metadata=self.trailers.update,
            set_code=lambda code: setattr(self, "status", code.name),
            set_details=lambda _: None,
        )

    async def serve(self, router: Router) -> None:
        (s3,) = (route for route in self._server.routes if route.pattern == PATTERN)
        services: list[grpc.GenericRpcHandler] = []
        grpcio = SimpleNamespace(add_insecure_port=lambda _: 0, add_generic_rpc_handlers=services.extend)
        relay = SimpleNamespace(source_ip="", is_tls=False, tls_version=None, count_calls=lambda _: None)
        relays = SimpleNamespace(by_peer={"client": relay})
        with (
            patch("grpc.aio.server", lambda **_: grpcio),
            patch("impl.components.grpc.server.Relays", lambda *_: relays),
        ):
            GrpcServer(GrpcSettings(), router.frontend, s3, self._server.health.is_ready, _no_account)
        await services[0].service(SimpleNamespace(method=self._start_line.path)).stream_stream(None, self._context)
        self.resolve(Response(200, {}, b""))

    async def _read(self) -> object:
        return next(self._unsent, grpc.aio.EOF)

    async def _write(self, message: bytes) -> None:
        self.received.append(message)


async def _no_account(metadata: Mapping[str, str]) -> str:
    """Return "" as every caller's account. The account only decides whose share of memory a message takes."""
    return ""
