"""grpcio's server on the node's event loop: admits each call, runs its method to the end, and sends its status."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final

import grpc
import structlog

from impl.api.http.admission import InProgress
from impl.api.http.connection import Http2Server
from impl.api.http.frontend import Frontend
from impl.api.http.routes import Route
from impl.api.s3.wire.error_responses import describe
from impl.base.errors import AmberioError, drop_tracebacks
from impl.base.request_scope import SCOPE, DocumentBudget
from impl.base.requester import CLIENT, is_account
from impl.components.grpc import schema, standard
from impl.components.grpc.call import Call, CallLimits
from impl.components.grpc.gateway import Gateway
from impl.components.grpc.metrics import GrpcMetrics
from impl.components.grpc.object_store import Method, ObjectStore
from impl.components.grpc.relay import LOOPBACK, Relays
from impl.components.grpc.settings import GrpcSettings
from impl.components.grpc.statuses import Refused

STANDARD_CALLS_MAX: Final = 32
"""The maximum number of concurrent health checks and reflection calls.

These calls have their own request slots and memory, so that a busy node still answers them.
"""
STREAMS_PER_CONNECTION_MAX: Final = 100
READ_AHEAD_BYTES: Final = 256 * 1024
DETAILS_CHARACTERS_MAX: Final = 500

log = structlog.get_logger(__name__)


class GrpcServer:
    """The gRPC server of one node, which serves the HTTP/2 connections that `frontend` accepts.

    Args:
        s3: The route of the S3 API, to which the calls are translated.
        is_ready: Returns whether health checks should report the node as serving.
        account_of: Takes a call's metadata, and returns the account that it authenticates, or "". A call is
            authenticated before its message is read, so that the message counts against that account's share of memory.
    """

    def __init__(
        self,
        settings: GrpcSettings,
        frontend: Frontend,
        s3: Route,
        is_ready: Callable[[], bool],
        account_of: Callable[[Mapping[str, str]], Awaitable[str]],
    ) -> None:
        self._account_of = account_of
        self._frontend = frontend
        self._running: set[asyncio.Task[tuple[grpc.StatusCode, str]]] = set()
        self._server = grpc.aio.server(options=tuple(_options(settings, frontend).items()))
        self._relays = Relays(frontend, self._server.add_insecure_port(f"{LOOPBACK}:0"))
        self._health = standard.Health(is_ready, frontend.clock)
        message_bytes = settings.message_bytes_max
        ordinary = CallLimits(InProgress(settings.calls_max), frontend.documents, message_bytes)
        reserved = CallLimits(
            InProgress(STANDARD_CALLS_MAX), DocumentBudget(16 * message_bytes, frontend.documents.wait_s), message_bytes
        )
        store = ObjectStore(Gateway(s3, frontend), settings.message_bytes_max)
        self._add(schema.SERVICE, schema.object_store(), store.methods(), ordinary)
        health = {"Check": self._health.check, "Watch": self._health.watch}
        self._add(standard.HEALTH.full_name, standard.HEALTH, health, reserved)
        for name in (standard.REFLECTION.full_name, standard.REFLECTION_V1):
            self._add(name, standard.REFLECTION, {"ServerReflectionInfo": standard.reflect}, reserved)
        self.metrics = GrpcMetrics(ordinary.in_progress, self._relays.by_peer)

    async def start(self) -> Http2Server:
        """Start the server, and return the function to which the frontend hands each new HTTP/2 connection."""
        logging.getLogger("grpc._cython.cygrpc").addFilter(_is_worth_logging)
        await self._server.start()
        return self._relays.take_over

    async def stop(self, drain_s: float) -> None:
        """Stop accepting calls, and give the calls in progress up to `drain_s` seconds to finish."""
        self._health.is_stopping = True
        await self._server.stop(drain_s)

    def _add(self, name: str, service: Any, methods: Mapping[str, Method], limits: CallLimits) -> None:
        """Register the methods of a service under the service name `name`.

        Every method is registered as a bidirectional stream, which is the same on the wire. For a unary method, grpcio
        would read the message before the call is admitted, and without a time limit.
        """
        handlers = {
            each: grpc.stream_stream_rpc_method_handler(
                partial(self._handle, service.methods_by_name[each], method, limits)
            )
            for each, method in methods.items()
        }
        self._server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(name, handlers),))

    async def _handle(self, descriptor: Any, method: Method, limits: CallLimits, _: object, context: Any) -> None:
        relay = self._relays.by_peer.get(context.peer())
        if relay is None:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this port is internal; connect to the node's address")
            return
        call = Call(context, descriptor, relay, self._frontend, limits)
        # grpcio cancels this task when the client gives up. As with HTTP, that must not interrupt an operation of
        # several steps, such as a write that has yet to check that its bucket still exists.
        task = asyncio.create_task(self._run(method, call))
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        try:
            code, details = await asyncio.shield(task)
        except asyncio.CancelledError:
            call.is_cancelled = True
            raise
        self._frontend.before_bytes()
        context.set_trailing_metadata(tuple(call.trailers.items()))
        context.set_code(code)
        context.set_details(details[:DETAILS_CHARACTERS_MAX])

    async def _run(self, method: Method, call: Call) -> tuple[grpc.StatusCode, str]:
        """Admit and execute a call, and return its status code and details. Errors become statuses, not exceptions."""
        began_s = self._frontend.clock.monotonic_s()
        code, details = grpc.StatusCode.OK, ""
        CLIENT.set(call.client)
        SCOPE.set(call.scope)
        try:
            call.enter()
            is_account(await self._account_of(call.metadata))
            await method(call)
        except Exception as error:
            refused = _refusal(call, error)
            call.report(refused.headers | {"x-amberio-code": refused.code})
            code = grpc.StatusCode.CANCELLED if call.is_cancelled else refused.status_code(call.has_credentials)
            details = str(refused)
            drop_tracebacks(error)
        finally:
            call.leave()
        self.metrics.count(call.name, code.name, self._frontend.clock.monotonic_s() - began_s)
        return code, details


def _refusal(call: Call, error: Exception) -> Refused:
    if isinstance(error, Refused):
        return error
    if not isinstance(error, AmberioError):
        log.error("gRPC call failed", method=call.name, request_id=call.request_id, exc_info=error)
    reply = describe(error)
    return Refused(reply.status, reply.code, reply.message, dict(reply.headers))


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """Return False for the error that grpcio logs whenever a client has gone before its status is sent."""
    return not (record.exc_info and type(record.exc_info[1]).__name__ == "ExecuteBatchError")


def _options(settings: GrpcSettings, frontend: Frontend) -> dict[str, int]:
    return {
        "grpc.max_receive_message_length": settings.message_bytes_max,
        "grpc.max_concurrent_streams": STREAMS_PER_CONNECTION_MAX,
        "grpc.max_connection_idle_ms": _milliseconds(frontend.limits.idle_s),
        "grpc.server_handshake_timeout_ms": _milliseconds(frontend.limits.header_s),
        "grpc.http2.bdp_probe": 0,  # or grpcio would buffer megabytes for each call that waits for memory
        "grpc.http2.lookahead_bytes": READ_AHEAD_BYTES,
        "grpc.so_reuseport": 0,  # or two nodes on one machine might get the same port
    }


def _milliseconds(seconds: float) -> int:
    return min(int(seconds * 1000), 2**31 - 1)
