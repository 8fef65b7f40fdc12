"""The production `DeliveryClient` (see delivery.py), which reaches webhooks, S3 stores and local files."""

import asyncio
import hashlib
import os
import ssl
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from functools import cache, cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final

from impl.base.environment import RealDisk
from impl.base.errors import TargetUnavailable
from impl.base.text import BadText
from impl.config.apis import TargetSettings
from impl.config.tls import client_context
from impl.origin.remote.bucket.labels import encoded_word
from impl.services.jobs.delivery import Body, Reply

if TYPE_CHECKING:
    from tornado.httpclient import AsyncHTTPClient

CONNECT_S: Final = 5.0
RESPONSE_S: Final = 30.0
BYTES_PER_S_MIN: Final = 64 * 1024
"""The lowest tolerated upload rate. A request's timeout is `RESPONSE_S` plus the time for its body at this rate."""
SMALL_BYTES: Final = 64 * 1024
"""The largest body that is sent without waiting for the target's "100 Continue"."""
REPLY_BYTES_MAX: Final = 1024 * 1024
REQUESTS_MAX: Final = 256


class RealDeliveryClient:
    """The `DeliveryClient` that sends real HTTP requests and appends to real files.

    Redirects are not followed, because only the operator may choose addresses. The HTTP and signing libraries are
    imported when a target is first used.
    """

    def __init__(self) -> None:
        self._appending = asyncio.Lock()

    async def notify(self, target: TargetSettings, message: bytes) -> None:
        """Post one line of JSON to a webhook, or append it durably to a file.

        Raises:
            TargetUnavailable: The webhook does not respond with a 2xx status, or the file cannot be written.
        """
        if target.kind == "file" and target.path is not None:
            async with self._appending:
                return await asyncio.to_thread(_append, target.path, message)
        token = {"authorization": f"Bearer {target.token}"} if target.token else {}
        headers = {"content-type": "application/json", **token}
        reply = await self._send(target, "POST", target.url, headers, Body.of(message))
        if not 200 <= reply.status < 300:
            raise TargetUnavailable(f"the webhook {target.name} returned {reply.status}")

    async def request(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        """Sign and send a request to a target S3 store, and return the response, whatever its status.

        `url` consists only of the path and the query, percent-encoded. The body is read twice, so that the signature
        covers its SHA-256 and the store can verify it.

        Raises:
            TargetUnavailable: The store does not respond.
        """
        digest = hashlib.sha256()
        async with aclosing(body.pieces()) as pieces:
            async for piece in pieces:
                await asyncio.to_thread(digest.update, piece)
        url = target.url.rstrip("/") + url
        return await self._send(target, method, url, _signed(target, method, url, headers, digest.hexdigest()), body)

    @cached_property
    def _client(self) -> "AsyncHTTPClient":
        from tornado.httpclient import AsyncHTTPClient

        return AsyncHTTPClient(force_instance=True, max_clients=REQUESTS_MAX, max_body_size=REPLY_BYTES_MAX)

    async def _send(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        from tornado.httpclient import HTTPClientError

        async def produce(write: Callable[[bytes], Awaitable[None]]) -> None:
            async with aclosing(body.pieces()) as pieces:
                async for piece in pieces:
                    await write(bytes(piece))

        try:
            response = await self._client.fetch(
                url,
                method=method,
                headers={**headers, "content-length": str(body.size_bytes)},
                body_producer=None if method == "DELETE" else produce,
                expect_100_continue=body.size_bytes > SMALL_BYTES,
                ssl_options=_tls(target.ca_file) if url.startswith("https:") else None,
                connect_timeout=CONNECT_S,
                request_timeout=RESPONSE_S + body.size_bytes / BYTES_PER_S_MIN,
                follow_redirects=False,
                decompress_response=False,
                raise_error=False,
            )
        except (HTTPClientError, OSError, ValueError, BadText) as error:
            raise TargetUnavailable(f"the target {target.name} does not answer: {error}") from error
        return Reply(response.code, {name.lower(): value for name, value in response.headers.items()}, response.body)


def _signed(target: TargetSettings, method: str, url: str, headers: Mapping[str, str], sha256: str) -> dict[str, str]:
    """Return the headers with a Signature Version 4 added, for a body with the given SHA-256.

    Header values are passed and returned with one character for each byte (Latin-1), whereas botocore signs UTF-8.
    Stores disagree on how to sign other bytes. User metadata with such bytes therefore becomes an encoded word, which
    is how S3 returns it. Any other header with such bytes is sent as it is, and is not signed.
    """
    from botocore.auth import S3SigV4Auth
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials

    class OfStream(S3SigV4Auth):  # type: ignore[misc]  # botocore has no types
        def payload(self, request: AWSRequest) -> str:
            return sha256

        def _header_value(self, value: str) -> str:
            return b" ".join(value.encode().split()).decode()  # botocore would also fold the spaces beyond ASCII

    texts, unsigned = {}, {}
    for name, value in headers.items():
        try:
            texts[name] = value.encode("latin-1").decode()
        except UnicodeEncodeError:  # A value from an origin's label may be text already.
            texts[name] = value
        except UnicodeDecodeError:
            if name.startswith("x-amz-meta-"):
                texts[name] = encoded_word(value)
            else:
                unsigned[name] = value
    request = AWSRequest(method, url, texts | {"host": url.split("/")[2]})
    OfStream(Credentials(target.access_key_id, target.secret_access_key), "s3", target.region).add_auth(request)
    return unsigned | {name: value.encode().decode("latin-1") for name, value in request.headers.items()}


@cache
def _tls(ca_file: Path | None) -> ssl.SSLContext:
    return client_context(ca_file)


def _append(file: Path, line: bytes) -> None:
    """Append a line to a file and sync it, or raise `TargetUnavailable`.

    The file is opened for each line, so that it can be rotated. If a crash has left an incomplete line, that line is
    terminated first, so that it does not damage the new one.
    """
    try:
        with file.open("a+b") as opened:
            size_bytes = opened.tell()
            is_torn = size_bytes > 0 and os.pread(opened.fileno(), 1, size_bytes - 1) != b"\n"
            opened.write(b"\n" * is_torn + line + b"\n")
            opened.flush()
            os.fsync(opened.fileno())
        if not size_bytes:
            RealDisk().keep_names(file.parent)
    except OSError as error:
        raise TargetUnavailable(f"cannot append to {file}: {error.strerror}") from error
