"""Amberio as a plug-in like any other: `tracegen system amberio`, and `tracegen s3 --break amberio`.

Its clients use no generations and no write ids, so their history is judged as a black box. TLC judges the traces.
"""

import secrets
from collections.abc import Mapping
from contextlib import closing
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection
from pathlib import Path
from typing import Final
from urllib.parse import quote

from checker.resources import spec_file
from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError
from tracegen.core.scenario import ClusterShape
from tracegen.core.system import Call, Client, Node, Refused, System
from tracegen.mutants.process import with_changes, write_changes
from tracegen.systems.amberio import MANIFEST_NAME
from tracegen.systems.amberio.node_config import REQUEST_S, Site, node_config, write_config
from tracegen.systems.amberio.probes import HEALTH, says_ready
from tracegen.systems.amberio.process_cluster import SERVER
from tracegen.systems.amberio.workload.native import BLOBS
from tracegen.systems.amberio.workload.shapes import refused

TIMEOUT_S: Final = REQUEST_S + 1.0
SIZES: Final = ("3", "5", "7")


class Amberio(System):
    """Every node replicates everything. `--set nodes=5` changes their number; `--set mutant=NAME` plants a bug."""

    workloads = ("cas-register", "register")
    faults = ("kill", "kill_all", "restart", "pause", "partition", "partition_bridge", "one_way", "delay")
    options: Mapping[str, str] = {"nodes": "3", "mutant": ""}
    manifest = spec_file(MANIFEST_NAME)

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        super().__init__(name, folder, options)
        if self.options["nodes"] not in SIZES:
            raise HarnessError(f"nodes is {self.options['nodes']!r}; use one of {', '.join(SIZES)}")
        count = int(self.options["nodes"])
        self._shape = ClusterShape(nodes=count, factor=count, min_write_replicas=count // 2 + 1)
        self._secret = secrets.token_hex(16)
        self.nodes = self._shape.node_ids

    def prepare(self, node: Node) -> None:
        sites = {
            name: Site(name, *each.address, [str(each.data)], str(each.traces)) for name, each in self.cluster.items()
        }
        routes = {name: str(peer.advertised["client"]) for name, peer in self.cluster.items() if peer != node}
        config = node_config(sites[node.name], list(sites.values()), self._shape, self._secret, routes=routes)
        write_config(node.home / "config.yaml", config)
        if self.options["mutant"]:
            write_changes([self.options["mutant"]], node.home / "changes.json")

    def command(self, node: Node) -> list[object]:
        server = with_changes(SERVER, node.home / "changes.json") if self.options["mutant"] else SERVER
        return [*server, "--config", node.home / "config.yaml", "--node", node.name]

    def is_ready(self, node: Node) -> bool:
        return says_ready(_request(node, "GET", HEALTH))

    def client(self, node: Node) -> Client:
        return RegisterClient(node)

    def wall_clock_s(self, node: Node) -> float:
        return parsedate_to_datetime(_request(node, "GET", HEALTH).headers[b"date"].decode()).timestamp()


class RegisterClient(Client):
    """Each key is an object of the native API. Values are unique, so an unchanged ETag means an unchanged value."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def invoke(self, call: Call) -> int | bool | None:
        if call.function == "write":
            self._ask("PUT", call.key, (200, 201), str(call.argument))
            return None
        found = self._ask("GET", call.key, (200, 404))
        value = int(found.body) if found.status == 200 else None
        if call.function == "read":
            return value
        expected, new = call.argument
        condition = ("if-none-match", "*") if value is None else ("if-match", found.headers[b"etag"].decode())
        return value == expected and self._ask("PUT", call.key, (200, 201, 412), str(new), condition).status != 412

    def _ask(
        self, method: str, key: str, statuses: tuple[int, ...], body: str | None = None, *headers: tuple[str, str]
    ) -> Response:
        response = _request(self._node, method, f"{BLOBS}/{quote(key)}", body, *headers)
        if response.status not in statuses:
            error = Refused if refused(response).outcome == "failed" else OSError
            raise error(f"{response.status} {response.body.decode(errors='replace')}")
        return response


def _request(node: Node, method: str, target: str, body: str | None = None, *headers: tuple[str, str]) -> Response:
    with closing(HTTPConnection(*node.address, timeout=TIMEOUT_S)) as connection:
        try:
            connection.connect()
        except OSError as error:
            raise Refused(f"cannot connect: {error}") from None
        connection.request(method, target, body, dict(headers))
        response = connection.getresponse()
        fields = {name.lower().encode(): value.encode() for name, value in response.getheaders()}
        return Response(response.status, fields, response.read())
