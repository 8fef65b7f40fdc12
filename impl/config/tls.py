"""The certificates and keys that a node presents to clients and to other nodes, from the configuration's files."""

import ssl
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from impl.base.errors import ConfigError
from impl.base.text import BadText, read_text
from impl.config.schema import Section
from impl.host.anonymous_files import anonymous_file
from impl.host.private_files import exposed_mode


class TlsSettings(Section, frozen=True):
    """The TLS certificate that each node presents to clients at its `tls_bind_addr`."""

    certificate_file: Path
    """A PEM file with the node's certificate, followed by any intermediate certificates."""
    key_file: Path
    """A PEM file with the certificate's unencrypted private key. Other users must not have access (`chmod 600`)."""


class PeerTlsSettings(TlsSettings, frozen=True):
    """The certificates for mutual TLS, in which both sides authenticate.

    To use mutual TLS between nodes, give every node a `peer_bind_addr`.
    """

    ca_file: Path
    """A PEM file with the authority that must have signed the certificate of the other side of a connection."""


class TlsContext(ssl.SSLContext):
    """An SSL context that also records when its certificate expires."""

    expires_at_s: float | None = None
    """The earliest Unix time at which the certificate, its chain or its authority expires, or None if unknown."""


class Certificate:
    """A holder that lets a listening socket's certificate be replaced while it is open. Listen with `context`."""

    def __init__(self, context: TlsContext) -> None:
        self.context = context
        self.current = context
        context.sni_callback = self._choose

    def replace(self, context: TlsContext) -> None:
        """Present the certificate of another context in all handshakes from now on."""
        self.current = context

    def _choose(self, handshake: ssl.SSLObject, server_name: str | None, context: ssl.SSLContext) -> None:
        """Switch a new handshake to the current certificate. OpenSSL calls this even if the client sends no SNI."""
        handshake.context = self.current


class PeerTls:
    """The TLS contexts for incoming and outgoing peer links, which can be replaced while the node runs.

    Listen with `listening`, and read the attribute `dialling` again for each outgoing connection.

    Raises:
        ConfigError: A certificate or key cannot be loaded.
    """

    def __init__(self, settings: PeerTlsSettings) -> None:
        self.listening = peer_context(settings, is_server=True)
        self.dialling = peer_context(settings, is_server=False)
        self._certificate = Certificate(self.listening)

    def replace(self, contexts: tuple[TlsContext, TlsContext]) -> None:
        """Use new server and client contexts, from `tested_peer_contexts`, for all future connections."""
        self._certificate.replace(contexts[0])
        self.dialling = contexts[1]


def tested_peer_contexts(settings: PeerTlsSettings | None) -> tuple[TlsContext, TlsContext]:
    """Return the server and client TLS contexts for peer links, after a test handshake between the two.

    Open links survive a reload, so without the test, a wrong certificate would go unnoticed until a link breaks.

    Raises:
        ConfigError: `settings` is None, a file is unusable, or the handshake fails.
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
    """Return a context that serves TLS 1.2 or later with a certificate. Raises ConfigError if a file is unusable."""
    context = empty_server_context()
    _refuse(_load(context, settings, "tls"))
    return context


def empty_server_context() -> TlsContext:
    """Return a server context for TLS 1.2 or later, with HTTP/1.1 and HTTP/2, that has no certificate yet."""
    context = TlsContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1", "h2"])  # in this order: only gRPC clients, which offer no other, get h2
    return context


def peer_context(settings: PeerTlsSettings, *, is_server: bool, section: str = "peer_tls") -> TlsContext:
    """Return a context for mutual TLS 1.3, in which the other side needs a certificate from `settings.ca_file`.

    Host names are not checked, because the link's own handshake identifies the peer. NBD clients are authenticated in
    the same way. `section` names the configuration section in error messages.

    Raises:
        ConfigError: A certificate or key cannot be loaded.
    """
    context = TlsContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    _refuse([*_load_authority(context, settings.ca_file, section), *_load(context, settings, section)])
    return context


def client_context(ca_file: Path | None) -> ssl.SSLContext:
    """Return a context that trusts the authorities in a file, or else those of the machine.

    Raises BadText or OSError if the file is unusable.
    """
    if ca_file is None:
        return ssl.create_default_context()
    with for_openssl(ca_file) as authorities:
        return ssl.create_default_context(cafile=authorities)


@contextmanager
def for_openssl(file: Path) -> Iterator[str]:
    """Yield the path of a nameless copy of a PEM file in UTF-8, because `ssl` loads keys only from files.

    Raises BadText or OSError if the file cannot be read as text.
    """
    with anonymous_file(read_text(file).encode()) as copy:
        yield f"/dev/fd/{copy.fileno()}"


def _refuse(errors: Sequence[str]) -> None:
    if errors:
        raise ConfigError("\n".join(errors))


def _load_authority(context: ssl.SSLContext, file: Path, section: str) -> Sequence[str]:
    """Load the trusted authorities into a context, and return the error messages, which are empty on success."""
    if errors := [*_check(file, f"{section}.ca_file", "-----BEGIN CERTIFICATE-----", "a certificate")]:
        return errors
    try:
        with for_openssl(file) as authorities:
            context.load_verify_locations(authorities)
    except ssl.SSLError as error:
        return [f"{section}.ca_file is {file}: it is not valid PEM: {error.reason}"]
    return []


def _load(context: TlsContext, settings: TlsSettings, section: str) -> Sequence[str]:
    """Load a certificate and its key into a context, and return the error messages, which are empty on success."""
    certificate, key = settings.certificate_file, settings.key_file
    errors = [
        *_check(certificate, f"{section}.certificate_file", "-----BEGIN CERTIFICATE-----", "a certificate"),
        *_check(key, f"{section}.key_file", " PRIVATE KEY-----", "a private key"),
    ]
    if key.exists() and (mode := exposed_mode(key)):
        errors.append(f"{section}.key_file is {key}: others can read it (mode {mode}); chmod 600 it")
    if errors:
        return errors
    try:
        with for_openssl(certificate) as chain, for_openssl(key) as private:
            context.load_cert_chain(chain, private, password=lambda: b"")  # else an encrypted key asks at the terminal
    except ssl.SSLError as error:
        return [_explain(settings, section, error)]
    with suppress(ValueError, OSError):  # OpenSSL accepts certificates that cryptography does not
        context.expires_at_s = _expiry_s(settings)
    return []


def _expiry_s(settings: TlsSettings) -> float:
    from cryptography.x509 import load_pem_x509_certificates  # lazy import: slow, and a node may have no TLS

    chain = load_pem_x509_certificates(read_text(settings.certificate_file).encode())
    ends = [each.not_valid_after_utc for each in chain]
    if isinstance(settings, PeerTlsSettings):
        # while an authority is replaced, the file also has one that no longer matters
        authorities = load_pem_x509_certificates(read_text(settings.ca_file).encode())
        own = [each for each in authorities if each.subject == chain[-1].issuer]
        ends.append(max(each.not_valid_after_utc for each in own or authorities))
    return min(ends).timestamp()


def _check(file: Path, name: str, marker: str, kind: str) -> Iterator[str]:
    try:
        text = read_text(file)
    except BadText as error:
        yield f"{name} is {error}"
        return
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
    if "ENCRYPTED" in read_text(key):
        return f"{section}.key_file is {key}: it is encrypted; decrypt it (openssl pkey -in {key.name} -out plain.key)"
    files = f"{section}.certificate_file is {certificate}, {section}.key_file {key}"
    return f"{files}: one is not valid PEM: {error.reason or error}"
