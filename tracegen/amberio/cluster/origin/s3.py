"""The origin for runs of real nodes: one S3 server that outlives them, and a proxy in front of it for each node.

The backend decides where the server runs: in a process next to the nodes, or in its own container.
"""

import asyncio
import hashlib
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote
from xml.etree import ElementTree

import msgspec

from checker.support.resources import package_directory
from tracegen.amberio.cluster.origin.metadata import GENERATION
from tracegen.amberio.cluster.origin.response_log import ResponseLog
from tracegen.backends.cluster import NodeRunner
from tracegen.backends.docker.cluster import DockerCluster
from tracegen.backends.origin_proxy import OriginProxy
from tracegen.backends.process import ProcessTree
from tracegen.backends.proxy import HOST
from tracegen.backends.spawning import free_ports
from tracegen.clients.http import HttpConnection
from tracegen.core.cluster import ExistingObject, OriginChange, OriginEntry, OriginRoute, ProbeResult, Response
from tracegen.core.errors import HarnessError, Lost, NotSent
from tracegen.core.run_paths import last_lines

BUCKET: Final = "origin"
KEY: Final = ("harness", "harness-secret")
"""The id and the secret of the access key with which nodes sign their requests to the origin."""
SERVER: Final = "tracegen.amberio.cluster.origin.s3_server"
READY_S: Final = 120.0
POLL_S: Final = 0.02
READ_S: Final = 30.0
SOMEBODY: Final = (("authorization", "AWS4-HMAC-SHA256 Credential=harness/20260101/us-east-1/s3/aws4_request"),)
"""A dummy authorization header. The mock S3 server (moto) needs an identity, but does not check signatures."""
_XML: Final = "{http://s3.amazonaws.com/doc/2006-03-01/}"


Address = tuple[str, int]


class S3Server(NamedTuple):
    """The settings for running the mock S3 server that is a run's origin.

    `runner` starts the server with the interpreter `python` and the variables in `environment`, to listen at `address`.
    `proxies_at` is the local IP address at which nodes reach the proxies in front of it.
    """

    runner: NodeRunner
    address: Address
    python: str = sys.executable
    environment: Mapping[str, str] = {}
    proxies_at: str = HOST


def location(prefix: str) -> dict[str, str]:
    """Return the `url` and `endpoint_url` with which AttachOrigin attaches a bucket to a prefix in the run's S3.

    The result is valid on any backend. Nothing listens at the endpoint, because each node reaches the origin through
    its own HTTP proxy.
    """
    return {"url": f"s3://{BUCKET}/{prefix}", "endpoint_url": "http://127.0.0.1:9"}


def process_server(log: Path) -> S3Server:
    """Return the settings for running the origin's S3 server as a local process on a free port, without starting it."""
    return S3Server(ProcessTree(log), (HOST, free_ports(1)[0]))


def container_server(cluster: DockerCluster, image: str, changes: Path) -> S3Server:
    """Return the settings for running the origin's S3 server in a container, without starting it.

    The image must contain moto. `changes` is the file to which the server logs changes of objects.
    """
    binds = [f"{package_directory('tracegen')}:/harness/tracegen:ro", f"{changes}:{changes}"]
    environment = {"PYTHONPATH": "/harness:/opt/rig/packages:/opt/amberio/packages"}
    return S3Server(*cluster.origin_container(image, binds), "python3", environment, cluster.gateway)


async def request(address: Address, target: str, deadline_s: float, put: ExistingObject | None = None) -> Response:
    """Send a GET to an S3 server or its proxy, or a PUT of the object `put` if given, and return the response.

    Each request uses a new connection, and times out after `deadline_s`.

    Raises:
        NotSent: The request did not reach the server.
        Lost: No response arrived.
    """
    connection = HttpConnection(*address)
    try:
        if put is None:
            return await connection.request("GET", target, SOMEBODY, None, deadline_s)
        headers = (*SOMEBODY, ("content-type", put.content_type), *put.headers.items())
        return await connection.request("PUT", target, headers, put.body, deadline_s)
    finally:
        connection.close()


