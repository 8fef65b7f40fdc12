"""Signs and sends requests to a store, and records each as a call. It never repeats one."""

import asyncio
import itertools
import os
import ssl
import time
import uuid
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Final
from urllib.parse import urlsplit

import msgspec
from botocore.credentials import Credentials
from msgspec.structs import replace

from checker.systems.s3.calls import NO_REPLY, NOT_SENT, PUTS, Body, Piece, Reply, Request, S3Exchange
from tracegen.clients.http import HttpConnection
from tracegen.clients.signatures import AccessKey, sign_request
from tracegen.core.errors import HarnessError, Lost, NotSent
from tracegen.core.history import Recorder, RunClock
from tracegen.systems.s3 import wire
from tracegen.systems.s3.wire import HttpRequest

TIMEOUT_S: Final = 30.0
OUTAGE_S: Final = 60.0
"""The time for which an address may fail every request before the run is abandoned."""
BACKOFF_S: Final = 0.05
PAGES_MAX: Final = 200
SMALL_BYTES: Final = 100
REPLY_BYTES: Final = 4096
SPARE_REPLY_BYTES: Final = 16 * 1024 * 1024
"""The memory for recorded replies, in addition to `REPLY_BYTES` for each. A reply that does not fit counts as lost."""


@dataclass(frozen=True)
class S3Target:
    """The addresses and access settings of the S3 store that a conformance test examines.

    If `bucket` is None, the test creates its own bucket. If `credentials` is None, requests are not signed.
    """

    urls: tuple[str, ...]
    bucket: str | None = None
    region: str = wire.DEFAULT_REGION
    credentials: Credentials | None = field(default=None, repr=False)
    timeout_s: float = TIMEOUT_S
    urls_in_service: Callable[[], Sequence[str]] = tuple
    """A function that returns the URLs to use now, if nodes can leave and join. An empty result means `urls`."""

    @property
    def secrets(self) -> dict[str, str]:
        """The secret parts of the credentials, as options for `tracegen.core.redaction`."""
        keys = self.credentials and self.credentials.get_frozen_credentials()
        return {"--keys secret": keys.secret_key, "--keys token": keys.token or ""} if keys else {}

    def signed(self, url: str, message: HttpRequest) -> HttpRequest:
        """Return a request for the store at `url` with its Host header, and with a signature if there are keys."""
        headers = {"host": urlsplit(url).netloc, **message.headers}
        if self.credentials is not None:
            key = AccessKey(*self.credentials.get_frozen_credentials()[:3])
            _, headers = sign_request(key, message.method, message.target, headers, time.time(), region=self.region)
        return message._replace(headers=headers)


