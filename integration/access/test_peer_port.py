"""Nodes with a separate port for each other, with TLS: clients cannot reach it, and a crowd of them cannot block it."""

import os
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from integration.support.amberio_command import CommandResult
from integration.support.cluster import SECRET, Nodes, running
from integration.support.presets import ADMINISTERED
from integration.support.tls import of_an_authority

pytestmark = pytest.mark.gate

CLIENTS_MAX = 20
Files = dict[str, Path]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    root = tmp_path_factory.mktemp("apart")
    limits = {"connections_max": CLIENTS_MAX, "connections_per_address_max": CLIENTS_MAX}
    with running(
        Nodes(root, 3, listeners=("peer",), limits=limits, more={"peer_tls": of_an_authority(root, "nodes")})
    ) as started:
        yield started


def command(nodes: Nodes, *arguments: str) -> subprocess.CompletedProcess[str]:
    whole = [sys.executable, "-m", "impl.server", *arguments]
    environment = {**os.environ, "AMBERIO_SECRET": SECRET}
    return subprocess.run(whole, capture_output=True, text=True, timeout=30, env=environment)


@pytest.mark.deep
def test_a_crowd_at_the_clients_port_does_not_keep_a_restarted_node_out(nodes: Nodes) -> None:
    with ExitStack() as crowd:
        for port in nodes.ports.values():
            for _ in range(3 * CLIENTS_MAX):
                crowd.enter_context(socket.create_connection(("127.0.0.1", port)))
        nodes.kill("n3")
        nodes.start("n3")  # returns once it reaches the others
        assert nodes.put("n3", "a", b"x").status == 201


def test_the_clients_port_serves_nothing_that_is_for_nodes(nodes: Nodes) -> None:
    upgrade = {"Connection": "Upgrade", "Upgrade": "amberio-rpc/15"}
    for target in ("/internal/v1/rpc", "/internal/v1/cluster?node=n2", "/internal/v1/drain"):
        reply = nodes.ask("n1", "GET", target, headers=upgrade)
        assert reply.status == 404 and "x-amberio-challenge" not in reply.headers, reply


@pytest.mark.parametrize("who", ["nobody", "stranger", "node"])
def test_the_peer_port_requires_a_certificate_from_the_clusters_authority(
    nodes: Nodes, tmp_path: Path, who: str
) -> None:
    context = ssl.create_default_context(cafile=str(nodes.more["peer_tls"]["ca_file"]))
    context.check_hostname = False
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the default since Python 3.13; it wants key identifiers
    files = {"nobody": None, "stranger": of_an_authority(tmp_path, "other"), "node": nodes.more["peer_tls"]}[who]
    if files is not None:
        context.load_cert_chain(files["certificate_file"], files["key_file"])
    response = b""
    with socket.create_connection(("127.0.0.1", nodes.listener_ports["n1", "peer"]), timeout=10) as plain:
        try:
            with context.wrap_socket(plain) as wrapped:
                wrapped.sendall(b"GET /_/api/v1/healthz HTTP/1.1\r\nHost: x\r\n\r\n")
                response = wrapped.recv(100)
        except (ssl.SSLError, ConnectionError):
            pass
    assert response.startswith(b"HTTP/1.1 200") == (who == "node")


def test_drain_and_join_work_over_the_tls_peer_port(nodes: Nodes, tmp_path: Path) -> None:
    file = str(nodes.config("n2"))
    for wanted, expected in (("drain", "no request in progress"), ("undrain", "is back in service")):
        done = command(nodes, wanted, "--config", file, "--node", "n2")
        assert done.returncode == 0 and expected in done.stdout, done
    url, tls = (
        f"cluster://127.0.0.1:{nodes.listener_ports['n1', 'peer']}",
        [str(path) for path in nodes.more["peer_tls"].values()],
    )
    joined = command(nodes, "join", url, "--node", "n9", "--peer-tls", *tls)
    assert "there is no node 'n9' in this cluster" in joined.stderr, joined
    assert "does not answer" in command(nodes, "join", url, "--node", "n2", "--wait", "0").stderr


@pytest.mark.deep
def test_reloads_replace_certificates_and_their_authority_and_refuse_a_step_that_is_too_early(tmp_path: Path) -> None:
    old, new = of_an_authority(tmp_path, "old"), of_an_authority(tmp_path, "new")
    used = {name: Path(shutil.copy(file, tmp_path / name)) for name, file in old.items()}
    nodes = Nodes(tmp_path, 2, listeners=("peer",), preset=ADMINISTERED, more={"peer_tls": used})

    def reload(certificate: Files, *authorities: Files) -> CommandResult:
        for name in ("certificate_file", "key_file"):
            shutil.copy(certificate[name], used[name])
        used["ca_file"].write_bytes(b"".join(each["ca_file"].read_bytes() for each in authorities))
        return nodes.amberio("cluster", "reload", "--json")

    with running(nodes):
        early = reload(new, old)
        assert early.code == 1 and "nodes would refuse it" in early.json["n2"]["refused"][0], early
        assert [reload(*step).code for step in ((old, old, new), (new, old, new), (new, new))] == [0, 0, 0]
        nodes.kill("n2")
        nodes.start("n2")  # it knows only the new authority, and returns once it reaches n1
        assert nodes.put("n1", "a", b"x").status == 201
        assert nodes.amberio("nodes", "logs", "n2").code == 0
