"""`quickstart`: from nothing to a server whose printed lines work when pasted, on one node and on three."""

import http.server
import os
import re
import signal
import stat
import subprocess
import sys
import threading
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from checker.tests.processes import is_running
from integration.support.clients import installed, recipe
from integration.support.cluster import STOP_S, ServerProcess, server, wait_until
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.deep


def quickstart(
    directory: Path, *options: str, stdin: int = subprocess.DEVNULL
) -> AbstractContextManager[ServerProcess]:
    return server(directory.with_name("output"), "quickstart", str(directory), *options, stdin=stdin)


@pytest.fixture
def shell(tmp_path: Path) -> dict[str, str]:
    """Return the environment of a user who has the AWS CLI, but no configuration for it."""
    return {"PATH": f"{installed('tools') / 'tools/bin'}:{os.environ['PATH']}", "HOME": str(tmp_path), "AWS_PAGER": ""}


def test_what_is_printed_works_when_pasted_and_the_next_start_keeps_keys_and_data(
    tmp_path: Path, shell: dict[str, str]
) -> None:
    data = tmp_path / "data"
    port = str(free_ports(1)[0])
    with quickstart(data, "--port", port) as first:
        first.wait_until_printed("curl")
        assert f"console is at http://127.0.0.1:{port}/_console" in first.printed
        printed = first.paste(shell)
        assert "make_bucket: photos" in printed and printed.endswith("hello")
        script = "\n".join([*re.findall("^  (export .*)$", first.printed, re.MULTILINE), "amberio buckets list"])
        assert "photos" in subprocess.check_output(["bash", "-c", script], env=shell, text=True)
        assert first.interrupt() == 0
    exposed = [file for file in (data, *data.iterdir()) if stat.S_IMODE(file.stat().st_mode) & 0o077]
    assert exposed == []
    with quickstart(data) as second:
        second.wait_until_printed("curl")
        assert second.printed == first.printed
        read = second.printed.splitlines()[-2].strip()
        assert subprocess.run(["bash", "-c", read], env=shell, capture_output=True, text=True).stdout == "hello"
        assert second.interrupt() == 0
    with quickstart(data, "--nodes", "3") as third:
        assert third.process.wait(STOP_S) == 2
        assert "--nodes is 3, but" in third.printed and "use another directory" in third.printed


def test_its_configuration_is_an_ordinary_one(tmp_path: Path) -> None:
    """docs/tutorial/server.md#one-node says how to run the nodes as a service."""
    data = tmp_path / "data"
    with quickstart(data, "--port", str(free_ports(1)[0])) as first:
        first.wait_until_printed("curl")
        assert first.interrupt() == 0
    with server(tmp_path / "log", "start", "--conf", str(data / "config.yaml"), "--node", "n1") as service:
        service.wait_until_printed("serving")
        assert service.interrupt() == 0


def test_three_nodes_report_one_that_dies_and_end_together(tmp_path: Path, shell: dict[str, str]) -> None:
    with quickstart(tmp_path / "data", "--nodes", "3") as cluster:
        cluster.wait_until_printed("curl")
        nodes = _children(cluster.process.pid)
        assert len(nodes) == 3
        assert "serving" in (tmp_path / "data/n1.log").read_text(), "a node that works says so at any log level"
        os.kill(nodes[2], signal.SIGKILL)
        cluster.wait_until_printed("n3 was killed by signal 9")
        assert "make_bucket: photos" in cluster.paste(shell), "two of three are a quorum"
        assert "the others keep running" in cluster.printed and "n3.log:" not in cluster.printed, (
            "old lines explain no kill"
        )
        os.kill(nodes[1], signal.SIGKILL)
        cluster.wait_until_printed("no quorum is left: nothing can be read or written until one is started again")
        read = re.findall("^  (curl.*)$", cluster.printed, re.MULTILINE)[1]
        response = subprocess.run(["bash", "-c", read], env=shell, capture_output=True, text=True).stdout
        assert "could be reached" in response and "written" not in response, "it was a read"
        assert cluster.interrupt() == 0
        assert not any(Path(f"/proc/{node}").exists() for node in nodes)
    port = int(re.findall(r"127\.0\.0\.1:(\d+)", cluster.printed)[1])
    with http.server.HTTPServer(("127.0.0.1", port), http.server.BaseHTTPRequestHandler) as other_server:
        threading.Thread(target=other_server.serve_forever, daemon=True).start()
        with quickstart(tmp_path / "data") as again:
            assert again.process.wait(60) == 2, "all, or none"
            assert f"n2.log: amberio: bind_addr 127.0.0.1:{port} is in use" in again.printed
        other_server.shutdown()


def test_nodes_end_with_the_process_that_started_them_however_it_ends(tmp_path: Path) -> None:
    with quickstart(tmp_path / "data", "--nodes", "2") as cluster:
        cluster.wait_until_printed("curl")
        nodes = _children(cluster.process.pid)
        cluster.process.kill()
        wait_until(lambda: not any(is_running(node) for node in nodes), timeout_s=STOP_S)


def test_a_node_ends_with_the_terminal_that_it_was_started_in(tmp_path: Path) -> None:
    """Otherwise SIGHUP reloads the configuration; here, the node would hold its port for ever, unseen."""
    terminal, stdin = os.openpty()
    with quickstart(tmp_path / "data", stdin=stdin) as started:
        started.wait_until_printed("curl")
        os.close(stdin)
        os.close(terminal)
        started.process.send_signal(signal.SIGHUP)
        assert started.process.wait(STOP_S) == 0


def _children(process: int) -> list[int]:
    return [int(child) for child in Path(f"/proc/{process}/task/{process}/children").read_text().split()]


@pytest.mark.clients
def test_the_examples_for_clients_work_as_they_are_written(tmp_path: Path, shell: dict[str, str]) -> None:
    port = str(free_ports(1)[0])
    with quickstart(tmp_path / "data", "--port", port) as started:
        started.wait_until_printed("curl")
        shell |= dict(re.findall(r"(AWS_\w+)=(\S+)", started.printed))
        shell |= {"ENDPOINT": f"http://127.0.0.1:{port}", "AWS_DEFAULT_REGION": "us-east-1"}
        for client in ("AWS CLI", "boto3", "rclone"):
            command = [sys.executable, "-c", recipe(client)] if client == "boto3" else ["bash", "-ec", recipe(client)]
            done = subprocess.run(command, env=shell, capture_output=True, text=True)
            assert done.returncode == 0 and done.stdout.endswith("hello\n"), (client, done.stderr)
