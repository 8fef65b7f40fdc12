"""Bad input to real nodes: each gets a clear error with the right code, and no acknowledged write is lost."""

import hashlib
import json
import random
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from impl.base.model import slot_of
from integration.support.cluster import BLOBS, Nodes, Reply, blob, running, wait_until
from integration.support.disks import fill

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module", params=[(), ("--http-server=tornado",)], ids=["httptools", "tornado"])
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("bad-input"), 1, options=request.param)) as nodes:
        assert nodes.put("n1", "kept", b"kept").status == 201
        yield nodes
        assert nodes.get("n1", "kept").body == b"kept"


@pytest.mark.deep
@pytest.mark.parametrize(
    ("target", "reason"),
    [
        ("/a/../b", "'.' or '..' segment"),
        ("/a/./b", "'.' or '..' segment"),
        ("/a%00b", "control character"),
        ("/" + "a" * 1025, "1025 bytes; at most 1024"),
        ("/%ff", "UTF-8"),
        ("/%2F", "empty"),
    ],
)
def test_a_path_that_cannot_name_an_object_is_refused(nodes: Nodes, target: str, reason: str) -> None:
    for method in ("PUT", "GET", "DELETE"):
        reply = nodes.ask("n1", method, BLOBS + target, b"x" if method == "PUT" else None)
        assert (reply.status, reply.code) == (400, "InvalidPath")
        assert reason in reply.json["error"]["message"]


def test_a_path_of_1024_bytes_is_accepted(nodes: Nodes) -> None:
    assert nodes.put("n1", "é" * 512, b"x").status == 201


def raw(nodes: Nodes, sent: bytes, *, close: bool = False) -> bytes:
    """Send raw bytes to n1, and return all that it sends back until it closes the connection."""
    with socket.create_connection(("127.0.0.1", nodes.ports["n1"]), timeout=10) as connection:
        connection.sendall(sent)
        if close:
            connection.shutdown(socket.SHUT_WR)
        received = b""
        while piece := connection.recv(65536):
            received += piece
        return received


def test_headers_over_their_bound_are_refused(nodes: Nodes) -> None:
    response = raw(nodes, b"GET /_/api/v1/healthz HTTP/1.1\r\nHost: x\r\nx-long: " + b"a" * 40_000 + b"\r\n\r\n")
    assert response.startswith(b"HTTP/1.1 431 ")
    assert b"HeaderTooLarge" in response


