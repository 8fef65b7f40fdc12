"""The certificates and keys that a node presents to clients and to other nodes, from the configuration's files."""

import ssl
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from impl.base.errors import ConfigError
from impl.config.schema import Section
from impl.host.private_files import exposed_mode


class TlsSettings(Section, frozen=True):
    """TLS for clients, at each node's `tls_bind_addr`."""

    certificate_file: Path
    """PEM: the node's certificate, followed by its chain."""
    key_file: Path
    """PEM: its private key (chmod 600)."""


class PeerTlsSettings(TlsSettings, frozen=True):
    """Mutual TLS. Between nodes, it requires that each has a `peer_bind_addr`."""

    ca_file: Path
    """PEM: the authority that signs the certificates of the other side."""


class TlsContext(ssl.SSLContext):
    """A context that knows for how long its certificate is good."""

    expires_at_s: float | None = None
    """When the certificate, one in its chain or its authority expires; None if their dates cannot be read."""


class Certificate:
    """The certificate of a listening socket, replaceable while it is open. Listen with `context`."""

    def __init__(self, context: TlsContext) -> None:
        self.context = context
        self.current = context
        context.sni_callback = self._choose

    def replace(self, context: TlsContext) -> None:
        """Present the certificate of another context in all handshakes from now on."""
        self.current = context

    def _choose(self, handshake: ssl.SSLObject, server_name: str | None, context: ssl.SSLContext) -> None:
        """OpenSSL calls this in every handshake, whether the client has named a server or not."""
        handshake.context = self.current


class PeerTls:
    """Both ends of TLS between nodes, replaceable while the node runs. Raises ConfigError.

    Listen with `listening`, and read `dialling` anew for each connection.
    """

    def __init__(self, settings: PeerTlsSettings) -> None:
        self.listening = peer_context(settings, is_server=True)
        self.dialling = peer_context(settings, is_server=False)
        self._certificate = Certificate(self.listening)

    def replace(self, contexts: tuple[TlsContext, TlsContext]) -> None:
        """Use the result of `tested_peer_contexts` for all new connections."""
        self._certificate.replace(contexts[0])
        self.dialling = contexts[1]


def tested_peer_contexts(settings: PeerTlsSettings | None) -> tuple[TlsContext, TlsContext]:
    """The contexts for listening and for dialling, once they have accepted each other. Raises ConfigError.

    Open links outlast a reload, so a wrong certificate would otherwise show only when they are next broken.
    """
    if settings is None:
        raise ConfigError("peer_tls is missing, but this node uses it; restart all nodes together to end that")
    listening, dialling = peer_context(settings, is_server=True), peer_context(settings, is_server=False)
    try:
        shake_hands(dialling, listening)
    except ssl.SSLError as error:
        raise ConfigError(
            f"peer_tls.certificate_file is {settings.certificate_file}: nodes would refuse it "
            f"({getattr(error, 'verify_message', error.reason)}); give a current one for servers and clients, "
            f"from an authority in {settings.ca_file}"
        ) from None
    return listening, dialling


def shake_hands(client: ssl.SSLContext, server: ssl.SSLContext, host: str | None = None) -> None:
    """Run a handshake in memory. Raises ssl.SSLError if either end refuses the other."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(back, there, server_hostname=host), server.wrap_bio(there, back, server_side=True)
    for end in (*ends, *ends):  # a handshake of TLS 1.3 has three flights
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()


def server_context(settings: TlsSettings) -> TlsContext:
    """TLS 1.2 or above with this certificate. Raises ConfigError, which names the file and its error."""
    context = empty_server_context()
    _refuse(_load(context, settings, "tls"))
    return context


def empty_server_context() -> TlsContext:
    """The same, still without a certificate."""
    context = TlsContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1", "h2"])  # in this order: only gRPC clients, which offer no other, get h2
    return context


def peer_context(settings: PeerTlsSettings, *, is_server: bool, section: str = "peer_tls") -> TlsContext:
    """TLS 1.3 between nodes, for either end; both must present a certificate of the cluster's own authority.

    Host names are not compared: the handshake of the link proves which node is at the other end. NBD's clients are
    checked in the same way, with another `section` of the configuration. Raises ConfigError.
    """
    context = TlsContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    _refuse([*_load_authority(context, settings.ca_file, section), *_load(context, settings, section)])
    return context


def _refuse(errors: Sequence[str]) -> None:
    if errors:
        raise ConfigError("\n".join(errors))


def _load_authority(context: ssl.SSLContext, file: Path, section: str) -> Sequence[str]:
    """Load the cluster's authority, and return the errors that prevent it."""
    if errors := [*_check(file, f"{section}.ca_file", b"-----BEGIN CERTIFICATE-----", "a certificate")]:
        return errors
    try:
        context.load_verify_locations(file)
    except ssl.SSLError as error:
        return [f"{section}.ca_file is {file}: it is not valid PEM: {error.reason}"]
    return []


def _load(context: TlsContext, settings: TlsSettings, section: str) -> Sequence[str]:
    """Load certificate and key, and return the errors that prevent it."""
    certificate, key = settings.certificate_file, settings.key_file
    errors = [
        *_check(certificate, f"{section}.certificate_file", b"-----BEGIN CERTIFICATE-----", "a certificate"),
        *_check(key, f"{section}.key_file", b" PRIVATE KEY-----", "a private key"),
    ]
    if key.exists() and (mode := exposed_mode(key)):
        errors.append(f"{section}.key_file is {key}: others can read it (mode {mode}); chmod 600 it")
    if errors:
        return errors
    try:
        context.load_cert_chain(certificate, key, password=lambda: b"")  # else an encrypted key asks at the terminal
    except ssl.SSLError as error:
        return [_explain(settings, section, error)]
    with suppress(ValueError, OSError):  # OpenSSL accepts certificates that cryptography does not
        context.expires_at_s = _expiry_s(settings)
    return []


def _expiry_s(settings: TlsSettings) -> float:
    from cryptography.x509 import load_pem_x509_certificates  # lazy import: slow, and a node may have no TLS

    chain = load_pem_x509_certificates(settings.certificate_file.read_bytes())
    ends = [each.not_valid_after_utc for each in chain]
    if isinstance(settings, PeerTlsSettings):
        # while an authority is replaced, the file also has one that no longer matters
        authorities = load_pem_x509_certificates(settings.ca_file.read_bytes())
        own = [each for each in authorities if each.subject == chain[-1].issuer]
        ends.append(max(each.not_valid_after_utc for each in own or authorities))
    return min(ends).timestamp()


def _check(file: Path, name: str, marker: bytes, kind: str) -> Iterator[str]:
    try:
        text = file.read_bytes()
    except OSError as error:
        yield f"{name} is {file}: cannot be read: {error.strerror}; give the path of a PEM file"
        return
    if marker not in text:
        yield f"{name} is {file}: {kind} is not in it; give a PEM file with one"


def _explain(settings: TlsSettings, section: str, error: ssl.SSLError) -> str:
    certificate, key = settings.certificate_file, settings.key_file
    if error.reason == "KEY_VALUES_MISMATCH":
        return (
            f"{section}.key_file is {key}: it is not the key of the first certificate in {certificate}; give the key "
            "that this certificate was made with, and put the node's own certificate first"
        )
    if b"ENCRYPTED" in key.read_bytes():
        return f"{section}.key_file is {key}: it is encrypted; decrypt it (openssl pkey -in {key.name} -out plain.key)"
    files = f"{section}.certificate_file is {certificate}, {section}.key_file {key}"
    return f"{files}: one is not valid PEM: {error.reason or error}"
