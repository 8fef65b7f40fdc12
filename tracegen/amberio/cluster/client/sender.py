"""Signs and sends requests to one node. Nothing is repeated here; see `retrying.py`."""

import hmac
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing
from dataclasses import dataclass
from email.utils import formatdate
from hashlib import sha256
from typing import Final
from urllib.parse import urlencode

from tracegen.amberio.cluster.scripting import TIMEOUT_S, BrokenPromise
from tracegen.amberio.model.steps import ROOT
from tracegen.clients import signatures
from tracegen.clients.signatures import AccessKey
from tracegen.core.cluster import Cluster, Response
from tracegen.core.errors import Lost, NotSent

PAGES_MAX: Final = 500
NO_RESPONSE: Final = Response(0, {}, b"")
"""The placeholder, with status 0, for a request whose connection was refused, broke or timed out."""

Send = Callable[[str, str, Mapping[str, str], bytes], Awaitable[Response]]


def key_of(account: str) -> AccessKey:
    """Return the key that an account has in the nodes' keys file."""
    return AccessKey(account, f"secret-of-{account}")


ROOT_KEY: Final = key_of(ROOT)


def plain_headers(key: AccessKey) -> dict[str, str]:
    """Return headers that carry the secret itself, which nodes accept with the setting `s3.simple_keys`."""
    names = ("x-access-key", "x-secret-key", "x-amz-security-token")
    return {name: value for name, value in zip(names, key, strict=True) if value}


class Unavailable(BrokenPromise):
    """A request got no response or a temporary refusal, and may be retried.

    `response` is the refusal, or `NO_RESPONSE`. If `is_unknown` is true, the request may have taken effect.
    """

    def __init__(self, text: str, response: Response = NO_RESPONSE, *, is_unknown: bool = False) -> None:
        super().__init__(text)
        self.response = response
        self.is_unknown = is_unknown