class ProxiedOrigin:
    """The `ControlledOrigin` for real nodes: a mock S3 server, with a proxy for each node that injects faults.

    Call `start` first, and `stop` at the end. `log` has the server's output, and `changes` its log of changed objects.
    The proxies refuse requests that were signed more than `request_lifetime_s` ago.
    """

    def __init__(
        self, nodes: Sequence[str], server: S3Server, log: Path, changes: Path, request_lifetime_s: float
    ) -> None:
        self._server = server
        self._log = log
        self._changes = changes
        self._address = server.address
        self._routes = {node: OriginRoute() for node in nodes}
        self._lifetime_s = request_lifetime_s
        self._responses = ResponseLog()
        self._proxies: dict[str, OriginProxy] = {}

    async def start(self, existing: Sequence[ExistingObject] = ()) -> None:
        """Start the S3 server, store the `existing` objects in it, and start the nodes' proxies.

        Raises:
            HarnessError: The server does not start, or refuses an object.
        """
        self._changes.write_bytes(b"")
        command = [self._server.python, "-m", SERVER, *map(str, self._address), BUCKET, str(self._changes)]
        await self._server.runner.start(command, self._server.environment)
        await self._until_ready()
        for each in existing:
            await self._ask(f"/{BUCKET}/{quote(each.key)}", each)
        self._changes.write_bytes(b"")
        for node, way in self._routes.items():
            proxy = self._proxies[node] = OriginProxy(node, self._address, way, self._lifetime_s, node)
            proxy.on_response = self._responses.record
            await proxy.open(self._server.proxies_at)

    async def stop(self) -> None:
        """Stop the proxies and the server, and write the log of responses. All objects are lost."""
        for proxy in self._proxies.values():
            await proxy.close()
        self._responses.write(self._changes.parent)
        if self._server.runner.state() != "gone":
            await self._server.runner.end(signal.SIGKILL, READ_S)

    def place(self, node: str) -> dict[str, object]:
        """Return the entry `s3` for a node's `archive` settings: the bucket, the node's proxy and the credentials."""
        return {
            "s3": {
                "bucket": BUCKET,
                "region": "us-east-1",
                "endpoint": "http://{}:{}".format(*self._proxies[node].address),
                "allow_http": True,
                "credentials": {"access_key_id": KEY[0], "secret_access_key": KEY[1]},
            }
        }

    def environment(self, node: str) -> dict[str, str]:
        """Return environment variables that route a node's requests for any HTTP origin to this server.

        The variables name the node's proxy, and provide credentials.
        """
        proxy = {"http_proxy": "http://{}:{}".format(*self._proxies[node].address), "no_proxy": ""}
        return proxy | {"AWS_ACCESS_KEY_ID": KEY[0], "AWS_SECRET_ACCESS_KEY": KEY[1]}

    def forward_to(self, address: Address) -> None:
        """Send the nodes' further requests to another S3 store, which must know `KEY` and have the bucket `BUCKET`.

        Faults and the log of responses go on working. All other methods still concern the mock server.
        """
        for proxy in self._proxies.values():
            proxy.origin = address

    # -- what a run sees

    @property
    def address(self) -> Address:
        """The address of the mock S3 server."""
        return self._address

    def connection(self) -> HttpConnection:
        """Return a direct connection to the S3 server, which bypasses the proxies and their faults."""
        return HttpConnection(*self._address)

    @property
    def late(self) -> int:
        return sum(proxy.late for proxy in self._proxies.values())

    def route(self, node: str) -> OriginRoute:
        return self._routes[node]

    def end_hanging_requests(self, node: str) -> None:
        self._proxies[node].break_connections(only_silent=True)

    def break_connections(self, node: str) -> None:
        self._proxies[node].break_connections()

    async def probe_route(self, node: str, timeout_s: float) -> ProbeResult:
        clock = asyncio.get_running_loop().time
        start_s = clock()
        try:
            await request(self._proxies[node].address, f"/{BUCKET}?list-type=2&max-keys=1", timeout_s)
        except (Lost, NotSent):
            took_s = clock() - start_s
            return ProbeResult("broken" if took_s < timeout_s * 0.95 else "stalled", took_s * 1000)
        return ProbeResult("answered", (clock() - start_s) * 1000)

    async def contents(self) -> dict[str, OriginEntry]:
        held: dict[str, OriginEntry] = {}
        after = ""
        while True:
            page = await self._ask(f"/{BUCKET}?list-type=2&max-keys=1000&start-after={quote(after, safe='')}")
            document = ElementTree.fromstring(page.body)
            keys = [entry.findtext(f"{_XML}Key", "") for entry in document.iter(f"{_XML}Contents")]
            for key in keys:
                response = await self._ask(f"/{BUCKET}/{quote(key)}", may_be_gone=True)
                if response.status == 404:  # a compaction has replaced it with an object that this list lacks
                    return await self.contents()
                held[key] = _held(response)
            if document.findtext(f"{_XML}IsTruncated") != "true" or not keys:
                return held
            after = keys[-1]

    def changes(self) -> Sequence[OriginChange]:
        content = self._changes.read_bytes()
        return msgspec.json.Decoder(OriginChange).decode_lines(content[: content.rfind(b"\n") + 1])

    async def _ask(self, target: str, put: ExistingObject | None = None, may_be_gone: bool = False) -> Response:
        try:
            response = await request(self._address, target, READ_S, put)
        except (Lost, NotSent) as error:
            raise HarnessError(f"the origin's server does not answer: {error}{self._last_lines()}") from error
        if response.status != 200 and not (may_be_gone and response.status == 404):
            reason = response.body[:200].decode("utf-8", "backslashreplace")
            method = "GET" if put is None else "PUT"
            raise HarnessError(f"the origin answers {response.status} to {method} {target}: {reason}")
        return response

    async def _until_ready(self) -> None:
        clock = asyncio.get_running_loop().time
        end_s = clock() + READY_S
        while clock() < end_s:
            if self._server.runner.state() == "gone":
                code = self._server.runner.exit_code()
                raise HarnessError(f"the origin's server ended with exit code {code}{self._last_lines()}")
            try:
                await self._ask(f"/{BUCKET}?list-type=2&max-keys=1")
            except HarnessError:
                await asyncio.sleep(POLL_S)
            else:
                return
        raise HarnessError(f"the origin's server is not ready after {READY_S:g} s{self._last_lines()}")

    def _last_lines(self) -> str:
        return last_lines(self._log)


def _held(response: Response) -> OriginEntry:
    text = response.headers.get(f"x-amz-meta-{GENERATION}".encode(), b"")
    number = int(text) if text.isdigit() else None
    metadata = {
        name.decode().removeprefix("x-amz-meta-"): value.decode("latin-1")
        for name, value in response.headers.items()
        if name.startswith(b"x-amz-meta-")
    }
    return OriginEntry(len(response.body), hashlib.sha256(response.body).hexdigest(), number, metadata)
