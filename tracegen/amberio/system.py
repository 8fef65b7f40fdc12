"""Amberio's plug-in: how its nodes start on each backend, and which workloads and checkers a scenario gets.

A scenario with `[clients]` or `[rotation]` treats it as a black box, like any other system: those clients use no
generations and no write ids. All other scenarios have Amberio's own tables (`scenarios`) and workloads (`load`).
"""

import os
import secrets
import sys
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection
from pathlib import Path
from typing import Final, Self
from urllib.parse import quote

from checker.support.progress import Notify
from checker.support.resources import package_directory, spec_file
from impl.host.birth_stamp import BIRTH_STAMP
from tracegen.amberio import MANIFEST_NAME
from tracegen.amberio.cluster.client.retrying import BLOBS
from tracegen.amberio.cluster.deployment.real import ProcessDeployment, RealDeployment
from tracegen.amberio.cluster.node_config import (
    ACCESS_KEYS,
    KEYS_FILE,
    NO_SECTIONS,
    REQUEST_S,
    NodeSite,
    Sections,
    disks_below,
    merged,
    node_config,
    open_to_clients,
    write_config,
)
from tracegen.amberio.cluster.origin.s3 import ProxiedOrigin, container_server, process_server
from tracegen.amberio.cluster.probes import HEALTH, coordinator_of, reports_ready
from tracegen.amberio.cluster.upgrades import AmberioUpgrades, running_from, unpacked, unpacked_next
from tracegen.amberio.load.suite import workloads_of
from tracegen.amberio.load.workload.exchange import refused
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.mutants.process import with_changes, write_changes
from tracegen.amberio.mutants.start import PROGRAM
from tracegen.amberio.scenarios.scenario import (
    NO_ORIGIN,
    REQUEST_LIFETIME_S_MAX,
    SCENARIOS,
    AmberioScenario,
    ClusterShape,
    SharedOriginShape,
    read_tables,
)
from tracegen.backends.cluster import RealCluster
from tracegen.backends.docker.cluster import DockerCluster
from tracegen.backends.docker.engine import connect
from tracegen.core.cluster import Cluster, ExistingObject, PluginCluster, Response
from tracegen.core.errors import HarnessError
from tracegen.core.extension import Extension
from tracegen.core.nemesis import Capability
from tracegen.core.reading import TableReader
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario
from tracegen.core.system import Call, Client, ContainerOptions, Node, Refused, System
from tracegen.core.workload import RunContext, Suite
from tracegen.faults.registry import needs_of
from tracegen.runner.checking import verify
from tracegen.runner.report import RunReport
from tracegen.runner.run import record

TIMEOUT_S: Final = REQUEST_S + 1.0
IMAGE_USER: Final = "10001"
IMAGE_FAKETIME: Final = "/opt/rig/libfaketime.so"


