"""A node's CPU time for a PUT and a GET of 4 KiB by S3, with spans, and by gRPC; and its memory for a gRPC stream."""

import http.client
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from ci.bench.cluster import Target, amberio
from integration.support.grpc_client import Client, channel_to

PAIRS = 1000
BODY = bytes(4096)
MIB = 1024 * 1024
STREAM_MIB = 512
SPANS = 'opentelemetry: {{endpoint: "http://127.0.0.1:1", sample_ratio: {}}}'
"""Nobody listens there: spans are made and encoded, and then dropped."""


def main() -> None:
    """Print the figures, each for one node and one client that waits for every answer."""
    for name, more in (("S3", ""), ("S3, 1% spans", SPANS.format(0.01)), ("S3, all spans", SPANS.format(1))):
        with _node(more) as (target, port):
            _measure(name, target, _by_s3(port))
    with _node("") as (target, port):
        client = Client(channel_to(port), {})
        _measure("gRPC", target, lambda at: (client.call("PutObject", at, data=BODY), client.call("GetObject", at)))
        before_s, before_mib = target.cpu_s(), target.peak_mib()
        client.upload("bench/large", [bytes(MIB)] * STREAM_MIB, size=STREAM_MIB * MIB).result()
        assert sum(len(each.data) for each in client.call("GetObjectStream", "bench/large")) == STREAM_MIB * MIB
        memory = f"peak memory from {before_mib:.0f} to {target.peak_mib():.0f} MiB"
        print(f"gRPC, {STREAM_MIB} MiB up and down: {target.cpu_s() - before_s:.1f} CPU-s, {memory}")


@contextmanager
def _node(more: str) -> Iterator[tuple[Target, int]]:
    sections = f"s3: {{anonymous: true}}\ngrpc: {{enabled: true}}\n{more}"
    with tempfile.TemporaryDirectory() as directory, amberio(1, Path(directory), more=sections) as target:
        port = urlsplit(target.base).port or 0
        Client(channel_to(port), {}).call("CreateBucket", bucket={"name": "bench"})
        yield target, port


def _by_s3(port: int) -> Callable[[str], None]:
    connection = http.client.HTTPConnection("127.0.0.1", port)

    def put_and_get(path: str) -> None:
        for method, body, expected in (("PUT", BODY, b""), ("GET", None, BODY)):
            connection.request(method, f"/{path}", body)
            assert connection.getresponse().read() == expected

    return put_and_get


def _measure(name: str, target: Target, put_and_get: Callable[[str], object]) -> None:
    before_s = target.cpu_s()
    for number in range(PAIRS):
        put_and_get(f"bench/{number}")
    print(f"{name}: {(target.cpu_s() - before_s) / PAIRS * 1000:.2f} ms of CPU for a PUT and a GET")
