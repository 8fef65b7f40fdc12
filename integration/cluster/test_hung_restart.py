"""`amberio nodes restart` ends, and says why it has failed, although something hangs."""

import fcntl
import json
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from impl.cli import nodes as nodes_command
from impl.origin.remote.bucket.tree import LOCKS
from integration.support import presets
from integration.support.amberio_command import amberio
from integration.support.cluster import Nodes, running, wait_until

HANG_S = 5.0


@pytest.mark.deep
def test_a_node_restarts_although_its_origin_directory_hangs(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=presets.CLOSED)) as nodes, ExitStack() as held:
        nodes.client(key="AKIAROOT").create_bucket(Bucket="bucket")
        wait_until((locks := tmp_path / "archive/locks").exists)
        for number in range(LOCKS):
            fcntl.flock(held.enter_context((locks / f"{number:02x}").open("ab")), fcntl.LOCK_EX)
        nodes.client(key="AKIAROOT").put_object(Bucket="bucket", Key="key", Body=b"body")
        wait_until(lambda: f"-> FLOCK  ADVISORY  WRITE {nodes.pid('n1')} " in Path("/proc/locks").read_text())
        assert nodes.amberio("nodes", "restart", "n1", "--wait", 40).code == 0, nodes.log("n1")


@pytest.mark.parametrize(("hanging", "exit_code"), [(1, 0), (1000, 1)])
def test_a_poll_that_hangs_is_repeated_and_its_error_is_shown(
    monkeypatch: pytest.MonkeyPatch, hanging: int, exit_code: int
) -> None:
    released, polls, is_restarted = threading.Event(), [], threading.Event()

    class Node(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            is_restarted.set()
            self.respond()

        def do_GET(self) -> None:
            if is_restarted.is_set():
                polls.append(self.path)
            if 0 < len(polls) <= hanging:
                released.wait(HANG_S)
            else:
                self.respond()

        def respond(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(1 + bool(polls)).encode())

    def report_of(session: Any, node: str) -> SimpleNamespace:
        return SimpleNamespace(incarnation=session.admin("GET", f"/nodes/{node}"))

    monkeypatch.setattr(nodes_command, "report_of", report_of)
    monkeypatch.setattr(nodes_command, "POLL_TIMEOUT_S", 0.2)
    with ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        ended = amberio(server.server_port, "nodes", "restart", "n1", "--wait", 0.1 if exit_code else HANG_S)
        released.set()
        server.shutdown()
    assert (ended.code, "timed out" in ended.err) == (exit_code, bool(exit_code)), ended
