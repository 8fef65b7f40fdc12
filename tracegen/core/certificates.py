"""Throwaway certificate authorities, and the certificates that they issue."""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

AUTHORITY_USAGE: Final = x509.KeyUsage(
    digital_signature=True,
    key_cert_sign=True,
    crl_sign=True,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    encipher_only=False,
    decipher_only=False,
)


@dataclass(frozen=True)
class Authority:
    """A certificate authority, which `authority` creates and `signed` uses to issue certificates."""

    name: x509.Name
    key: ec.EllipticCurvePrivateKey
    certificate_file: Path


def signed(
    directory: Path,
    name: str,
    issuer: Authority | None,
    addresses: Sequence[str] = (),
    lifetime: timedelta = timedelta(days=365),
) -> dict[str, Path]:
    """Write a certificate for the given IP addresses, signed by `issuer`, and its private key.

    If `issuer` is None, the result is a self-signed CA certificate.

    Returns:
        The two paths, under the keys `certificate_file` and `key_file`.
    """
    key, subject, now = ec.generate_private_key(ec.SECP256R1()), _named(name), datetime.now(UTC)
    signer = issuer.key if issuer else key
    made = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.name if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + lifetime)
        .add_extension(x509.BasicConstraints(ca=issuer is None, path_length=None), critical=True)
        # RFC 5280 requires the key identifiers, and an authority's key usage. Python enforces that since 3.13.
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
    )
    if issuer is None:
        made = made.add_extension(AUTHORITY_USAGE, critical=True)
    if addresses:
        names = [x509.IPAddress(ipaddress.ip_address(each)) for each in addresses]
        made = made.add_extension(x509.SubjectAlternativeName(names), critical=False)
    certificate = made.sign(signer, hashes.SHA256())
    files = {"certificate_file": directory / f"{name}.pem", "key_file": directory / f"{name}.key"}
    files["certificate_file"].write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    files["key_file"].touch(mode=0o600)
    files["key_file"].write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return files


def _named(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def authority(directory: Path, name: str) -> Authority:
    """Create a certificate authority, and write its self-signed certificate and its key into `directory`."""
    files = signed(directory, name, None)
    key = serialization.load_pem_private_key(files["key_file"].read_bytes(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return Authority(_named(name), key, files["certificate_file"])
