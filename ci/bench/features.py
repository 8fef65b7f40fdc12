"""Benchmarks of the CPU time and memory that tracing, encryption, spans, gRPC and very large objects cost."""

import itertools
import json
import os
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

from ci.bench import stores
from ci.bench.load import KEY_ID, SECRET, Load
from ci.bench.server import KIB, MIB, keys, measure
from impl.config.monitoring import CONTINUOUS_SHARE
from integration.support import presets
from integration.support.cluster import Nodes, blob, temporary
from integration.support.grpc_client import Client, channel_to

TRACING_PAIRS = 10
TRACED_KEYS = 1000
VERIFY_EVERY_S = 300
SECONDS = 2
REQUESTS = {4 * KIB: 500, 32 * MIB: 2}
"""The number of requests in one round of the `encryption` benchmark, keyed by the object's size in bytes."""
ROUNDS = 3
MODES = {"plain": {}, "encrypted": {"x-amz-server-side-encryption": "AES256"}}
PAIRS = 1000
BODY = bytes(4 * KIB)
STREAM_MIB = 512
NO_COLLECTOR = "http://127.0.0.1:1"
"""An OpenTelemetry endpoint at which nothing listens, so that spans are created and encoded but then dropped."""


def tracing() -> None:
    """Print the overhead of tracing and of continuous verification, for 4 KiB PUTs on three nodes.

    Runs alternate between no tracing, tracing all paths, and tracing the default share of paths. The output has the
    ratios of throughput and of CPU time, and the cost of the verification passes. A pass's cost per event is measured
    with all paths traced, because the default share yields too few events in so short a time.
    """
    load = Load("PUT", keys("traced", TRACED_KEYS), 4 * KIB)
    with (
        tempfile.TemporaryDirectory() as home,
        stores.amberio(Path(home) / "off", 3) as plain,
        _verifying(Path(home) / "all", 1) as traced,
        _verifying(Path(home) / "share", CONTINUOUS_SHARE) as sampled,
    ):
        rounds = [[measure(target, load, SECONDS) for target in (traced, plain, sampled)] for _ in range(TRACING_PAIRS)]
        (all_s, all_events), (few_s, few_events) = _pass_cpu_s(traced), _pass_cpu_s(sampled)
    for name, column in (("all paths", 0), ("default share", 2)):
        for what, ratios in (
            ("throughput", [each[column].measured.per_s / each[1].measured.per_s for each in rounds]),
            ("CPU a request", [each[column].cpu_us / each[1].cpu_us for each in rounds]),
        ):
            print(f"{name}, {what}: median {statistics.median(ratios):.3f}, {min(ratios):.2f} to {max(ratios):.2f}")
    event_s = (all_s - few_s) / (all_events - few_events)
    fixed_s = few_s - few_events * event_s
    events_a_request = CONTINUOUS_SHARE * all_events / sum(each[0].measured.requests for each in rounds)
    request_s = statistics.median(each[1].cpu_us for each in rounds) / 1e6
    print(f"passes: {all_events:,} events in {all_s:.1f} CPU-s, {few_events:,} in {few_s:.1f}")
    print(f"a pass every {VERIFY_EVERY_S} s: {fixed_s / VERIFY_EVERY_S:.1%} of one core in the cluster")
    print(f"its events at the default share: {events_a_request * event_s / request_s:.1%} of a request's CPU time")


def _verifying(home: Path, share: float) -> AbstractContextManager[stores.S3Store]:
    """Return a context manager for three nodes that trace `share` of all paths, and verify only on request."""
    file = home.with_suffix(".keys.yaml")
    file.touch(0o600)
    own = {"access_key_id": KEY_ID, "secret": SECRET}
    file.write_text(json.dumps({"keys": [own, *presets.ADMINISTERED.keys]}))
    more = {"trace": {"verify_every_s": 1800, "share": share}}
    return stores.amberio(home, 3, trace=True, s3={"credentials_file": file}, more=more)


def _pass_cpu_s(target: stores.S3Store) -> tuple[float, int]:
    """Run a verification pass, and return its CPU time, including the checker and TLC, and its number of events."""
    assert target.nodes is not None
    before_s = target.cpu_s()
    verdict = target.nodes.json("verify")
    return target.cpu_s() - before_s, verdict["events"]


