"""The targets of deliveries: a webhook, and a store that passes its requests on to the cluster itself."""

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from itertools import cycle
from typing import Final
from urllib.parse import quote

from tornado.httpserver import HTTPServer
from tornado.netutil import bind_sockets
from tornado.web import Application, RequestHandler

from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender, Unavailable
from tracegen.core.cluster import Cluster, Response

TIMEOUT_S: Final = 5.0
TRIES_MAX: Final = 8
_UNAVAILABLE: Final = Response(503, {}, b"")


class Targets:
    """A test webhook for the cluster's notifications, and a test store for its bucket replication.

    The store forwards its requests back to the cluster itself.

    Attributes:
        is_down: Whether both targets refuse requests.
        is_paused: Whether the store refuses requests, except to complete or abort an upload. This is set during a step
            of a test, because the reference model replicates a change at once.
        messages: The bodies that the webhook has received.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.is_down = False
        self.is_paused = False
        self.messages: list[bytes] = []
        self.url = ""
        self._uploads: list[str] = []
        self._cluster = cluster
        self._nodes = cycle(cluster.nodes)

    @asynccontextmanager
    async def serving(self, host: str) -> AsyncIterator[None]:
        """Serve the webhook and the store to real nodes on a free port of `host` within the block, and set `url`."""
        listener = HTTPServer(Application([(".*", _Handler, {"targets": self})], log_function=lambda _: None))
        listener.add_sockets(sockets := bind_sockets(0, host))
        self.url = f"http://{host}:{sockets[0].getsockname()[1]}"
        try:
            yield
        finally:
            listener.stop()

    def notified(self, message: bytes) -> None:
        """Record a notification that the webhook has received."""
        self.messages.append(message)

    async def replicated(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Handle a replication request by forwarding it to the cluster with the root key, and return the response.

        The status is 503 if the store is down or paused, or if no node answers.
        """
        if self.is_down or (self.is_paused and "?uploadId" not in url):
            return _UNAVAILABLE
        response = await self._forward(method, url, headers, body)
        if "?uploads" in url and (begun := re.search(b"<UploadId>(.+)</UploadId>", response.body)):
            self._uploads.append(f"{url.partition('?')[0]}?uploadId={quote(begun[1])}")
        return response

    async def abort_uploads(self) -> None:
        """Abort the multipart uploads that killed nodes have left at the replication store.

        A node may be killed before it has recorded an upload. This stands in for the lifecycle rule that removes it.
        """
        while self._uploads and await self._forward("DELETE", self._uploads[0], {}, b"") is not _UNAVAILABLE:
            del self._uploads[0]

    async def _forward(self, method: str, url: str, headers: Mapping[str, str], body: bytes) -> Response:
        for _ in range(TRIES_MAX):
            with suppress(Unavailable):
                sender = Sender(self._cluster, next(self._nodes), ROOT_KEY, timeout_s=TIMEOUT_S)
                return await sender.send(method, url, headers, body)
        return _UNAVAILABLE


class _Handler(RequestHandler):
    def initialize(self, targets: Targets) -> None:
        self._targets = targets

    async def prepare(self) -> None:
        request, own = self.request, ("host", "content-length", "expect", "connection", "transfer-encoding")
        if request.path == "/" and not self._targets.is_down:
            self._targets.notified(request.body)
            return await self.finish()
        headers = {name.lower(): value for name, value in request.headers.items() if name.lower() not in own}
        response = await self._targets.replicated(str(request.method), str(request.uri), headers, request.body)
        self.set_status(response.status)
        for name in (each for each in response.headers if each.decode() not in own):
            self.set_header(name.decode(), response.headers[name])
        return await self.finish(response.body or None)
