"""The one HTTP client of the commands, and requests to a node's internal API."""

import hashlib
import hmac
import ssl
from collections.abc import Mapping
from contextlib import AbstractContextManager, suppress
from typing import Any, Final, NamedTuple

import msgspec
import urllib3

from impl.api.http.exchange import ErrorBody
from impl.base.errors import AmberioError, ConfigError, PeerError
from impl.cluster.secret import CHALLENGE, PROOF, Secret
from impl.config.schema import Address
from impl.host.printable import brief

TIMEOUT_S: Final = 5.0
INTERNAL_RESPONSE_BYTES_MAX: Final = 16 * 1024 * 1024


class CommandError(AmberioError):
    """A command has failed."""


class Unavailable(CommandError):
    """The node does not respond, or is overloaded or not ready: a retry may succeed."""


class NotFound(CommandError):
    """The node has answered with 404."""


class HttpResponse(NamedTuple):
    """A response of the server at `endpoint`."""

    endpoint: str
    status: int
    headers: Mapping[str, str]
    body: bytes

    def checked(self) -> bytes:
        """Return the body if the status is below 300.

        Raises NotFound for 404, Unavailable for 429, 502, 503 and 504, and CommandError for any other status.
        """
        if self.status < 300:
            return self.body
        text = _error_text(self.body) or f"{self.endpoint} returns HTTP status {self.status}; is it an Amberio node?"
        if self.status == 404:
            raise NotFound(text)
        raise Unavailable(text) if self.status in (429, 502, 503, 504) else CommandError(text)


class HttpClient(AbstractContextManager["HttpClient"]):
    """A pool of HTTP connections to one server. It neither retries nor follows redirects."""

    def __init__(
        self, endpoint: str, timeout_s: float, bytes_max: int | None = None, *, given_by: str = "", **tls: Any
    ) -> None:
        """Prepare connections to the server at the URL `endpoint`.

        Args:
            bytes_max: The length at which a response's body is cut off, or None for no limit.
            given_by: The option that sets the endpoint, which error messages name.
            tls: The TLS options of urllib3.
        """
        self._endpoint = endpoint
        self._remedy = f"check the address, which {given_by} sets" if given_by else "check the address"
        self._bytes_max = bytes_max
        timeout = urllib3.Timeout(connect=min(timeout_s, TIMEOUT_S), read=timeout_s)
        self._pool = urllib3.PoolManager(timeout=timeout, retries=False, **tls)

    def __exit__(self, *_: object) -> None:
        self._pool.clear()

    def send(
        self, method: str, target: str, headers: Mapping[str, str] | None = None, body: bytes = b""
    ) -> HttpResponse:
        """Send one request, and return the response whatever its status.

        `target` is the encoded path and query. Raises Unavailable if there is no response.
        """
        try:
            reply = self._pool.request(
                method, self._endpoint + target, body or None, headers=headers, preload_content=False, redirect=False
            )
            content = reply.read(self._bytes_max)
        except (urllib3.exceptions.HTTPError, OSError) as error:
            raise Unavailable(f"{self._endpoint} does not answer: {brief(error)}; {self._remedy}") from None
        except ValueError:  # its text quotes the header
            raise CommandError("the access key or session token has a line break or is not ASCII; check it") from None
        reply.release_conn()
        return HttpResponse(self._endpoint, reply.status, reply.headers, content)


def call_internal_api(
    address: Address, method: str, target: str, secret: Secret, tls: ssl.SSLContext | None, body: bytes = b""
) -> bytes:
    """Send a request to a node's internal API, and return the body of the response.

    Both sides prove that they know the cluster's secret. If `tls` is None, the request uses plain HTTP.

    Raises:
        PeerError: The node does not respond or is not ready, so a retry may help.
        ConfigError: The node rejects the request, or does not know the secret.
    """
    endpoint = f"{'http' if tls is None else 'https'}://{address}"
    impostor = ConfigError(f"{address} does not know the cluster's secret; check the address")
    # any certificate of the cluster's authority will do: the proof authenticates the node
    client = HttpClient(endpoint, TIMEOUT_S, INTERNAL_RESPONSE_BYTES_MAX, ssl_context=tls, assert_hostname=False)
    try:
        with client:
            greeting = client.send(method, target)
            if (challenge := greeting.headers.get(CHALLENGE.decode())) is None:
                greeting.checked()
                raise impostor
            signed = secret.headers(method, target, challenge, hashlib.sha256(body).hexdigest())
            response = client.send(method, target, signed, body)
        digest = hashlib.sha256(response.checked()).hexdigest()
    except Unavailable as error:
        raise PeerError(str(error)) from None
    except CommandError as error:
        raise ConfigError(f"{address} rejects the request: {error}") from None
    expected = secret.proof("200", challenge, signed[PROOF.decode()], digest)
    if not hmac.compare_digest(response.headers.get(PROOF.decode(), "").encode(), expected.encode()):
        raise impostor
    return response.body


def _error_text(body: bytes) -> str | None:
    """Return "code: message" from an error of the admin API, IAM or the catalog, or None for another body."""
    with suppress(msgspec.DecodeError):
        refusal = msgspec.json.decode(body, type=ErrorBody).error
        return f"{refusal.code}: {refusal.message}"
    with suppress(msgspec.DecodeError, LookupError, TypeError):
        return "{Code}: {Message}".format(**msgspec.json.decode(body)["Error"])
    with suppress(msgspec.DecodeError, LookupError, TypeError):
        return "{type}: {message}".format(**msgspec.json.decode(body)["error"])
    return None
