"""The checks of TLS certificates for `amberio doctor`.

OpenSSL verifies chains and host names in an in-memory handshake. All checks block, so run them in a thread.
"""

import os
import ssl
import time
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Final

from impl.api.admin.examination import Finding
from impl.api.admin.findings import Check
from impl.base.errors import ConfigError
from impl.config.cluster import NodeSettings
from impl.config.settings import Settings
from impl.config.tls import (
    PeerTlsSettings,
    TlsContext,
    TlsSettings,
    client_context,
    peer_context,
    server_context,
    shake_hands,
    tested_peer_contexts,
)

CERTIFICATES: Final = Check("certificates")
EXPIRING_S: Final = 14 * 86_400
"""The remaining validity below which a certificate gets a warning, as in the alert AmberioCertificateExpiring."""
_RELOAD: Final = "amberio cluster reload"


def check_certificates(settings: Settings, me: NodeSettings, in_use: Mapping[str, float]) -> Iterator[Finding]:
    """Check every TLS certificate that is configured for a node, and yield the findings.

    Args:
        in_use: The Unix time at which each certificate that the running node has loaded expires, by configuration
            section. Empty if the node is not running.
    """
    sections = {"tls": me.tls_bind_addr and settings.tls, "peer_tls": settings.peer_tls}
    sections |= _of_components(settings, me)
    if not any(sections.values()):
        yield CERTIFICATES("skipped", "this node does not use TLS")
    for section in filter(sections.get, sections):
        try:
            yield from _check_section(section, settings, me, in_use.get(section))
        except ConfigError as error:
            yield from CERTIFICATES.of_error(error, "give valid PEM files")


def _of_components(settings: Settings, me: NodeSettings) -> dict[str, PeerTlsSettings]:
    return {key: files for section in settings.of_components() for key, files in section.certificates(me).items()}


def _check_section(section: str, settings: Settings, me: NodeSettings, in_use_s: float | None) -> Iterator[Finding]:
    files = settings.peer_tls if section == "peer_tls" else _of_components(settings, me).get(section)
    if section == "tls":
        assert settings.tls is not None
        context = server_context(settings.tls)
    else:
        assert files is not None
        context = peer_context(files, is_server=True, section=section)
    load = f"run {_RELOAD}" if section in ("tls", "peer_tls") else "restart the node"
    yield (expiry := _check_expiry(section, context.expires_at_s, f"renew it, and {load}"))
    if in_use_s not in (None, context.expires_at_s):
        text = f"{section}: the node still uses other files, which are valid until {_moment(in_use_s or 0)}"
        yield CERTIFICATES("error" if (in_use_s or 0) < time.time() else "warning", text, load)
    if expiry.severity == "error":
        return  # every handshake would fail for that reason
    if section == "peer_tls":
        tested_peer_contexts(files)
    elif section == "tls" and settings.tls is not None:
        yield from _check_for_clients(context, settings.tls, me.advertise_addr.host)


def _check_expiry(section: str, expires_at_s: float | None, remedy: str) -> Finding:
    if expires_at_s is None:
        return CERTIFICATES("unchecked", f"{section}: its dates cannot be read", "see openssl x509 -noout -dates")
    left_s, subject = expires_at_s - time.time(), f"{section}: the certificate or its authority"
    if left_s < 0:
        return CERTIFICATES("error", f"{subject} expired on {_moment(expires_at_s)}", remedy)
    if left_s < EXPIRING_S:
        return CERTIFICATES("warning", f"{subject} expires on {_moment(expires_at_s)}", remedy)
    return CERTIFICATES("ok", f"{section}: valid until {_moment(expires_at_s)}")


def _check_for_clients(context: TlsContext, files: TlsSettings, host: str) -> Iterator[Finding]:
    """Yield a finding for each reason why clients might refuse the node's certificate.

    An unknown authority or a wrong host name is only a warning, because clients may trust other authorities than this
    machine does, and may use another name.
    """
    trusting = client_context(files.certificate_file)
    trusting.verify_flags = ssl.VERIFY_X509_PARTIAL_CHAIN
    trusting.check_hostname = False
    if reason := _refusal(trusting, context):
        yield CERTIFICATES("error", f"tls: all clients refuse it ({reason})", "give a current certificate for servers")
        return
    trusting.check_hostname = True
    if _refusal(trusting, context, host):
        text = f"tls: the certificate is not for {host}, the host of advertise_addr"
        yield CERTIFICATES("warning", text, "add that to its subjectAltName, unless all clients use another name")
    usual = ssl.create_default_context(cafile=os.environ.get("AWS_CA_BUNDLE") or None)
    usual.check_hostname = False
    if reason := _refusal(usual, context):
        remedy = "append the intermediate certificates to tls.certificate_file, or give clients your authority"
        yield CERTIFICATES("warning", f"tls: this machine does not trust it ({reason})", f"{remedy} (AWS_CA_BUNDLE)")


def _refusal(client: ssl.SSLContext, server: ssl.SSLContext, host: str | None = None) -> str:
    try:
        shake_hands(client, server, host)
    except ssl.SSLError as error:
        return str(getattr(error, "verify_message", error.reason))
    return ""


def _moment(time_s: float) -> str:
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%d %H:%M} UTC"