class Amberio(System):
    """The plug-in that runs Amberio's own server as the system under test.

    It has these options:

    - `--set mutant=NAME` gives the server a deliberate bug.
    - `--set workers=2` gives each real node HTTP worker processes.
    - `--set previous=REVISION` selects the release with which an upgrade scenario begins, instead of this one. A source
      directory or a wheel may be given instead of a git revision. The nodes are upgraded to a made-up next release.
    - `--set nodes=5` changes the number of nodes and replicas in scenarios that treat Amberio as a black box.
    """

    workloads = ("cas-register", "register")
    options: Mapping[str, str] = {"nodes": "3", "mutant": "", "workers": "", "previous": ""}
    faults: Sequence[str] = (
        "kill",
        "kill_all",
        "restart",
        "pause",
        "partition",
        "partition_bridge",
        "one_way",
        "delay",
    )
    sizes: Sequence[str] = ("3", "5", "7")
    manifest = spec_file(MANIFEST_NAME)
    probe_path = HEALTH
    exits_cleanly = True
    search_strategy = "tracegen.amberio.search.exploration:strategy_for"
    ready_s = 120.0
    simulator: str | None = "tracegen.amberio.targets.simulator:simulate_system"
    shrinker = "tracegen.amberio.cli.shrink:shrink_simulated"
    program: Sequence[str] = (sys.executable, "-m", "impl.server")

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        super().__init__(name, folder, options)
        if self.options["nodes"] not in self.sizes:
            raise HarnessError(f"nodes is {self.options['nodes']!r}; use one of {', '.join(self.sizes)}")
        count = int(self.options["nodes"])
        self._shape = ClusterShape(nodes=count, factor=count, min_write_replicas=count // 2 + 1)
        self._origin = NO_ORIGIN
        self._shared_origin: SharedOriginShape | None = None
        self._s3: ProxiedOrigin | None = None
        self._deployment: RealDeployment | None = None
        self._previous: Path | None = None
        self._next: Path | None = None
        self._on_previous: set[str] = set()
        self._secret = secrets.token_hex(16)
        self.nodes = self._shape.node_ids
        self.mutants = tuple(self.options["mutant"].splitlines())

    @classmethod
    def with_mutants(cls, mutants: Sequence[str] = ()) -> Self:
        """Return an instance of the plug-in whose nodes have these deliberate bugs, given by name or file."""
        return cls("amberio", package_directory("tracegen.amberio"), {"mutant": "\n".join(mutants)})

    @property
    def scenarios(self) -> Path:
        return SCENARIOS

    @property
    def harness_extension(self) -> Extension:
        return Extension(self.running_origin, self._upgrades, _coordinator)

    def check_options(self) -> None:
        catalogue.changes_of(self.mutants)

    def builtin_mutants(self) -> Collection[str]:
        return catalogue.names()

    def read_scenario(self, reader: TableReader, scenario: Scenario) -> Scenario:
        is_black_box = reader.has("clients") or reader.has("rotation")
        return super().read_scenario(reader, scenario) if is_black_box else read_tables(reader, scenario)

    def own_suite(self, scenario: Scenario) -> Suite | None:
        if not isinstance(scenario, AmberioScenario):
            return None
        return Suite(lambda context: workloads_of(scenario, self.mutants, self._deploy(context), context), [verify])

    def configure(self, scenario: Scenario, backend: str, run_paths: RunPaths, notify: Notify) -> None:
        self._paths = RunPaths(run_paths.root.absolute())
        self._paths.make()
        if isinstance(scenario, AmberioScenario):
            self._shape, self._origin, self.nodes = scenario.cluster, scenario.origin, scenario.nodes
            self._shared_origin = scenario.shared_origin
        if self._shared_origin:
            self._paths.cache_trace.touch()
        if self.mutants:
            write_changes(self.mutants, self._paths.changes)
        if self._origin.kind == "directory":
            self._paths.origin.mkdir(exist_ok=True)
        if self._shape.version:
            self._next = unpacked_next()
        if Capability.RELEASES in needs_of(scenario).values():
            self._on_previous = set(self.nodes)
            if self.options["previous"]:
                notify("unpacking the previous release")
                self._previous = unpacked(self.options["previous"])
        if backend == "docker":
            self._use_containers(Capability.CLOCK in needs_of(scenario).values(), notify)

    @asynccontextmanager
    async def running_origin(
        self, cluster: PluginCluster, existing: Sequence[ExistingObject]
    ) -> AsyncIterator[ProxiedOrigin | None]:
        if self._origin.kind != "s3" and not self._shared_origin:
            yield None
            return
        log, changes = self._paths.log("origin"), self._paths.origin_changes
        if isinstance(cluster, DockerCluster):
            server = container_server(cluster, str(self.container.machine_image), changes)
        else:
            server = process_server(log)
        lifetime_s = REQUEST_LIFETIME_S_MAX if self._shared_origin else self._origin.request_lifetime_s
        self._s3 = ProxiedOrigin(self.nodes, server, log, changes, lifetime_s)
        try:
            await self._s3.start(existing)
            yield self._s3
        finally:
            await self._s3.stop()

    def config_of(self, node: Node) -> dict[str, object]:
        """Return the content of a node's configuration file."""
        sites = {name: self._site(each) for name, each in self.cluster.items() if name not in self.helpers}
        routes = {name: str(address) for name, address in node.routes.items() if name in sites}
        place = self._s3.place(node.name) if self._s3 else {"directory": {"path": str(self._paths.origin)}}
        origin = self._origin.sections(place) if self._origin.is_there else NO_SECTIONS
        own, every = sites[node.name], list(sites.values())
        if self._shared_origin:
            origin = {
                "cache": {"size_bytes": self._shared_origin.cache_bytes, "trace_file": str(self._paths.cache_trace)}
            }
        config = node_config(own, every, self._shape, self._secret, routes=routes, origin=origin)
        config = merged(config, open_to_clients(every))
        return merged(config, self._deployment.sections_of(node)) if self._deployment else config

    def environment(self, node: Node) -> Mapping[str, str]:
        return self._s3.environment(node.name) if self._s3 and (self._shared_origin or self._origin.is_attached) else {}

    def prepare(self, node: Node) -> None:
        write_config(node.home / "config.yaml", self.config_of(node))
        write_config(node.home / KEYS_FILE, {"keys": ACCESS_KEYS})
        owner = node.home.stat()
        for path in (*node.home.glob("*.yaml"), *self.container.writable):
            os.chown(path, owner.st_uid, owner.st_gid)
        # Faults copy files in order to roll a disk back in place. With its stamp, the node would refuse the copy.
        for disk in self._disks(node):
            with suppress(OSError):
                Path(disk, BIRTH_STAMP).unlink()

    def command(self, node: Node) -> list[object]:
        program = with_changes(self.program, self._paths.changes) if self.mutants else self.program
        if self._next and node.name not in self._on_previous:
            program = running_from(self._next, program)
        elif self._previous:
            program = running_from(self._previous, self.program)
        workers = ("--workers", self.options["workers"]) if self.options["workers"] else ()
        return [*program, "--config", node.home / "config.yaml", "--node", node.name, *workers]

    def is_ready(self, node: Node) -> bool:
        require_ready(node)
        return True

    def client(self, node: Node) -> Client:
        return RegisterClient(node)

    def wall_clock_s(self, node: Node) -> float:
        return parsedate_to_datetime(_request(node, "GET", HEALTH).headers[b"date"].decode()).timestamp()

    def _upgrades(self, cluster: Cluster) -> AmberioUpgrades:
        return AmberioUpgrades(cluster, self._on_previous)

    def _deploy(self, context: RunContext, sections: Sections = NO_SECTIONS) -> RealDeployment:
        assert isinstance(context.cluster, RealCluster)
        kind = RealDeployment if self.image else ProcessDeployment
        self._deployment = kind(context.cluster, self._shape, sections, self._paths, self._secret)
        return self._deployment

    def _site(self, node: Node) -> NodeSite:
        return NodeSite(node.name, *node.address, self._disks(node), str(node.traces))

    def _disks(self, node: Node) -> list[str]:
        # a machine keeps the file that fills its disk at the top
        return disks_below(str(node.data / node.name if self.image else node.data), self._shape.disks_per_node)

    def _use_containers(self, needs_faketime: bool, notify: Notify) -> None:
        from tracegen.amberio.cluster.images.build import images  # late: only this backend needs its libraries

        with closing(connect()) as client:
            built = images(client, notify)
        self.image = built.rig if needs_faketime else built.node
        self.user = IMAGE_USER
        self.program = ("python3", *self.program[1:])
        releases = self._previous, self._next
        self.container = ContainerOptions(
            machine_image=built.rig,
            replaces_entry_point=True,
            capabilities=(),
            faketime=IMAGE_FAKETIME,
            read_only=(*((PROGRAM, self._paths.changes) if self.mutants else ()), *filter(None, releases)),
            writable=tuple(filter(Path.exists, (self._paths.origin, self._paths.cache_trace))),
        )


async def execute_on(
    backend: str,
    scenario: AmberioScenario,
    seed: int,
    run_paths: RunPaths,
    *,
    mutants: Sequence[str] = (),
    notify: Notify = lambda _: None,
) -> RunReport:
    """Run a scenario of Amberio on the named backend, and return the run's report without checking the run.

    `seed` replaces the scenario's own, and `mutants` are deliberate bugs to apply to the server.

    Raises:
        HarnessError: The run could not be executed.
    """
    system = Amberio.with_mutants(mutants)
    return await record(system, replace(scenario, seed=seed), run_paths, backend=backend, notify=notify)


class RegisterClient(Client):
    """A client that reads, writes and compare-and-sets integer registers, stored as objects of the native API.

    A compare-and-set is a read followed by a conditional write. Values are unique, so an unchanged ETag means an
    unchanged value.
    """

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
            raise error(f"{response.status} {response.body.decode(errors='backslashreplace')}")
        return response


def require_ready(node: Node) -> None:
    """Ask a node for its health, and raise an exception with the reason unless the node is ready."""
    response = _request(node, "GET", HEALTH)
    if not reports_ready(response):
        raise HarnessError(f"{response.status} {response.body[:200].decode(errors='backslashreplace')}")


async def _coordinator(scenario: Scenario, cluster: Cluster, timeout_s: float) -> str | None:
    """Return the preferred replica of the most used key, or None for a black-box scenario."""
    return await coordinator_of(scenario.keys[0], cluster, timeout_s) if isinstance(scenario, AmberioScenario) else None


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
