"""Nodes with a separate port for each other, with TLS: clients cannot reach it, and a crowd of them cannot block it."""

import json
import os
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from integration.support.cluster import SECRET, Nodes, running
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.gate

CLIENTS_MAX = 20


@dataclass
class ApartNodes(Nodes):
    """A cluster whose nodes have a separate port for each other; `files` are certificate, key and authority."""

    files: dict[str, Path] = field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.peer_ports = dict(zip(self.names, free_ports(self.count), strict=True))

    def config(self, node: str) -> Path:
        file = super().config(node)
        tree = json.loads(file.read_text())
        for each in tree["initial_cluster"]["nodes"]:
            each["peer_bind_addr"] = f"127.0.0.1:{self.peer_ports[each['node_id']]}"
        tree["peer_tls"] = {name: str(path) for name, path in self.files.items()}
        file.write_text(json.dumps(tree))
        return file


def signed(directory: Path, name: str, issuer: tuple[x509.Name, ec.EllipticCurvePrivateKey] | None) -> dict[str, Path]:
    """Make a certificate and its key, as files, signed by `issuer`; without one, it is self-signed."""
    key, subject, now = ec.generate_private_key(ec.SECP256R1()), _named(name), datetime.now(UTC)
    issued_by, signed_with = issuer or (subject, key)
    made = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issued_by)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=1))
        .add_extension(x509.BasicConstraints(ca=issuer is None, path_length=None), critical=True)
        .sign(signed_with, hashes.SHA256())
    )
    files = {"certificate_file": directory / f"{name}.pem", "key_file": directory / f"{name}.key"}
    files["certificate_file"].write_bytes(made.public_bytes(serialization.Encoding.PEM))
    files["key_file"].touch(mode=0o600)
    files["key_file"].write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return files


def _named(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def of_an_authority(directory: Path, name: str) -> dict[str, Path]:
    """The three files for `peer_tls`, from a new authority."""
    authority = signed(directory, f"{name}-ca", None)
    key = serialization.load_pem_private_key(authority["key_file"].read_bytes(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return {**signed(directory, name, (_named(f"{name}-ca"), key)), "ca_file": authority["certificate_file"]}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApartNodes]:
    root = tmp_path_factory.mktemp("apart")
    limits = {"connections_max": CLIENTS_MAX, "connections_per_address_max": CLIENTS_MAX}
    with running(ApartNodes(root, 3, limits=limits, files=of_an_authority(root, "nodes"))) as started:
        assert isinstance(started, ApartNodes)
        yield started


def command(nodes: ApartNodes, *arguments: str) -> subprocess.CompletedProcess[str]:
    whole = [sys.executable, "-m", "impl.server", *arguments]
    environment = {**os.environ, "AMBERIO_SECRET": SECRET}
    return subprocess.run(whole, capture_output=True, text=True, timeout=30, env=environment)


def test_a_crowd_at_the_clients_port_does_not_keep_a_restarted_node_out(nodes: ApartNodes) -> None:
    with ExitStack() as crowd:
        for port in nodes.ports.values():
            for _ in range(3 * CLIENTS_MAX):
                crowd.enter_context(socket.create_connection(("127.0.0.1", port)))
        nodes.kill("n3")
        nodes.start("n3")  # returns once it reaches the others
        assert nodes.put("n3", "a", b"x").status == 201


def test_the_clients_port_serves_nothing_that_is_for_nodes(nodes: ApartNodes) -> None:
    upgrade = {"Connection": "Upgrade", "Upgrade": "amberio-rpc/7"}
    for target in ("/internal/v1/rpc", "/internal/v1/cluster?node=n2", "/internal/v1/drain"):
        reply = nodes.ask("n1", "GET", target, headers=upgrade)
        assert reply.status == 404 and "x-amberio-challenge" not in reply.headers, reply


@pytest.mark.parametrize("who", ["nobody", "stranger", "node"])
def test_only_who_has_a_certificate_of_the_clusters_authority_is_answered_at_the_nodes_port(
    nodes: ApartNodes, tmp_path: Path, who: str
) -> None:
    context = ssl.create_default_context(cafile=str(nodes.files["ca_file"]))
    context.check_hostname = False
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the default since Python 3.13; it wants key identifiers
    files = {"nobody": None, "stranger": of_an_authority(tmp_path, "other"), "node": nodes.files}[who]
    if files is not None:
        context.load_cert_chain(files["certificate_file"], files["key_file"])
    response = b""
    with socket.create_connection(("127.0.0.1", nodes.peer_ports["n1"]), timeout=10) as plain:
        try:
            with context.wrap_socket(plain) as wrapped:
                wrapped.sendall(b"GET /_/api/v1/healthz HTTP/1.1\r\nHost: x\r\n\r\n")
                response = wrapped.recv(100)
        except (ssl.SSLError, ConnectionError):
            pass
    assert response.startswith(b"HTTP/1.1 200") == (who == "node")


def test_operators_reach_nodes_by_the_same_way(nodes: ApartNodes, tmp_path: Path) -> None:
    file = str(nodes.config("n2"))
    for wanted, expected in (("drain", "no request in progress"), ("undrain", "is back in service")):
        done = command(nodes, wanted, "--config", file, "--node", "n2")
        assert done.returncode == 0 and expected in done.stdout, done
    url, tls = f"cluster://127.0.0.1:{nodes.peer_ports['n1']}", [str(path) for path in nodes.files.values()]
    joined = command(nodes, "join", url, "--node", "n9", "--peer-tls", *tls)
    assert "there is no node 'n9' in this cluster" in joined.stderr, joined
    assert "does not answer" in command(nodes, "join", url, "--node", "n2", "--wait", "0").stderr
