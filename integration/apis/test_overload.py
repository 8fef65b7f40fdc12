"""No client controls a node's memory: on every route, it stays within its limit, and another tenant is served.

The routes come from the server's own tables, so that new ones are covered automatically.
"""

import json
import random
import re
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import grpc
import pytest

from impl.base import metrics
from impl.base.request_scope import FREE_BYTES
from impl.components.lakehouse.delta_sharing.api import ROUTES as SHARING_ROUTES
from impl.components.lakehouse.iceberg.api import OPERATIONS as CATALOG_ROWS
from impl.tests.moved import assert_moved
from integration.lakehouse.iceberg_rig import new, setting
from integration.support import presets
from integration.support.cluster import Nodes, blob, peak_mib, running, wait_until
from integration.support.grpc_client import Client, channel_to, messages
from integration.support.operations import BUCKET, KEY, routing_headers, served
from integration.support.presets import Preset, token

pytestmark = pytest.mark.deep

MIB = 2**20
CROWD = 500
SIZES_BYTES = (4 * MIB, MIB, MIB // 4)
"""The limits that routes have for their bodies."""
BUDGETS_MIB = {
    "cache_bytes": 1,
    "unread_bytes_max": 8,
    "uploads_bytes_max": 128,
    "downloads_bytes_max": 16,
    "documents_bytes_max": 64,
}
NODE_MIB = 300 + sum(BUDGETS_MIB.values()) + CROWD // 2
"""The memory limit of a node, by the formula in docs/reference/limits.md, without its workers."""
NAMESPACE = f"/iceberg/v1/{BUCKET}/namespaces/x"
TABLE = f"{NAMESPACE}/tables/x"
OBJECT_UPLOADS = {("PUT", f"/{BUCKET}/{KEY}"), ("PUT", blob(f"{BUCKET}/{KEY}"))}
"""The routes whose bodies are streamed, under the memory budget for uploads."""
SIGNED_OVER_THE_BODY = {("POST", "/")}
"""The route of IAM and STS, which must read a request's body before they can authenticate it."""


@dataclass
class Node(Nodes):
    preset: Preset = presets.CLOSED

    def ok(self, who: str, method: str, target: str, document: object = None) -> Any:
        reply = self.ask_as(who, method, target, b"" if document is None else json.dumps(document).encode())
        assert reply.status < 300, reply
        return reply

    def workers(self) -> set[str]:
        return set(Path("/proc/{0}/task/{0}/children".format(self.pid("n1"))).read_text().split())

    def begin(self, who: str, method: str, target: str, *headers: str) -> socket.socket:
        """Open a connection, send only the request line and headers, and return the socket."""
        connection = socket.create_connection(("127.0.0.1", self.ports["n1"]), 60)
        proof = [f"Authorization: Bearer {token(f'AKIA{who.upper()}')}"] if who != "nobody" else []
        headers += tuple(map(": ".join, routing_headers(target).items()))
        connection.sendall("\r\n".join([f"{method} {target} HTTP/1.1", "Host: h", *proof, *headers, "", ""]).encode())
        return connection


class Reader(NamedTuple):
    """A route that reads a body of `size_bytes` from the caller `who`, after reserving `reserved_bytes` of memory."""

    who: str
    method: str
    target: str
    size_bytes: int
    reserved_bytes: float = 0


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    limits = {name: size_mib * MIB for name, size_mib in BUDGETS_MIB.items()} | {"documents_wait_s": 3}
    with running(
        started := Node(
            tmp_path_factory.mktemp("overload"), 1, limits=limits, more={**presets.GRPC.sections, "archive": None}
        )
    ):
        for who, bucket in (("alice", BUCKET), ("bob", "bobs")):
            started.ok(who, "PUT", f"/{bucket}")
            started.ok(who, "POST", f"/iceberg/v1/{bucket}/namespaces", {"namespace": ["x"]})
            started.ok(who, "POST", f"/iceberg/v1/{bucket}/namespaces/x/tables", new("x"))
        yield started


def all_routes() -> Iterator[tuple[str, str]]:
    yield from dict.fromkeys(served())
    yield from (*SIGNED_OVER_THE_BODY, ("POST", "/iceberg/v1/oauth/tokens"), ("POST", "/iceberg/v1/unknown"))
    lakehouse = [(row.method, f"/iceberg/v1/{BUCKET}{row.url}") for row in CATALOG_ROWS]
    lakehouse += [(method, f"/delta-sharing/v1{url}") for method, url, _ in SHARING_ROUTES]
    yield from ((method, re.sub(r"\{.*?\}", "x", url)) for method, url in lakehouse)


@pytest.fixture(scope="module")
def readers(node: Node) -> list[Reader]:
    """Return the routes that read a body, for each caller. They are recognised by their `100 Continue`."""
    found = []
    for who in ("nobody", "bob", "alice"):
        for method, target in all_routes():
            for size_bytes in SIZES_BYTES:
                with node.begin(who, method, target, f"Content-Length: {size_bytes}", "Expect: 100-continue") as sent:
                    if sent.recv(12) != b"HTTP/1.1 100":
                        continue
                    found.append(Reader(who, method, target, size_bytes, node.total("document_bytes")))
                wait_until(lambda: not node.total("document_bytes"))
                break
    return found


@contextmanager
def within_limits(node: Node) -> Iterator[ExitStack]:
    """Assert that the load in the block neither starves another tenant nor exceeds the node's memory limit.

    Yields a stack for the load's connections, which stay open while the other tenant is served.
    """
    Path(f"/proc/{node.pid('n1')}/clear_refs").write_text("5")  # resets the peak
    with ExitStack() as connections:
        yield connections
        node.ok("bob", "PUT", "/bobs/object", "x" * MIB)
        node.ok("bob", "GET", "/bobs?list-type=2")
        node.ok("bob", "POST", "/iceberg/v1/bobs/namespaces/x/tables/x", setting(large="x" * 4 * FREE_BYTES))
    wait_until(lambda: node.total("http_in_flight") == 1 and not node.total("grpc_in_flight"), timeout_s=300)
    assert not node.total("document_bytes") and not node.total("workers_busy")
    assert peak_mib(node.pid("n1")) < NODE_MIB


def flood(node: Node, reader: Reader, is_finished: bool) -> None:
    """Send CROWD bodies at once, and assert that the node stays within its limits.

    The bodies are the JSON that grows most when decoded. Unless `is_finished` is true, each lacks its last byte.
    """
    body = (b'{"updates":[' + b"{}," * (reader.size_bytes // 3 - 10) + b"{}]}").ljust(reader.size_bytes)
    with within_limits(node) as connections:
        begun = (node.begin(*reader[:3], f"Content-Length: {len(body)}") for _ in range(CROWD))
        by_number = {each.fileno(): connections.enter_context(each) for each in begun}
        unsent = dict.fromkeys(by_number, memoryview(body if is_finished else body[:-1]))
        writable = select.poll()
        for number in by_number:
            writable.register(number, select.POLLOUT)
        while ready := writable.poll(500):
            for number, _ in ready:
                rest, unsent[number] = unsent[number], memoryview(b"")
                with suppress(ConnectionError):
                    unsent[number] = rest[by_number[number].send(rest[: MIB // 4]) :]
                if not unsent[number]:
                    writable.unregister(number)


def test_no_route_reads_a_document_before_it_has_reserved_the_memory(readers: list[Reader]) -> None:
    assert len(readers) > 50
    assert {each[1:3] for each in readers if each.reserved_bytes < each.size_bytes - FREE_BYTES} == OBJECT_UPLOADS


def test_no_route_reads_a_large_body_that_it_could_refuse_by_the_head(readers: list[Reader]) -> None:
    assert {each[1:3] for each in readers if each.who == "nobody"} == SIGNED_OVER_THE_BODY
    assert not [each for each in readers if each.who == "bob" and each.target.startswith((TABLE, f"/{BUCKET}/"))]


@pytest.mark.parametrize(
    ("reader", "is_finished"),
    [
        (Reader("nobody", "POST", "/", MIB // 4), False),
        (Reader("alice", "POST", f"/{BUCKET}?delete", 4 * MIB), False),
        (Reader("alice", "POST", TABLE, 4 * MIB), False),
        (Reader("alice", "POST", TABLE, MIB // 4), True),
    ],
)
def test_a_flood_of_bodies_on_each_kind_of_route_stays_within_the_memory_limit(
    node: Node, reader: Reader, is_finished: bool
) -> None:
    flood(node, reader, is_finished)


@pytest.mark.parametrize(("method", "target"), list(all_routes()))
def test_a_flood_of_bodies_on_any_route_stays_within_the_memory_limit(
    node: Node, readers: list[Reader], method: str, target: str
) -> None:
    for who in ("nobody", "alice"):
        reader = next((each for each in readers if each[:3] == (who, method, target)), None)
        flood(node, reader or Reader(who, method, target, min(SIZES_BYTES)), is_finished=False)
        if reader is not None:
            flood(node, reader, is_finished=True)


@pytest.mark.parametrize("fault", ["cut short", "wrong digest"])
@pytest.mark.parametrize(
    ("method", "target"), [("POST", TABLE), ("POST", f"/{BUCKET}?delete"), *sorted(OBJECT_UPLOADS)]
)
def test_a_failed_body_is_freed_when_its_request_ends(node: Node, method: str, target: str, fault: str) -> None:
    """The budgets no longer count such a body, so it must not wait for Python's garbage collector."""
    body, count = bytes(4 * MIB), 50
    headers = f"Content-Length: {len(body)}", f"Content-MD5: {'A' * 22}=="
    with within_limits(node):
        before_mib = peak_mib(node.pid("n1"))
        for _ in range(count):
            with node.begin("alice", method, target, *headers) as sent:
                sent.sendall(body[:-1] if fault == "cut short" else body)
                if fault == "cut short":
                    sent.shutdown(socket.SHUT_WR)
                assert sent.recv(12) in (b"HTTP/1.1 400", b"")
        assert (peak_mib(node.pid("n1")) - before_mib) * MIB < count * len(body) // 4


def test_unread_responses_stay_within_the_memory_limit(node: Node) -> None:
    node.ok("alice", "POST", f"{NAMESPACE}/tables", new("large"))
    for name in "abc":
        node.ok("alice", "POST", f"{NAMESPACE}/tables/large", setting(**{name: "x" * 3 * MIB}))
    with within_limits(node) as connections:
        sent = [
            connections.enter_context(node.begin("alice", "GET", f"{NAMESPACE}/tables/large")) for _ in range(CROWD)
        ]
        assert {each.recv(12)[9:] for each in sent} == {b"200", b"503"}


def test_a_stored_file_that_is_huge_when_decoded_costs_only_a_worker(node: Node) -> None:
    with within_limits(node):
        assert (
            node.ask_as("alice", "PUT", f"/{BUCKET}/m", b'{"a":[' + b"[[[[[]]]]]," * 2_000_000 + b"0]}").status == 200
        )
        asked = json.dumps({"name": "m", "metadata-location": f"s3://{BUCKET}/m"}).encode()
        reply = node.ask_as("alice", "POST", f"{NAMESPACE}/register", asked)
        assert reply.status == 400 and b"limits.worker_bytes_max" in reply.body


def test_endless_commits_take_half_of_the_workers_until_their_client_disconnects(node: Node) -> None:
    body = json.dumps({"updates": [{"action": "add-schema", "schema": {"x": n + 1}} for n in range(10_000)]}).encode()
    for name in "abc":
        node.ok("alice", "POST", f"{NAMESPACE}/tables", new(name))
    with within_limits(node) as connections:
        for name in "abc":
            sent = node.begin("alice", "POST", f"{NAMESPACE}/tables/{name}", f"Content-Length: {len(body)}")
            connections.enter_context(sent).sendall(body)
        wait_until(lambda: node.total("workers_busy") == 2)
        assert_moved(node.ok("root", "GET", "/_metrics").body, metrics.DOCUMENT_BYTES, metrics.WORKERS_BUSY)
        busy = node.workers()
    wait_until(lambda: len(busy - node.workers()) >= 2)


@pytest.mark.parametrize("who", ["nobody", "alice"])
def test_a_flood_of_the_largest_grpc_messages_stays_within_the_memory_limit(node: Node, who: str) -> None:
    proof = [("authorization", f"Bearer {token('AKIAALICE')}")] * (who == "alice")
    encoded = messages.PutObjectRequest(metadata={f"{n:x}": "" for n in range(350_000)}).SerializeToString()
    with within_limits(node) as connections:
        put = connections.enter_context(channel_to(node.ports["n1"])).unary_unary("/mems3.v1.ObjectStore/PutObject")
        calls = [put.future(encoded, 120, proof) for _ in range(100)]
        assert {each.code().name for each in calls} - {"RESOURCE_EXHAUSTED"} == {"INVALID_ARGUMENT"}
        assert any("other than data" in each.details() for each in calls)


def test_a_refused_grpc_message_is_freed_when_its_call_ends(node: Node) -> None:
    body, count = bytes(3 * MIB), 50
    with within_limits(node) as connections:
        anonymous = Client(connections.enter_context(channel_to(node.ports["n1"])), {})
        peaks_mib = []
        for _ in range(count):
            with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
                anonymous.call("PutObject", f"{BUCKET}/{KEY}", data=body)
            peaks_mib.append(peak_mib(node.pid("n1")))
        assert (peaks_mib[-1] - peaks_mib[0]) * MIB < count * len(body) // 2


@pytest.mark.parametrize("way", ["chunked", "form"])
def test_a_body_of_unknown_length_is_stored_if_it_fits_the_quota_and_else_leaves_nothing(node: Node, way: str) -> None:
    def upload(body: bytes) -> int:
        if way == "chunked":
            return node.ask("n1", "PUT", blob(f"{way}/k"), iter([body])).status
        field = b'--b\r\nContent-Disposition: form-data; name="%s"\r\n\r\n%s\r\n'
        form = field % (b"key", b"k") + field % (b"file", body) + b"--b--\r\n"
        return node.ask("n1", "POST", f"/{way}", form, {"Content-Type": "multipart/form-data; boundary=b"}).status

    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{way}/*"}
    node.ok("alice", "PUT", f"/{way}")
    node.ok("alice", "DELETE", f"/{way}?publicAccessBlock")
    node.ok("alice", "PUT", f"/{way}?policy", {"Statement": [public]})
    node.ok("root", "PUT", f"/_admin/v1/buckets/{way}/quota", {"bytes_max": 20 * MIB})
    body, before = random.randbytes(20 * MIB), set(node.disk("n1").glob("slots/*/parts/*"))
    assert upload(body + b"!") == 403
    assert set(node.disk("n1").glob("slots/*/parts/*")) == before
    assert upload(body) < 300 and node.ok("alice", "GET", f"/{way}/k").body == body


def test_the_catalog_and_sharing_can_be_switched_off(tmp_path: Path) -> None:

    with running(
        node := Nodes(tmp_path, 1, preset=presets.CLOSED.plus(catalog={"enabled": False}, sharing={"enabled": False}))
    ):
        for target, setting_name in (("/iceberg/v1/config", b"catalog"), ("/_/delta-sharing/v1/shares", b"sharing")):
            reply = node.ask_as("root", "GET", target)
            assert reply.status == 404 and setting_name + b".enabled" in reply.body


def test_the_files_that_the_catalog_writes_count_against_the_quota(node: Node) -> None:
    node.ok("alice", "PUT", "/small")
    node.ok("root", "PUT", "/_admin/v1/buckets/small/quota", {"bytes_max": 10})
    node.ok("alice", "POST", "/iceberg/v1/small/namespaces", {"namespace": ["x"]})
    reply = node.ask_as("alice", "POST", "/iceberg/v1/small/namespaces/x/tables", json.dumps(new("x")).encode())
    assert reply.status == 403 and b"quota" in reply.body


def test_a_listing_of_large_heads_comes_in_short_pages_and_misses_none(node: Node) -> None:
    def put(key: int, size_bytes: int) -> int:
        tags = "&".join(f"{name}={'%C3%A9' * 256}" for name in range(10))
        headers = {"Content-Disposition": "a" * size_bytes, "x-amz-tagging": tags}
        return node.ask_as("alice", "PUT", f"/heads/{key}", b"", headers).status

    node.ok("alice", "PUT", "/heads")
    assert put(0, 9000) == 400 and {put(key, 8000) for key in range(CROWD)} == {200}
    assert len(node.ok("alice", "GET", "/_/api/v1/blobs?prefix=heads/&limit=1000").json["items"]) < CROWD
    for query in ("list-type=2", "versions"):
        assert node.ok("alice", "GET", f"/heads?{query}").body.count(b"<Key>") == CROWD