class S3Session:
    """The S3 clients of one conformance run, which record each request with its reply in `calls` and never retry.

    Clients are numbered from 0, and are assigned to the store's addresses in turn. All keys must begin with `prefix`,
    which is unique to the session. If there is a `recorder`, calls are also added to the run's history.
    """

    def __init__(self, target: S3Target, clients: int, recorder: Recorder | None = None) -> None:
        name = f"amberio-conformance-{uuid.uuid4().hex[:12]}"
        self.target = target
        self.clients = clients
        self.bucket = target.bucket or name
        self.prefix = f"{name}/"
        self.recorder = recorder
        self._now_us = (recorder.clock if recorder else RunClock()).now_us
        self.calls: list[S3Exchange] = []
        self.servers: set[str] = set()
        """The distinct values of the `Server` header in the store's responses."""
        self.connection_error = ""
        self._free_bytes = SPARE_REPLY_BYTES
        self._labels = itertools.count(1)
        self._folders = itertools.count(1)
        self._idle: dict[str, list[HttpConnection]] = defaultdict(list)
        self._failing_since_s: dict[str, float] = {}

    def folder(self, purpose: str) -> str:
        """Return an unused key prefix below the session's own, which ends with "PURPOSE-NUMBER/"."""
        return f"{self.prefix}{purpose}-{next(self._folders)}/"

    def body(self, size_bytes: int = SMALL_BYTES) -> Body:
        """Return the description of an object body of this size, whose content is unique within the session."""
        return (Piece(wire.label(next(self._labels)), size_bytes),)

    async def send(self, client: int, request: Request) -> S3Exchange:
        """Send a request once as the numbered client, and return the recorded call, whether or not it succeeded.

        If there is no definite reply, the method pauses briefly before it returns.

        Raises:
            HarnessError: The client's address has given no definite reply for `OUTAGE_S`.
        """
        call, url = await self.attempt(client, request), self._url(client)
        if not is_unanswered(call):
            self._failing_since_s.pop(url, None)
            return call
        now_s = time.monotonic()
        if now_s - self._failing_since_s.setdefault(url, now_s) > OUTAGE_S:
            raise HarnessError(f"{url} has failed every request for {OUTAGE_S:g} s, so there is no verdict")
        await asyncio.sleep(BACKOFF_S)
        return call

    async def attempt(self, client: int, request: Request) -> S3Exchange:
        """Send a request once as the numbered client, and return the recorded call, without pausing after a failure.

        Network errors become part of the reply instead of being raised. The call is recorded even if the task is
        cancelled.
        """
        url = self._url(client)
        message = self.target.signed(url, wire.encode(request, self.bucket, self.target.region))
        invoke_us, reply = self._now_us(), Reply(NO_REPLY, "Interrupted")
        try:
            reply = await self._exchange(url, request, message)
        finally:
            call = S3Exchange(
                len(self.calls), f"c{client}", f"{url}/{self.bucket}", request, reply, invoke_us, self._now_us()
            )
            self.calls.append(call)
            if self.recorder is not None:
                self.recorder.record(call.as_operation(), is_write=request.action in PUTS)
        return call

    async def put(self, client: int, key: str, size_bytes: int = SMALL_BYTES) -> S3Exchange:
        """Send an unconditional PutObject with a unique body as the numbered client, and return the recorded call."""
        return await self.send(client, Request("PutObject", key, self.body(size_bytes)))

    async def get(self, client: int, key: str) -> S3Exchange:
        """Send a GetObject for the whole current object as the numbered client, and return the recorded call."""
        return await self.send(client, Request("GetObject", key))

    async def pages(self, client: int, request: Request) -> list[S3Exchange]:
        """Send a list request and the requests for its following pages, and return the recorded call of each page.

        The listing stops at its end, at a failed page, at a page that leads back to an earlier one, or after
        `PAGES_MAX`.
        """
        pages: list[S3Exchange] = []
        while len(pages) < PAGES_MAX and all(request != page.request for page in pages):
            pages.append(await self.send(client, request))
            reply = pages[-1].reply
            last_key = reply.entries[-1].key if reply.entries and request.action == "ListObjects" else ""
            token = reply.next_token or last_key
            if not reply.is_truncated or not token:
                break
            last = max((request.after, *reply.prefixes, *(entry.key for entry in reply.entries)))
            request = replace(request, after=reply.next_after or last, token=token)
        return pages

    def close(self) -> None:
        """Close the idle connections."""
        for connection in itertools.chain(*self._idle.values()):
            connection.close()

    def _url(self, client: int) -> str:
        urls = self.target.urls_in_service() or self.target.urls
        return urls[client % len(urls)]

    async def _exchange(self, url: str, request: Request, message: HttpRequest) -> Reply:
        idle = self._idle[url]
        connection = idle.pop() if idle else connection_to(url)
        method, target, headers, body = message
        content, timeout_s = body if method in ("PUT", "POST") else None, self.target.timeout_s
        try:
            response = await connection.request(
                method, target, [*headers.items()], content, timeout_s, request.delivery
            )
        except NotSent as error:
            self.connection_error = str(error)
            return Reply(NO_REPLY, NOT_SENT)
        except Lost as error:
            return Reply(NO_REPLY, "Timeout" if isinstance(error.__context__, TimeoutError) else "ConnectionClosed")
        idle.append(connection)
        return self._admit(wire.decode(request, response), response.headers.get(b"server", b"").decode("latin-1"))

    def _admit(self, reply: Reply, server: str) -> Reply:
        self._free_bytes += REPLY_BYTES
        size_bytes = len(msgspec.json.encode(reply)) + len(server)
        if size_bytes > self._free_bytes:
            return Reply(NO_REPLY, "OversizedResponse")
        self._free_bytes -= size_bytes
        if server:
            self.servers.add(server)
        return reply


def is_unanswered(call: S3Exchange) -> bool:
    """Return whether a call could not connect or has an unknown outcome, unless the client hung up on purpose."""
    is_open = call.outcome == "unknown" or call.reply.code == NOT_SENT
    return is_open and call.request.delivery not in ("cut", "unheard")


def connection_to(url: str) -> HttpConnection:
    """Return an HTTP connection for an endpoint's URL. For https it uses TLS, with `AWS_CA_BUNDLE` if that is set."""
    parts = urlsplit(url)
    port, tls = (443, _tls_context(os.environ.get("AWS_CA_BUNDLE"))) if parts.scheme == "https" else (80, None)
    return HttpConnection(parts.hostname or "", parts.port or port, tls, is_wary=True)


@cache
def _tls_context(authorities: str | None) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=authorities)
