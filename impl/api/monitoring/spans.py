"""OpenTelemetry: a span for each request, with its request id and the ids of the trace events that it caused.

Imported only if `opentelemetry.endpoint` is set. The SDK's own thread exports the spans from a bounded queue, and drops
them if the collector is down, so no request waits for it. Names follow the semantic conventions for HTTP servers.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
from opentelemetry.context import Context
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.sdk.trace.sampling import ParentBasedTraceIdRatio
from opentelemetry.trace import Span, SpanKind, StatusCode, format_span_id, format_trace_id
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
from structlog.contextvars import bound_contextvars

from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.routes import Route
from impl.config.monitoring import HEALTH, METRICS, OpenTelemetrySettings
from impl.protocol import events
from impl.tracing.tracer import ON_EVENT

EXPORT_S: Final = 2.0
"""The timeout for exporting a batch of spans, including retries."""
_OF_COORDINATOR: Final = (events.Prepare, events.Propose, events.Acknowledge, events.Read, events.List)
"""The kinds of trace events that are added to a span, which are those that the request's own task emits.

Replicas emit their events in batches. Those events can be reached from these through their causes.
"""
_PROPAGATOR: Final = TraceContextTextMapPropagator()


class Spans:
    """The creator and exporter of the OpenTelemetry spans for one node's requests."""

    def __init__(self, settings: OpenTelemetrySettings, node_id: str, cluster_id: str) -> None:
        about = {"service.name": "amberio", "service.instance.id": node_id, "amberio.cluster_id": cluster_id}
        sampler = ParentBasedTraceIdRatio(settings.sample_ratio)
        self._provider = TracerProvider(sampler, Resource.create(about), shutdown_on_exit=False)
        url = settings.endpoint.rstrip("/").removesuffix("/v1/traces") + "/v1/traces"
        self._provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(url, timeout=EXPORT_S)))
        self._tracer = self._provider.get_tracer("amberio")

    def around(self, routes: Sequence[Route]) -> tuple[Route, ...]:
        """Return copies of the routes that start a span for each request, except health checks and scrapes."""
        return tuple(route.wrapped(self._operation) for route in routes)

    def close(self) -> None:
        """Export the remaining spans and shut the exporter down, blocking until that is done."""
        self._provider.shutdown()

    def _operation(self, operation: Operation) -> Operation:
        async def with_span(request: Request) -> Response:
            carrier = {name: request.header(name.encode()) or "" for name in _PROPAGATOR.fields}
            parent = _PROPAGATOR.extract(carrier, Context())
            span = request.span = _RequestSpan(self._tracer.start_span(operation.name, parent, SpanKind.SERVER))
            before = ON_EVENT.set(span.add_event)
            try:
                with bound_contextvars(request_id=request.request_id, **span.ids):
                    return await operation.handle(request)
            finally:
                ON_EVENT.reset(before)

        is_monitoring = operation.name in (HEALTH, METRICS)
        return operation if is_monitoring else msgspec.structs.replace(operation, handle=with_span)


class _RequestSpan:
    """The implementation of `exchange.Span`. The span ends once the whole response is sent."""

    def __init__(self, span: Span) -> None:
        context = span.get_span_context()
        self.ids = {"trace_id": format_trace_id(context.trace_id), "span_id": format_span_id(context.span_id)}
        self._span = span

    def add_event(self, event: events.TraceEvent, event_id: str) -> None:
        if isinstance(event, _OF_COORDINATOR) and self._span.is_recording():
            self._span.add_event(type(event).__name__, {"amberio.event_id": event_id})

    def end(self, request: Request, operation: str, status: int) -> None:
        span = self._span
        span.update_name(operation)
        span.set_attributes(
            {
                "amberio.request_id": request.request_id,
                "client.address": request.source_ip,
                "http.request.method": request.method,
                "http.response.status_code": status,
                "network.protocol.version": request.version,
                "url.scheme": "https" if request.is_tls else "http",
                "url.path": request.path,  # not the query: that of a presigned URL is a credential
            }
        )
        if request.error_code is not None:
            span.set_attribute("amberio.error_code", request.error_code)
        if status >= 500:
            span.set_attribute("error.type", str(status))
            span.set_status(StatusCode.ERROR)
        span.end()