def encryption() -> None:
    """Print one node's CPU time for PUT and GET without encryption and with SSE-S3, measured in alternating rounds."""
    spent_ms: dict[tuple[int, str, str], float] = defaultdict(float)
    with temporary(1, preset=presets.ANONYMOUS_S3) as nodes:
        connection = _with_bucket(nodes)
        for size_bytes, _, mode, method in itertools.product(REQUESTS, range(ROUNDS), MODES, ("PUT", "GET")):
            before_s, count = nodes.cpu_s(), REQUESTS[size_bytes]
            for number in range(count):
                body, headers = (os.urandom(size_bytes), MODES[mode]) if method == "PUT" else (None, {})
                _send(connection, method, f"bench/{mode}/{number}", body, **headers)
            spent_ms[size_bytes, method, mode] += (nodes.cpu_s() - before_s) * 1000 / count / ROUNDS
    for size_bytes, method in itertools.product(REQUESTS, ("PUT", "GET")):
        plain, encrypted = (spent_ms[size_bytes, method, mode] for mode in MODES)
        print(f"{method} {size_bytes:>10,} bytes: {plain:7.2f} ms, SSE {encrypted:7.2f} ms ({encrypted / plain:.2f} x)")


def grpc_and_spans() -> None:
    """Print one node's CPU time for a 4 KiB PUT and GET over S3, over S3 with OpenTelemetry spans, and over gRPC.

    The last line has the CPU time and peak memory for streaming a large object over gRPC.
    """
    preset = presets.ANONYMOUS_S3.plus(grpc={"enabled": True})
    for ratio in (0, 0.01, 1):
        spans = {"endpoint": NO_COLLECTOR, "sample_ratio": ratio} if ratio else None
        with temporary(1, preset=preset.plus(opentelemetry=spans)) as nodes:
            _print_cost(f"S3, {ratio:.0%} spans", nodes, partial(_put_and_get, _with_bucket(nodes)))
    with temporary(1, preset=preset) as nodes:
        client = Client(channel_to(nodes.ports["n1"]), {})
        client.call("CreateBucket", bucket={"name": "bench"})
        _print_cost("gRPC", nodes, lambda at: (client.call("PutObject", at, data=BODY), client.call("GetObject", at)))
        before_s, before_mib = nodes.cpu_s(), nodes.peak_mib()
        client.upload("bench/large", [bytes(MIB)] * STREAM_MIB, size=STREAM_MIB * MIB).result()
        assert sum(len(each.data) for each in client.call("GetObjectStream", "bench/large")) == STREAM_MIB * MIB
        peak = f"peak memory from {before_mib} to {nodes.peak_mib()} MiB"
        print(f"gRPC, {STREAM_MIB} MiB up and down: {nodes.cpu_s() - before_s:.1f} CPU-s, {peak}")


def memory() -> None:
    """Print the throughput and the nodes' peak memory while three nodes write and read an object of 1 GiB."""
    size_bytes, pieces = 1024 * MIB, itertools.repeat(bytes(range(256)) * 4096, 1024)
    with temporary(3) as nodes:
        print(f"before: peak {nodes.peak_mib()} MiB")
        for method in ("PUT", "GET"):
            began_s = time.monotonic()
            if method == "PUT":
                assert nodes.ask("n1", "PUT", blob("gib"), pieces, {"Content-Length": str(size_bytes)}).status == 201
            else:
                assert nodes.measure("n1", blob("gib"), 120) == size_bytes
            mb_per_s = size_bytes / (time.monotonic() - began_s) / 1e6
            print(f"{method} 1 GiB: {mb_per_s:,.0f} MB/s, peak {nodes.peak_mib()} MiB a node")


def _with_bucket(nodes: Nodes) -> HTTPConnection:
    connection = HTTPConnection(nodes.address(), timeout=120)
    _send(connection, "PUT", "bench")
    return connection


def _send(connection: HTTPConnection, method: str, path: str, body: bytes | None = None, **headers: str) -> bytes:
    connection.request(method, f"/{path}", body, headers)
    response = connection.getresponse()
    assert response.status == 200, response.read()
    return response.read()


def _put_and_get(connection: HTTPConnection, path: str) -> None:
    _send(connection, "PUT", path, BODY)
    assert _send(connection, "GET", path) == BODY


def _print_cost(name: str, nodes: Nodes, put_and_get: Callable[[str], object]) -> None:
    before_s = nodes.cpu_s()
    for number in range(PAIRS):
        put_and_get(f"bench/{number}")
    print(f"{name}: {(nodes.cpu_s() - before_s) / PAIRS * 1000:.2f} ms of CPU for a PUT and a GET")
