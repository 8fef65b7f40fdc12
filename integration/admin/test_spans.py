"""One id leads to the others: from an answer to its span at a collector, its log line, and its events in the trace."""

import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from integration.admin.spans import span_collector
from integration.support.cluster import running
from integration.support.grpc_client import GrpcNodes, credentials

BY_HTTP, BY_GRPC, NOT_SAMPLED = "1" * 32, "2" * 32, "3" * 32
PARENT = "a" * 16


@pytest.fixture
def collector() -> Iterator[tuple[str, list[Any]]]:
    with span_collector() as running_collector:
        yield running_collector


def within(trace_id: str, flags: str = "01") -> dict[str, str]:
    return credentials("AKIAALICE") | {"traceparent": f"00-{trace_id}-{PARENT}-{flags}"}


def attribute(of: Any, name: str) -> str:
    return next(each.value.string_value for each in of.attributes if each.key == name)


def test_span_log_and_trace_of_a_request_name_each_other(tmp_path: Path, collector: tuple[str, list[Any]]) -> None:
    url, spans = collector
    more = {"opentelemetry": {"endpoint": url}, "logging": {"format": "json", "access_every": 1}}
    nodes = GrpcNodes(tmp_path, 1, trace=True, more=more)
    with running(nodes):
        assert nodes.ask("n1", "PUT", "/bucket", b"", within(NOT_SAMPLED, "00")).status == 200
        response = nodes.ask("n1", "PUT", "/bucket/http?x-id=hidden", b"", within(BY_HTTP))
        nodes.grpc("n1", within(BY_GRPC)).call("PutObject", "bucket/grpc")
        assert nodes.stop("n1") == 0
    by_trace = {span.trace_id.hex(): span for span in spans}
    logged = {line.get("trace_id"): line for line in map(json.loads, nodes.log("n1").splitlines())}
    lines = map(json.loads, (tmp_path / "traces/n1.1.ndjson").read_text().splitlines())
    traced = {f"n1.1.{line['seq']}": line for line in lines}
    assert logged[BY_HTTP]["request_id"] == response.headers["x-amz-request-id"]
    for trace_id, path in ((BY_HTTP, "bucket/http"), (BY_GRPC, "bucket/grpc")):
        span, line = by_trace[trace_id], logged[trace_id]
        assert (span.name, span.parent_span_id.hex()) == ("s3_put_object", PARENT)
        assert (attribute(span, "amberio.request_id"), span.span_id.hex()) == (line["request_id"], line["span_id"])
        events = [traced[attribute(event, "amberio.event_id")] for event in span.events]
        assert ("Acknowledge", path) in [(event["event"], event["path"]) for event in events]
    assert NOT_SAMPLED not in by_trace
    assert not any(word in str(spans) for word in ("hidden", "alice-secret", "healthz"))


@pytest.mark.deep
def test_a_collector_that_never_answers_keeps_a_node_neither_from_serving_nor_from_stopping(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        more = {"opentelemetry": {"endpoint": f"http://127.0.0.1:{silent.getsockname()[1]}"}}
        small = {"OTEL_BSP_MAX_QUEUE_SIZE": "4", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE": "4"}
        with running(GrpcNodes(tmp_path, 1, more=more, environment=small)) as nodes:
            assert {nodes.put("n1", f"key-{number}").status for number in range(50)} == {201}
            assert nodes.stop("n1") == 0
