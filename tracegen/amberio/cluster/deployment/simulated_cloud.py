"""The simulated S3 service to which buckets are attached: a fault-free Amberio node that checks signatures."""

import asyncio
import contextvars
import random
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from impl.access.credentials import Credential, Credentials, Identity
from impl.origin.remote.client.transport import HttpRequest, HttpResponse
from tracegen.amberio.cluster.client.sender import send_once
from tracegen.amberio.cluster.sim.cluster import SimCluster
from tracegen.amberio.cluster.sim.origin import SimBucket
from tracegen.amberio.cluster.sim.transport import DEFAULT_ENDPOINT, SimTransport
from tracegen.amberio.model.rules.origins import ORIGIN_KEY
from tracegen.amberio.model.state import LOCATIONS
from tracegen.amberio.model.steps import ROOT
from tracegen.core.cluster import OriginRoute, Response

NODE: Final = "n1"
SECTIONS: Final = {"s3": {"domains": ["s3.us-east-1.amazonaws.com"]}}
TIMEOUT_S: Final = 20.0
WHOLE_PAGE_NAMES_MAX: Final = 3
_MAX_KEYS: Final = re.compile(rb"<MaxKeys>\d+")
_SECRETS: Final = {ORIGIN_KEY["access_key_id"]: ORIGIN_KEY["secret_access_key"], "simulated": "simulated"}
"""The secrets that the origin accepts, by key id. Nodes find the key "simulated" in their environment."""
_PLAIN_KEY: Final = {"x-access-key": ORIGIN_KEY["access_key_id"], "x-secret-key": ORIGIN_KEY["secret_access_key"]}


class SimCloud:
    """A simulated S3 service that acts as the origin of another cluster's buckets.

    Args:
        cluster: A separate cluster of one node, configured with `SECTIONS`. The first request starts it.
        has_versions: Whether the service's buckets have versioning and object lock.

    Attributes:
        has_short_pages: Whether a page of a node's list loses its last third, as S3 allows. With a small fixed size
            instead, a list would take so many requests that it outlasts the run's short lifetime of lookups.
    """

    def __init__(self, cluster: SimCluster, has_versions: bool) -> None:
        self.cluster = cluster
        self._of_buckets = {"x-amz-bucket-object-lock-enabled": "true"} if has_versions else {}
        self.has_short_pages = False
        self._started: asyncio.Future[None] | None = None
        self._routes: list[OriginRoute] = []
        keys = (Credential(Identity(key, ROOT, True), secret) for key, secret in _SECRETS.items())
        cluster.sim_node(NODE).access_keys = Credentials(keys)

    def connect(self, edge: SimCluster, rng: random.Random) -> None:
        """Route the origin requests of the cluster `edge` to this service.

        Injected faults affect these routes only if `edge.has_origin_faults` is true.
        """
        routes = edge.sim_bucket if edge.has_origin_faults else SimBucket(edge.loop, rng, edge.nodes)
        routes.responses = edge.sim_bucket.responses
        self._routes = [routes.route(node) for node in edge.nodes]
        for node in edge.nodes:
            transport = edge.transports[node] = _Routes(routes, node, rng, SimTransport(edge.sim_bucket, node, rng))
            transport.serve = partial(self._serve, edge)
            edge.sim_node(node).open_transport = transport.open

    @contextmanager
    def unreachable(self) -> Iterator[None]:
        """Refuse the connections of all nodes of the connected cluster for the duration of the `with` block."""
        for route in self._routes:
            route.faults.outage = "refuses"
        try:
            yield
        finally:
            for route in self._routes:
                route.faults.outage = None

    async def send(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Send a request with the origin's key directly to this service, as a client outside the cluster would."""
        await self._until_started()
        return await self._send(method, target, {**headers, **_PLAIN_KEY}, body)

    async def _serve(self, edge: SimCluster, request: HttpRequest, body: bytes) -> Response:
        await self._until_started()
        target = "/" + request.url.split("/", 3)[3]
        response = await self._send(request.method, target, request.headers, body)
        names = len(re.findall(b"<Key>|<CommonPrefixes>", response.body)) if "max-keys=" in target else 0
        if self.has_short_pages and names > WHOLE_PAGE_NAMES_MAX:
            # The node's signature covers the page size, so the shorter page needs a request of its own.
            shorter = re.sub(r"max-keys=\d+", f"max-keys={names - names // 3}", target)
            headers = {name: value for name, value in request.headers.items() if name != "authorization"}
            page, asked = await self.send("GET", shorter, headers, b""), _MAX_KEYS.findall(response.body)[0]
            content = _MAX_KEYS.sub(asked, page.body)
            response = Response(page.status, {**page.headers, b"content-length": b"%d" % len(content)}, content)
        if response.status == 200:
            edge.passed_on.add(body)
        return response

    async def _until_started(self) -> None:
        self._started = self._started or asyncio.create_task(self._start(), context=contextvars.Context())
        await asyncio.shield(self._started)

    async def _start(self) -> None:
        await self.cluster.start()
        for url in LOCATIONS:
            await self._send("PUT", f"/{urlsplit(url).netloc}", _PLAIN_KEY | self._of_buckets, b"")

    async def _send(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Response:
        response = await send_once(self.cluster, NODE, method, target, body, headers, TIMEOUT_S)
        assert response is not None, "the origin has no faults"
        return response


class _Routes(SimTransport):
    """A node's transport to the `SimCloud`. Requests for the default origin go through `default` instead."""

    def __init__(self, routes: SimBucket, node: str, rng: random.Random, default: SimTransport) -> None:
        super().__init__(routes, node, rng)
        self._default = default

    async def send(self, request: HttpRequest) -> HttpResponse:
        return await (self._default.send if request.url.startswith(DEFAULT_ENDPOINT) else super().send)(request)