@dataclass
class Sender:
    """A client that authenticates requests and sends them to one node, each on a new connection, without retries.

    Attributes:
        key: The access key, or None for anonymous requests.
        via: The authentication: "bearer", "sigv4", "presigned", "sigv2", "presigned-v2", or a name in
            `signatures.CHUNKED`. Any other value sends the secret itself in a header.
        now_s: Returns the time for signatures, in seconds since 1970.
    """

    cluster: Cluster
    node: str
    key: AccessKey | None = None
    via: str = "bearer"
    timeout_s: float = TIMEOUT_S
    now_s: Callable[[], float] = time.time

    async def send(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"", service: str = "s3"
    ) -> Response:
        """Authenticate a request by the method in `via`, send it once, and return the response.

        `target` is the path with its query. The names of `headers` must be in lower case.

        Raises:
            Unavailable: There was no response, or its status is 503 or 507.
        """
        headers = {"host": "localhost", **headers}
        if self.key and self.via in ("sigv4", "presigned"):
            target, headers = self._signed(self.key, method, target, headers, body, service)
        elif self.key and self.via in ("sigv2", "presigned-v2"):
            target, headers = self._signed_v2(self.key, method, target, headers)
        elif self.key and self.via in signatures.CHUNKED:
            headers, body = self._chunked(self.key, target, headers, body)
        else:
            headers |= self.plain_credentials()
        return await self.send_unsigned(method, target, headers, body)

    def plain_credentials(self) -> dict[str, str]:
        """Return headers that authenticate without a signature, or no headers if the sender has no key.

        They carry a bearer token if `via` is "bearer" and the key is from the nodes' keys file, because only those keys
        have tokens. Otherwise they carry the key's id and secret.
        """
        if self.key and self.via == "bearer" and self.key == key_of(self.key.id):
            return {"authorization": f"Bearer the-bearer-token-of-{self.key.id}"}
        return plain_headers(self.key) if self.key else {}

    async def send_unsigned(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> Response:
        """Send a request once without adding credentials, and return the response.

        Raises:
            Unavailable: There was no response, its status is 503 or 507, or a change of settings is not saved yet.
        """
        content = body if body or method in ("PUT", "POST") else None
        try:
            with closing(self.cluster.connection(self.node)) as connection:
                response = await connection.request(method, target, [*headers.items()], content, self.timeout_s)
        except (Lost, NotSent) as error:
            raise Unavailable(str(error), is_unknown=isinstance(error, Lost)) from None
        if response.status in (503, 507) or (response.status == 424 and b"NotSaved" in response.body):
            is_unknown = response.headers.get(b"x-amberio-outcome") == b"unknown"
            raise Unavailable(f"{response.status} {response.body[:400]!r}", response, is_unknown=is_unknown)
        return response

    def _signed(
        self, key: AccessKey, method: str, target: str, headers: Mapping[str, str], body: bytes, service: str
    ) -> tuple[str, dict[str, str]]:
        payload, in_query = signatures.CHUNKED.get(self.via) or sha256(body).hexdigest(), self.via == "presigned"
        return signatures.sign_request(
            key, method, target, headers, self.now_s(), payload=payload, service=service, in_query=in_query
        )

    def _signed_v2(
        self, key: AccessKey, method: str, target: str, headers: dict[str, str]
    ) -> tuple[str, dict[str, str]]:
        if key.session_token:
            headers["x-amz-security-token"] = key.session_token
        now_s = int(self.now_s())
        date = formatdate(now_s, usegmt=True) if self.via == "sigv2" else str(now_s + signatures.PRESIGNED_S)
        signature = signatures.version_2(key.secret, signatures.text_of_version_2(method, target, headers, date))
        if self.via == "sigv2":
            return target, headers | {"date": date, "authorization": f"AWS {key.id}:{signature}"}
        query = urlencode({"AWSAccessKeyId": key.id, "Expires": date, "Signature": signature})
        return target + ("&" if "?" in target else "?") + query, headers

    def _chunked(
        self, key: AccessKey, target: str, headers: dict[str, str], body: bytes
    ) -> tuple[dict[str, str], bytes]:
        checksum, trailer = next((name for name in headers if name.startswith("x-amz-checksum-")), ""), ""
        if checksum and self.via != "signed-chunks":
            headers["x-amz-trailer"], trailer = checksum, f"{checksum}:{headers.pop(checksum)}"
        elif self.via == "signed-trailer":
            self.via = "signed-chunks"
        headers["content-encoding"] = f"aws-chunked,{headers.get('content-encoding', '')}".strip(",")
        headers["x-amz-decoded-content-length"] = str(len(body))
        _, headers = self._signed(key, "PUT", target, headers, b"", "s3")
        return headers, signatures.chunks(key.secret, headers, body, trailer)


async def send_once(
    cluster: Cluster,
    node: str,
    method: str,
    target: str,
    body: bytes | None,
    headers: Mapping[str, str],
    timeout_s: float,
) -> Response | None:
    """Send a request to a node without adding credentials. Return its response of any status, or None if none came."""
    try:
        return await Sender(cluster, node, timeout_s=timeout_s).send_unsigned(method, target, headers, body or b"")
    except Unavailable as error:
        return None if error.response is NO_RESPONSE else error.response


async def send_proved(send: Send, secret: str, method: str, target: str, body: bytes) -> Response:
    """Send a request to a node's internal API with proof of the cluster's secret, and return the response.

    A first request fetches a challenge. The second carries an HMAC of the request and that challenge. `send` sends one
    request, given its method, target, headers and body.
    """
    challenge = (await send(method, target, {}, b"")).headers.get(b"x-amberio-challenge", b"").decode()
    digest = sha256(body).hexdigest()
    proof = hmac.digest(secret.encode(), f"{method}\n{target}\n{challenge}\n{digest}".encode(), "sha256").hex()
    headers = {"x-amberio-challenge": challenge, "x-amberio-content-sha256": digest, "x-amberio-proof": proof}
    return await send(method, target, headers, body)
