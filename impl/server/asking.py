"""Requests from the command line to a node's internal API: signed, with authenticated answers and a timeout."""

import hashlib
import hmac
import ssl
from collections.abc import Mapping
from typing import Final

import msgspec
import urllib3

from impl.api.http.exchange import ErrorBody
from impl.cluster.secret import CHALLENGE, PROOF, Secret
from impl.config.schema import Address
from impl.errors import AmberioError, ConfigError, PeerError
from impl.host.printable import brief

TIMEOUT_S: Final = 5.0
RESPONSE_BYTES_MAX: Final = 16 * 1024 * 1024


def ask(
    address: Address, method: str, target: str, secret: Secret, tls: ssl.SSLContext | None, body: bytes = b""
) -> bytes:
    """Send a request to a node that knows the secret, and return the body of its answer. Uses TLS if `tls` is given.

    Raises PeerError if the node does not answer or is not ready, so that a retry may help; otherwise ConfigError.
    """
    url = f"{'http' if tls is None else 'https'}://{address}{target}"
    timeout = urllib3.Timeout(total=TIMEOUT_S)
    try:
        # any certificate of the cluster's authority will do: the proof below authenticates the node
        with urllib3.PoolManager(timeout=timeout, retries=False, ssl_context=tls, assert_hostname=False) as http:
            greeting, status, content = _exchange(http, method, url, b"", {})
            challenge = greeting.get(CHALLENGE.decode())
            if challenge is None:
                raise _stranger(address) if status == 200 else _refusal(address, status, content)
            signed = secret.headers(method, target, challenge, hashlib.sha256(body).hexdigest())
            headers, status, content = _exchange(http, method, url, body, signed)
    except (urllib3.exceptions.HTTPError, OSError) as error:
        raise PeerError(f"{address} does not answer: {brief(error)}") from None
    if status != 200:
        raise _refusal(address, status, content)
    expected = secret.proof("200", challenge, signed[PROOF.decode()], hashlib.sha256(content).hexdigest())
    if not hmac.compare_digest(headers.get(PROOF.decode(), "").encode(), expected.encode()):
        raise _stranger(address)
    return content


def _exchange(
    http: urllib3.PoolManager, method: str, url: str, body: bytes, headers: Mapping[str, str]
) -> tuple[Mapping[str, str], int, bytes]:
    """Send one request, and return the answer's headers, status and body."""
    reply = http.request(method, url, body=body, headers=headers, preload_content=False, redirect=False)
    content = reply.read(RESPONSE_BYTES_MAX + 1)
    reply.release_conn()
    return reply.headers, reply.status, content


def _stranger(address: Address) -> ConfigError:
    return ConfigError(f"{address} does not know the cluster's secret, so it is no node of ours; check the address")


def _refusal(address: Address, status: int, content: bytes) -> AmberioError:
    try:
        text = msgspec.json.decode(content, type=ErrorBody).error.message
    except msgspec.DecodeError:
        return ConfigError(f"{address} is no Amberio node that could be asked: HTTP status {status}; check the address")
    if status == 403:
        return ConfigError(f"{address} does not let us in: {text}")
    if status in (429, 503):
        return PeerError(f"{address} is not ready: {text}")
    return ConfigError(f"{address}: {text}")