def test_bytes_that_are_not_http_get_status_400(nodes: Nodes) -> None:
    assert raw(nodes, b"\x16\x03\x01 hello\r\n\r\n").startswith(b"HTTP/1.1 400 ")


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [100, 1_000_000, 20_000_000])
def test_a_body_cut_short_writes_nothing(nodes: Nodes, size_bytes: int) -> None:
    head = f"PUT {blob('cut')} HTTP/1.1\r\nHost: x\r\nContent-Length: {size_bytes}\r\n\r\n".encode()
    raw(nodes, head + b"x" * (size_bytes // 2), close=True)
    time.sleep(0.1)
    assert nodes.get("n1", "cut").status == 404


def test_the_internal_api_requires_the_cluster_secret(nodes: Nodes) -> None:
    target = f"/internal/v1/slots/{slot_of('kept')}/heads/kept"
    assert nodes.ask("n1", "GET", target).status == 403
    assert nodes.ask_as_node("n1", "GET", target, b"", "another-secret").status == 403
    record = nodes.ask_as_node("n1", "GET", target, b"")
    assert (record.status, record.json["generation"], record.json["kind"]) == (200, 1, "meta")


def test_a_replayed_request_to_the_internal_api_is_refused(nodes: Nodes) -> None:
    """A recorded drain, replayed after the undrain, would take the node out of service."""
    sent: list[tuple[bytes, dict[str, str]]] = []

    class Recorder(Nodes):
        def ask(self, node: str, method: str, target: str, body: Any = None, headers: Any = None, *_: Any) -> Reply:
            if headers:
                sent.append((body, dict(headers)))
            return nodes.ask(node, method, target, body, headers)

    target = "/internal/v1/drain"
    recorder = Recorder(nodes.root, 1)
    for wanted in (True, False):
        body = json.dumps({"draining": wanted}).encode()
        assert recorder.ask_as_node("n1", "POST", target, body).json["draining"] is wanted
    again = nodes.ask("n1", "POST", target, *sent[0])
    assert again.status == 403 and "used before" in again.json["error"]["message"]
    assert nodes.ask_as_node("n1", "GET", target).json["draining"] is False


def test_a_part_that_does_not_match_its_digest_is_refused(nodes: Nodes) -> None:
    body = b"a part"
    wrong = hashlib.sha256(b"another").hexdigest()
    refused = nodes.ask_as_node("n1", "PUT", f"/internal/v1/slots/3/parts/{wrong}", body)
    assert (refused.status, refused.code) == (400, "BadDigest")
    right = hashlib.sha256(body).hexdigest()
    assert nodes.ask_as_node("n1", "PUT", f"/internal/v1/slots/3/parts/{right}", body).status == 201
    assert nodes.ask_as_node("n1", "PUT", f"/internal/v1/slots/3/parts/{right}", body).json["reused"] is True
    assert nodes.ask_as_node("n1", "GET", f"/internal/v1/slots/3/parts/{right}", b"").body == body


def start(nodes: Nodes, node: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "impl.server", "--config", str(nodes.config(node)), "--node", node]
    return subprocess.run(command, capture_output=True, text=True, timeout=30)


def test_a_port_in_use_is_named_with_what_to_do(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 1)
    with socket.create_server(("127.0.0.1", nodes.ports["n1"])):
        ended = start(nodes, "n1")
    assert ended.returncode == 2
    assert f"127.0.0.1:{nodes.ports['n1']} is in use" in ended.stderr


@pytest.mark.deep
def test_a_data_directory_in_use_is_named_with_its_process(nodes: Nodes, tmp_path: Path) -> None:
    second = Nodes(tmp_path, 1, disks={"n1": nodes.disk("n1")})
    ended = start(second, "n1")
    assert ended.returncode == 2
    assert f"process {nodes.pid('n1')} uses this data directory" in ended.stderr


@pytest.mark.deep
def test_a_node_starts_on_a_full_disk_to_be_read_and_takes_writes_once_there_is_space(
    tmp_path: Path, small_disk: Path
) -> None:
    with running(Nodes(tmp_path, 1, disks={"n1": small_disk / "data"}, limits={"request_s": 600.0})) as nodes:
        assert nodes.put("n1", "kept", b"kept").status == 201
        nodes.stop("n1")
        filler = fill(small_disk)
        for _ in range(2):  # a start must not use up space that the next one needs
            nodes.start("n1")
            assert nodes.get("n1", "kept").body == b"kept"
            health = nodes.ask("n1", "GET", "/_/api/v1/healthz").json
            assert (health["status"], health["disks"]) == ("degraded", [{"disk": 1, "status": "full"}])
            assert '\namberio_disk_full{disk="1"} 1.0\n' in nodes.scrape().decode()
            refused = nodes.put("n1", "more", random.randbytes(60_000))  # before either side times out (60 s, 600 s)
            assert (refused.status, refused.code) == (507, "DiskFull")
            nodes.kill("n1")
        nodes.start("n1")
        filler.unlink()
        assert nodes.put("n1", "more", random.randbytes(60_000)).status == 201
        wait_until(lambda: nodes.ask("n1", "GET", "/_/api/v1/healthz").json["status"] == "ok")


@pytest.mark.parametrize("size_bytes", [20_000, 200_000], ids=["inline", "in parts"])
@pytest.mark.deep
def test_a_full_disk_is_emptied_by_deletes(tmp_path: Path, small_disk: Path, size_bytes: int) -> None:
    healing = {"parts_every_s": 0.2, "parts_grace_s": 3}
    nodes = Nodes(tmp_path, 1, disks={"n1": small_disk / "data"}, healing=healing)
    with running(nodes):
        paths: list[str] = []

        def write_until_full() -> None:
            while (reply := nodes.put("n1", f"full/{len(paths)}", random.randbytes(size_bytes))).status == 201:
                paths.append(f"full/{len(paths)}")
            assert reply.status == 507

        write_until_full()
        filler = fill(small_disk)  # now the rest is full too, except for the database's reserve
        write_until_full()
        assert {nodes.delete("n1", path).status for path in paths} == {200}
        filler.unlink()
        wait_until(lambda: nodes.put("n1", "more", random.randbytes(size_bytes)).status == 201)


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [20_000, 200_000], ids=["inline", "in parts"])
def test_a_retry_is_answered_though_the_disk_has_filled_up_since(
    tmp_path: Path, small_disk: Path, size_bytes: int
) -> None:
    with running(Nodes(tmp_path, 1, disks={"n1": small_disk / "data"})) as nodes:
        body = random.randbytes(size_bytes)
        assert nodes.put("n1", "kept", body, x_amberio_write_id="w1").status == 201
        fill(small_disk)
        while (refused := nodes.put("n1", "more", random.randbytes(size_bytes))).status != 507:
            assert refused.status in (200, 201)  # there was space in the database
        for _ in range(3):
            again = nodes.put("n1", "kept", body, x_amberio_write_id="w1")
            assert (again.status, again.json["idempotent_replay"]) == (200, True)


@pytest.mark.deep
def test_a_full_disk_refuses_writes_and_keeps_everything_it_acknowledged(tmp_path: Path, small_disk: Path) -> None:
    with running(Nodes(tmp_path, 1, disks={"n1": small_disk / "data"})) as nodes:
        acknowledged = {}
        body = random.randbytes(60_000)
        refused = None
        for number in range(1000):
            reply = nodes.put("n1", f"full/{number}", body)
            if reply.status != 201:
                refused = reply
                break
            acknowledged[f"full/{number}"] = body
        assert refused is not None and (refused.status, refused.code) == (507, "DiskFull")
        assert "full" in refused.json["error"]["message"]
        large = nodes.put("n1", "large", random.randbytes(16 * 1024 * 1024))
        assert (large.status, large.code) == (507, "DiskFull")
        for path, expected in acknowledged.items():
            assert nodes.get("n1", path).body == expected
        nodes.kill("n1")
        nodes.start("n1")
        for path, expected in acknowledged.items():
            assert nodes.get("n1", path).body == expected
