"""The `Transport` of the program: aiohttp for requests, and botocore for the machine's settings."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import cache, lru_cache
from typing import Any, Final

import aiohttp
import botocore.session
from aiohttp.connector import Connection
from botocore.exceptions import BotoCoreError, ProfileNotFound
from botocore.utils import get_environ_proxies
from yarl import URL

from impl.config.secret_values import without_logins
from impl.origin.definition.origin import AccessKey
from impl.origin.remote.client.credentials import MachineCredentials
from impl.origin.remote.client.endpoints import Variant
from impl.origin.remote.client.transport import HttpRequest, HttpResponse, TransportError

HEADERS_MAX: Final = 1200
"""The maximum number of headers in a response. S3's 2 KiB of metadata can be about a thousand headers."""
KEEP_ALIVE_S: Final = 4.0
"""The time for which an idle connection is kept, which is shorter than servers keep it.

A write that is sent just as the server closes its connection has an unknown outcome.
"""
BUFFER_BYTES: Final = 256 * 1024
UNSENT_BYTES_MAX: Final = 128 * 1024
"""The limit on the bytes that wait in a socket. It does not limit those in flight, so a distant link stays full."""
_FAILURES: Final = (aiohttp.ClientError, OSError, TimeoutError)
_UNSENT: Final = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, aiohttp.InvalidURL)


class HttpTransport:
    """The `Transport` for real HTTP. Like AWS's clients, it honours `ca_bundle`, HTTPS_PROXY and NO_PROXY."""

    def __init__(self) -> None:
        """Load the trusted TLS certificates, which blocks. Raises TransportError if they cannot be read."""
        bundle = _setting("ca_bundle")
        try:
            self._tls = ssl.create_default_context(cafile=bundle or None)
        except OSError as error:
            reason = f"AWS_CA_BUNDLE or the profile's ca_bundle, {bundle}, cannot be read: {error}"
            raise TransportError(reason, was_sent=False) from None
        self._session: aiohttp.ClientSession | None = None
        self._credentials = MachineCredentials()

    async def send(self, request: HttpRequest) -> HttpResponse:
        url = URL(request.url, encoded=True)
        try:
            async with asyncio.timeout(request.response_timeout_s) as silence:
                body = (
                    request.body
                    if isinstance(request.body, bytes)
                    else _watched(request.body, silence, request.silence_s)
                )
                response = await self._opened().request(
                    request.method,
                    url,
                    headers=request.headers,
                    data=body or None,
                    allow_redirects=False,
                    timeout=aiohttp.ClientTimeout(connect=request.connect_timeout_s, sock_read=request.silence_s),
                    proxy=_proxy_for(url.origin()),
                )
        except _FAILURES as error:
            raise _translated(error) from error
        return _Response(response)

    async def default_key(self) -> AccessKey | None:
        return await self._credentials.key()

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    def _opened(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = aiohttp.ClientSession(
                # no limit of its own: requests of clients and fetches are bounded where they begin
                connector=aiohttp.TCPConnector(
                    limit=0, keepalive_timeout=KEEP_ALIVE_S, ssl=self._tls, socket_factory=_socket_for
                ),
                cookie_jar=aiohttp.DummyCookieJar(),
                headers={"User-Agent": "amberio"},
                skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type"),
                auto_decompress=False,
                read_bufsize=BUFFER_BYTES,
                max_headers=HEADERS_MAX,
                response_class=_ClosingAfterRefusal,
                middlewares=(_without_retry,),
            )
        return self._session


@cache
def machine_variant() -> Variant:
    """Return the kind of endpoints that the environment or the profile asks for. The first call blocks.

    Raises TransportError if the AWS configuration is invalid.
    """
    of_s3 = _setting("s3") or {}
    is_dual_stack = of_s3.get("use_dualstack_endpoint", _setting("use_dualstack_endpoint"))
    return Variant(bool(_setting("use_fips_endpoint")), bool(is_dual_stack))


class _Response:
    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self._response = response
        self.status = response.status
        self.headers = {name.decode("latin-1").lower(): value.decode("latin-1") for name, value in response.raw_headers}

    async def read(self) -> bytes:
        try:
            return await self._response.content.readany()
        except _FAILURES as error:
            raise _translated(error) from error

    def close(self) -> None:
        self._response.release()


class _ClosingAfterRefusal(aiohttp.ClientResponse):
    """A response that closes its connection after a denial or a refused write.

    MinIO closes such a connection without saying so. The next request on it would be lost, and look like an outage.
    """

    async def start(self, connection: Connection) -> aiohttp.ClientResponse:
        protocol = connection.protocol
        await super().start(connection)
        if protocol is not None and (self.status == 403 or (self.status >= 400 and self.method in ("PUT", "POST"))):
            self.content.on_eof(protocol.close)
        return self


def _socket_for(address: aiohttp.AddrInfoType) -> socket.socket:
    """Return a socket that takes bytes only about as fast as the link does, so that a write shows real progress."""
    opened = socket.socket(*address[:3])
    with suppress(AttributeError, OSError):  # Not every system has the option.
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, UNSENT_BYTES_MAX)
    return opened


async def _without_retry(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """Send a request, and convert its failure into a TransportError so that aiohttp does not retry it.

    aiohttp repeats a PUT or DELETE whose connection was lost, but only after errors of its own types.
    """
    try:
        return await send(request)
    except _FAILURES as error:
        raise _translated(error) from error


async def _watched(body: AsyncIterator[bytes], silence: asyncio.Timeout, silence_s: float) -> AsyncIterator[bytes]:
    """Yield a request's body, and let the timeout `silence` run only while the origin is being waited for."""

    def watch(is_origins_turn: bool) -> None:
        with suppress(RuntimeError):  # the origin has answered early
            silence.reschedule(asyncio.get_running_loop().time() + silence_s if is_origins_turn else None)

    watch(False)
    async for piece in body:
        watch(True)
        yield piece
        watch(False)
    watch(True)


def _setting(name: str) -> Any:
    """Return one of botocore's settings from the environment or the profile, or None if neither has it."""
    try:
        return botocore.session.Session().get_config_variable(name)
    except ProfileNotFound:  # An origin with a key of its own needs no profile.
        return None
    except BotoCoreError as error:
        raise TransportError(f"the AWS configuration of this machine is invalid: {error}", was_sent=False) from None


@lru_cache
def _proxy_for(endpoint: URL) -> str | None:
    proxies: dict[str, str] = get_environ_proxies(str(endpoint))
    proxy = proxies.get(endpoint.scheme)
    return proxy if proxy is None or "://" in proxy else "http://" + proxy.removeprefix("//")


def _translated(error: Exception) -> TransportError:
    """Return the error without any secret: aiohttp quotes a proxy's password, and responses that may echo a token."""
    if isinstance(error, aiohttp.ClientHttpProxyError):
        text = f"the proxy answers with status {error.status}"
    elif isinstance(error, aiohttp.ClientResponseError):
        text = "its response is not valid HTTP"
    else:
        text = without_logins(str(error)).replace(" ssl:default", "") or "it did not answer in time"
    return TransportError(text, was_sent=not isinstance(error, _UNSENT))
