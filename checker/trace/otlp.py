"""Reads OpenTelemetry spans as flat records, from the JSON encoding of OTLP that the collector's file exporter writes.

A record has `name`, `id`, `trace`, `parent`, `links`, `causes` (the parent and the links), `start` and `end` in
nanoseconds, `status` (the code), and the objects `attributes` and `resource`.
Source: opentelemetry-proto, trace/v1/trace.proto, and "JSON Protobuf Encoding" in the OTLP specification.
"""

from collections.abc import Iterator
from typing import Any, Final

import msgspec

PATHS: Final = {"event": "name", "node": "resource.service.name", "id": "id", "cause": "causes"}
"""The default paths of an event's name, node, id and causes, for a manifest whose [log] has the format OTLP."""


class _Value(msgspec.Struct, rename="camel"):
    string_value: str | None = None
    bool_value: bool | None = None
    int_value: int | None = None
    double_value: float | None = None
    bytes_value: str | None = None
    array_value: "dict[str, list[_Value]] | None" = None
    kvlist_value: "dict[str, list[_Attribute]] | None" = None

    def plain(self) -> object:
        if self.array_value is not None:
            return [value.plain() for value in self.array_value.get("values", [])]
        if self.kvlist_value is not None:
            return _plain(self.kvlist_value.get("values", []))
        return next((value for value in msgspec.structs.astuple(self) if value is not None), None)


class _Attribute(msgspec.Struct):
    key: str
    value: _Value = msgspec.field(default_factory=_Value)


class _Link(msgspec.Struct, rename="camel"):
    trace_id: str
    span_id: str


class _Span(_Link):
    name: str
    start_time_unix_nano: int
    end_time_unix_nano: int
    parent_span_id: str = ""
    links: list[_Link] = []
    attributes: list[_Attribute] = []
    status: dict[str, int | str] = {}


class _Scope(msgspec.Struct):
    spans: list[_Span] = []


class _Resource(msgspec.Struct):
    attributes: list[_Attribute] = []


class _ResourceSpans(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    resource: _Resource = msgspec.field(default_factory=_Resource)
    scope_spans: list[_Scope] = []
    schema_url: str = ""


class _Export(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A line of the file, which may have other signals than spans. Spans under any other name would be lost."""

    resource_spans: list[_ResourceSpans] = []
    resource_metrics: Any = None
    resource_logs: Any = None


def spans(export: object) -> Iterator[dict[str, Any]]:
    """Yield each span of a decoded line of an OpenTelemetry (OTLP) JSON export as a flat record.

    Raises msgspec.ValidationError if the line does not have OTLP's structure.
    """
    # not strict, because integers of 64 bits are written as strings
    for group in msgspec.convert(export, _Export, strict=False).resource_spans:
        resource = _plain(group.resource.attributes)
        yield from (_record(span, resource) for scope in group.scope_spans for span in scope.spans)


def _record(span: _Span, resource: dict[str, object]) -> dict[str, Any]:
    parent = f"{span.trace_id}/{span.parent_span_id}" if span.parent_span_id else None
    links = [f"{link.trace_id}/{link.span_id}" for link in span.links]
    return {
        "name": span.name,
        "id": f"{span.trace_id}/{span.span_id}",
        "trace": span.trace_id,
        "parent": parent,
        "links": links,
        "causes": [parent, *links] if parent else links,
        "start": span.start_time_unix_nano,
        "end": span.end_time_unix_nano,
        "status": span.status.get("code", 0),
        "attributes": _plain(span.attributes),
        "resource": resource,
    }


def _plain(attributes: list[_Attribute]) -> dict[str, object]:
    return {attribute.key: attribute.value.plain() for attribute in attributes}
