"""Certificates, and a node that serves clients over TLS."""

import ipaddress
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from botocore.credentials import Credentials
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from integration.support import presets
from integration.support.cluster import Nodes, boto_client, running
from integration.support.presets import KEYS, Preset
from tracegen.core.certificates import authority, signed

CLIENTS_MAX = 40
LIMITS = {"write_stall_s": 3.0, "idle_s": 10.0, "connections_max": CLIENTS_MAX}
OPTIONS = {"httptools": (), "tornado": ("--http-server=tornado",)}


@dataclass
class TlsNodes(Nodes):
    """A test cluster that serves TLS on a second port, with the `certificate_file` and `key_file` in `files`."""

    preset: Preset = presets.S3

    listeners: tuple[str, ...] = ("tls",)
    files: dict[str, str] = field(default_factory=dict)

    @property
    def tls_port(self) -> int:
        return self.listener_ports["n1", "tls"]

    def sections(self) -> dict[str, object]:
        return {"tls": self.files}

    def by_tls(self, verify: str) -> Any:
        """Return a boto3 S3 client for n1's TLS port that trusts the certificates in the file `verify`."""
        url, keys = f"https://127.0.0.1:{self.tls_port}", Credentials("AKIAALICE", KEYS["AKIAALICE"])
        return boto_client("s3", url, keys, verify, s3={"addressing_style": "path"}, signature_version="s3v4")


def certificate(directory: Path, name: str, password: bytes | None = None) -> dict[str, str]:
    """Write a self-signed certificate for 127.0.0.1 and localhost, valid for an hour, and its private key.

    If `password` is given, the key is encrypted with it.

    Returns:
        The two paths, under the keys `certificate_file` and `key_file`.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    now = datetime.now(UTC)
    hosts = [x509.IPAddress(ipaddress.ip_address("127.0.0.1")), x509.DNSName("localhost")]
    made = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
        .add_extension(x509.SubjectAlternativeName(hosts), False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), True)
        .sign(key, hashes.SHA256())
    )
    files = {"certificate_file": directory / f"{name}.pem", "key_file": directory / f"{name}.key"}
    files["certificate_file"].write_bytes(made.public_bytes(serialization.Encoding.PEM))
    encryption = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
    files["key_file"].write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    )
    files["key_file"].chmod(0o600)
    return {kind: str(file) for kind, file in files.items()}


@pytest.fixture(scope="module", params=OPTIONS)
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsNodes]:
    directory = tmp_path_factory.mktemp(request.param)
    files = certificate(directory, "own")
    with running(TlsNodes(directory, 1, options=OPTIONS[request.param], files=files, limits=LIMITS)) as started:
        started.client().create_bucket(Bucket="bucket")
        yield started


def of_an_authority(directory: Path, name: str) -> dict[str, Path]:
    """Issue a certificate from a new authority, and return the paths that the section `peer_tls` needs.

    The keys are `certificate_file`, `key_file` and `ca_file`.
    """
    issuer = authority(directory, f"{name}-ca")
    return {**signed(directory, name, issuer), "ca_file": issuer.certificate_file}
