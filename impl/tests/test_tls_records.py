"""A TLS peer may update its keys, but cannot keep a node busy with records that carry no application data."""

import asyncio
import hmac
import socket
import ssl
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from impl.base.sockets import TlsSocket


class Peer:
    """A client that makes its own records for TLS_AES_256_GCM_SHA384, because Python cannot send a KeyUpdate."""

    def __init__(self, server: TlsSocket, secret: bytes) -> None:
        self.server, self._secret, self._sequence = server, secret, 0

    def record(self, content: bytes, kind: bytes = b"\x17") -> bytes:
        header = b"\x17\3\3" + (len(content) + 17).to_bytes(2)
        nonce = (int.from_bytes(self._derived(b"iv", 12)) ^ self._sequence).to_bytes(12)
        self._sequence += 1
        return header + AESGCM(self._derived(b"key", 32)).encrypt(nonce, content + kind, header)

    def key_update(self) -> bytes:
        record = self.record(b"\x18\0\0\1\0", b"\x16")
        self._secret, self._sequence = self._derived(b"traffic upd", 48), 0
        return record

    def deliver(self, ciphertext: bytes) -> bytes:
        """Let the server receive these bytes in one read, and return its plaintext."""
        self.server.raw.recv = lambda _: ciphertext  # type: ignore[assignment,method-assign,misc]
        return self.server.receive(len(ciphertext))[0]

    def _derived(self, label: bytes, size_bytes: int) -> bytes:
        """Return HKDF-Expand-Label of RFC 8446, section 7.1."""
        text = b"\0%c%ctls13 %b\0\1" % (size_bytes, 6 + len(label), label)
        return hmac.digest(self._secret, text, "sha384")[:size_bytes]


@pytest.fixture
def peer(tmp_path: Path) -> Iterator[Peer]:
    key, name, now = Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string("CN=far"), datetime.now(UTC)
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now).sign(key, None)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (tmp_path / "pem").write_bytes(private + certificate.public_bytes(Encoding.PEM))
    ours, theirs = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    ours.load_cert_chain(tmp_path / "pem")
    theirs.check_hostname, theirs.verify_mode, theirs.keylog_filename = False, ssl.CERT_NONE, str(tmp_path / "keys")

    async def shake_hands(*ends: TlsSocket) -> None:
        await asyncio.gather(*(end.handshake() for end in ends))

    with (
        socket.create_server(("127.0.0.1", 0)) as port,
        socket.create_connection(port.getsockname()) as near,
        port.accept()[0] as far,
    ):
        asyncio.run(shake_hands(TlsSocket(near, theirs, "far"), server := TlsSocket(far, ours)))
        server.raw, logged = Mock(), (tmp_path / "keys").read_text().split()
        yield Peer(server, bytes.fromhex(logged[logged.index("CLIENT_TRAFFIC_SECRET_0") + 2]))


@pytest.mark.parametrize("count", [400, 1600])
@pytest.mark.parametrize("between", [b"", b"x"])
def test_a_flood_of_key_updates_ends_after_a_fixed_number(peer: Peer, count: int, between: bytes) -> None:
    peer.deliver(b"".join(peer.record(bytes(16_000)) for _ in range(100)))  # Earlier content buys no longer flood.
    updates = [peer.key_update() + (between and peer.record(between)) for _ in range(count)]
    peer.server._incoming = openssl = Mock(wraps=peer.server._incoming)
    with pytest.raises(ConnectionAbortedError):
        peer.deliver(b"".join(updates))
    assert sum(len(call.args[0]) for call in openssl.write.call_args_list) <= 320 * len(updates[0])


@pytest.mark.parametrize("piece_bytes", [101, 2**20])
def test_small_records_and_occasional_key_updates_are_accepted(peer: Peer, piece_bytes: int) -> None:
    sent = b"".join(peer.record(b"x") for _ in range(400))
    sent += b"".join(peer.key_update() + peer.record(bytes(1024)) for _ in range(400))
    received = b"".join(peer.deliver(sent[at : at + piece_bytes]) for at in range(0, len(sent), piece_bytes))
    assert received == b"x" * 400 + bytes(400 * 1024)
