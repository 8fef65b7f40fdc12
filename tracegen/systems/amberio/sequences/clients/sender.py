"""Signs and sends the requests of one attempt of a step."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import formatdate
from hashlib import sha256
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

from awscrt import auth, http

from tracegen.core.cluster import Response
from tracegen.core.errors import Lost, NotSent
from tracegen.systems.amberio.model.state import REGION
from tracegen.systems.amberio.model.steps import ROOT, Reply
from tracegen.systems.amberio.sequences.clients import signatures
from tracegen.systems.amberio.sequences.deployment import Deployment

TIMEOUT_S: Final = 20.0
"""Longer than any fault, so that a node is done with an attempt before the next one begins."""
SLOW_DOWN_S: Final = 0.2
PAGES_MAX: Final = 500
UNSIGNED: Final = "UNSIGNED-PAYLOAD"


class AccessKey(NamedTuple):
    """`session_token` is None for a permanent key."""

    id: str
    secret: str
    session_token: str | None = None

    @classmethod
    def of(cls, account: str) -> "AccessKey":
        """That of an account in the keys file."""
        return cls(account, f"secret-of-{account}")


ROOT_KEY: Final = AccessKey.of(ROOT)


class Unavailable(Exception):
    """The attempt must be repeated. `is_unknown`: it may have taken effect."""

    def __init__(self, text: str, *, is_unknown: bool) -> None:
        super().__init__(text)
        self.is_unknown = is_unknown


@dataclass
class Sender:
    """`invocation_id` is the same in all attempts of a step. Without a `key`, requests are anonymous."""

    deployment: Deployment
    node: str
    key: AccessKey | None
    via: str
    invocation_id: str

    async def send(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"", service: str = "s3"
    ) -> Response:
        """Sign a request as `via` says, and send it. Names of headers are in lower case. Raises Unavailable."""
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
        """Headers with the secret itself. Only the keys in the keys file have bearer tokens."""
        if self.key and self.via == "bearer" and self.key == AccessKey.of(self.key.id):
            return {"authorization": f"Bearer the-bearer-token-of-{self.key.id}"}
        names = ("x-access-key", "x-secret-key", "x-amz-security-token")
        return {name: value for name, value in zip(names, self.key or (), strict=False) if value}

    async def send_unsigned(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> Response:
        """Send a request as it is. Raises Unavailable."""
        if self.deployment.cluster.state(self.node) == "gone":
            raise Unavailable(f"{self.node} is down", is_unknown=False)
        if method in ("GET", "HEAD") and not target.startswith("/_"):
            headers = {**headers, **await self.deployment.follower_headers()}
        fields = list({"amz-sdk-invocation-id": self.invocation_id, **headers}.items())
        content = body if body or method in ("PUT", "POST") else None
        try:
            with closing(self.deployment.cluster.connection(self.node)) as connection:
                response = await connection.request(method, target, fields, content, TIMEOUT_S)
        except (Lost, NotSent) as error:
            raise Unavailable(str(error), is_unknown=isinstance(error, Lost)) from None
        if response.status == 503 and b"a second; slow down" in response.body:
            await asyncio.sleep(SLOW_DOWN_S)  # a step of many requests would exceed its rate limit in every attempt
            return await self.send_unsigned(method, target, headers, body)
        if response.status in (503, 507):
            is_unknown = response.headers.get(b"x-amberio-outcome") == b"unknown"
            raise Unavailable(f"{response.status} {response.body[:400]!r}", is_unknown=is_unknown)
        return response

    def _signed(
        self, key: AccessKey, method: str, target: str, headers: Mapping[str, str], body: bytes, service: str
    ) -> tuple[str, dict[str, str]]:
        """By awscrt, as botocore cannot sign for another time than this machine's."""
        in_query, types = self.via == "presigned", auth.AwsSignatureType
        config = auth.AwsSigningConfig(
            signature_type=types.HTTP_REQUEST_QUERY_PARAMS if in_query else types.HTTP_REQUEST_HEADERS,
            credentials_provider=auth.AwsCredentialsProvider.new_static(*key),
            region=REGION,
            service=service,
            date=datetime.fromtimestamp(self.deployment.now_s(), UTC),
            use_double_uri_encode=False,
            should_normalize_uri_path=False,
            signed_body_value=UNSIGNED if in_query else signatures.CHUNKED.get(self.via) or sha256(body).hexdigest(),
            signed_body_header_type=auth.AwsSignedBodyHeaderType(not in_query),
            expiration_in_seconds=900,
        )
        request = http.HttpRequest(method, target, http.HttpHeaders(list(headers.items())))
        signed = auth.aws_sign_request(request, config).result()
        return signed.path, {name.lower(): value for name, value in signed.headers}

    def _signed_v2(
        self, key: AccessKey, method: str, target: str, headers: dict[str, str]
    ) -> tuple[str, dict[str, str]]:
        if key.session_token:
            headers["x-amz-security-token"] = key.session_token
        now_s = int(self.deployment.now_s())
        date = formatdate(now_s, usegmt=True) if self.via == "sigv2" else str(now_s + 900)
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


Client = Callable[[Sender, str, dict[str, Any]], Awaitable[Reply]]
"""Executes the operation of this name. Its parameters have bytes, times and the server's values in place of symbols."""
