"""The interface that a plug-in implements: how a system's nodes start, how a client uses them, and what may break.

A plug-in is ordinary blocking code. The harness calls it from threads, so any driver will do. See
docs/verify/systems.md.
"""

import random
import shutil
import signal
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from checker.history import Operation
from checker.progress import Notify
from tracegen.core.calling import call
from tracegen.core.cluster import Cluster, ControlledOrigin, ExistingObject, PluginCluster, Upgrades
from tracegen.core.control import Control
from tracegen.core.errors import HarnessError
from tracegen.core.reading import TableReader
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import ClientLoad, Scenario
from tracegen.core.workload import Suite

CONNECT_S: Final = 1.0
MEMBERSHIP_HOOKS: Final = ("remove_node", "add_node", "members")


class Refused(Exception):
    """Raised by `invoke` if the operation certainly had no effect, and never will. If in doubt, raise anything else."""


def program(name: str, package: str) -> str:
    """The path of a program on the PATH or in /usr/sbin. Raises HarnessError, which names its `package`."""
    if found := shutil.which(name) or shutil.which(name, path="/usr/sbin"):
        return found
    raise HarnessError(f"{name} is not on the PATH; install the package {package}")


class Address(NamedTuple):
    """A TCP address; as text, `host:port`."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Node:
    """What the harness provides for one node. Paths are absolute, and the same inside a container."""

    name: str
    number: int
    """Counted from 1."""
    listen: Mapping[str, Address]
    """By port name: where the node must listen. Clients connect here."""
    advertised: Mapping[str, Address]
    """By port name: where other nodes must connect. It is a proxy, unless packet filters break the links."""
    routes: Mapping[str, Address]
    """By peer, if the system has a `probe_path`: an address of its first port for this node alone, if it needs one."""
    data: Path
    """Its data directory, empty at first. Disk faults hit this one."""
    home: Path
    """Its working directory, for configuration files. No fault touches it."""
    log: Path
    """Receives its standard output and standard error."""
    traces: Path
    """The directory, shared by all nodes, for the `*.ndjson` files of events that `System.manifest` describes."""

    @property
    def address(self) -> Address:
        """Where it listens on the first of its ports."""
        return next(iter(self.listen.values()))


@dataclass(frozen=True)
class Call:
    """A client operation. docs/verify/histories.md lists the argument and result of each function."""

    function: str
    key: str = ""
    argument: Any = None


class Client:
    """One client, used by one thread. After an unknown outcome it is closed, and replaced by a new one."""

    served_by: str | None = None
    """A client that has chosen a node other than the one it was given may name it here, for the history."""

    def invoke(self, call: Call) -> Any:
        """Execute an operation once, without retries, and with a time-out of a second or two.

        Returning means *ok*, and the result must be JSON. Raising Refused means *refused*. After any other exception
        the outcome is *unknown*: the operation may take effect at any later time, or never.
        """
        raise NotImplementedError

    def close(self) -> None:
        """Release its connections."""


class ClientSession(Protocol):
    """One client as a generator sees it."""

    draw: random.Random
    memory: dict[str, Any]
    """Whatever this client wants to keep from one step to the next."""

    def invoke(self, function: str, key: str = "", argument: Any = None) -> Operation:
        """Execute an operation, and return it as it is recorded, with `outcome` and `result`."""

    def insist(self, function: str, key: str = "", argument: Any = None, *, is_repeatable: bool = True) -> Operation:
        """Repeat an operation until it is ok; after an unknown outcome only if `is_repeatable`. Raises HarnessError."""

    def unique(self) -> int:
        """An integer that no client has had before."""

    def key(self, name: str = "") -> str:
        """One of the few keys that all clients contend for at the moment, or the run's key of this name."""

    def used_keys(self) -> list[str]:
        """All keys that any client has had."""


def _nothing(session: ClientSession) -> None:
    pass


def _changes(operation: Operation) -> bool:
    return operation.argument is not None and operation.result is not False


@dataclass(frozen=True)
class Generator:
    """Each client repeats `step`. `first` runs once before that, and `last` at each node after all faults are repaired.

    `model` is the name of a model, or a Python file relative to the plug-in. `is_write` says whether an ok operation
    changed anything: the next fault waits for such an operation.
    """

    name: str
    model: str
    step: Callable[[ClientSession], None]
    last: Callable[[ClientSession], None] = _nothing
    first: Callable[[ClientSession], None] = _nothing
    is_write: Callable[[Operation], bool] = _changes


@dataclass(frozen=True)
class ContainerOptions:
    """Further settings of the nodes' containers."""

    machine_image: str | None = None
    """An image with python3 and iptables for the nodes' machines; by default the harness builds one, if it needs it.

    With this one, a disk that may fill up is a volume in memory instead of a FUSE mount.
    """
    replaces_entry_point: bool = False
    """`System.command` is the whole command, and starts in the node's home."""
    capabilities: Sequence[str] | None = None
    """The only Linux capabilities that a node has; by default, Docker's."""
    faketime: str | None = None
    """The path of libfaketime in the image; by default, this machine's is mounted."""
    read_only: Sequence[Path] = ()
    writable: Sequence[Path] = ()
    """Further paths of this machine that nodes see."""


@dataclass(frozen=True)
class Membership:
    """The cluster as the harness has changed it so far, by node names."""

    members: tuple[str, ...] = ()
    """The nodes that are configured as members, including one that is being removed or added."""
    in_service: tuple[str, ...] = ()
    """Those that serve clients. Send requests about other nodes to these."""
    added: frozenset[str] = frozenset()
    """Those that have been added during the run. With an empty data directory, they must join the cluster."""


class System:
    """A system under test. Derive from it; most systems need only `command` and `client`."""

    nodes: Sequence[str] = ("n1", "n2", "n3")
    """The nodes that serve clients, and that faults hit."""
    helpers: Sequence[str] = ()
    """Further processes, such as monitors. Built-in faults spare them; in a partition they are with the majority."""
    spare_nodes: Sequence[str] = ()
    """Nodes that do not run at first. The fault `membership` may add one in place of a node that it has removed."""
    ports: Sequence[str] = ("client",)
    """The names of each node's TCP ports. The harness chooses the numbers."""
    same_ports: bool = False
    """For processes that cannot advertise a port other than their own: `listen` and `advertised` then differ only in
    the host, which is another loopback address."""
    workloads: Sequence[str | Generator] = ("register",)
    """What its clients can do: names from `clients.generators`, or its own generators. The first is the default."""
    faults: Sequence[str] = ("kill", "pause")
    """The faults that it claims to tolerate: names from `faults.registry.PRESETS`, or from `own_faults`."""
    data_files: Sequence[str] = ("**/*",)
    """The files that `bit_flip`, `truncate` and `rollback` choose from: glob patterns relative to `Node.data`."""
    options: Mapping[str, str] = {}
    """Its settings with their defaults, which `--set NAME=VALUE` overrides."""
    manifest: str | Path | None = None
    """A manifest, relative to the plug-in. With one, `checker verify` also checks the nodes' events."""

    image: str | None = None
    """With an image, each node is a container with its own IP address."""
    fixed_ports: Mapping[str, int] = {}
    """The numbers of the ports that the image does not let the harness choose."""
    volume: str | None = None
    """Where the image expects its data directory, if that is not configurable."""
    container: ContainerOptions = ContainerOptions()
    running_at: Mapping[str, str] = {}
    """For a system that is already running: its nodes, with the `host:port` of each. Only its own faults can hit it."""

    user: str | None = None
    """If the harness is root, nodes run as this local user or numeric id, who owns their directories."""
    starts_in_order: bool = False
    """At the first start, each node waits until the one before it is ready. Helpers come last."""
    starts_before_add: bool = False
    """A new member must be ready before `add_node` is called. By default it is started afterwards."""
    stop_signal: signal.Signals = signal.SIGTERM
    """Asks a node to stop gracefully."""
    ready_s: float = 60.0
    """How long a node may take to start, and the system to serve clients again after a fault."""

    exits_cleanly: bool = False
    """Its nodes always start, never end by themselves, and exit with 0 when asked to stop; else a run is refused."""
    probe_path: str | None = None
    """An HTTP path that nodes serve on their first port. Links are then probed end to end; nodes must use `routes`."""
    simulator: str | None = None
    """For the backend sim: "module:function", which calls the runner's `execute` with a simulated cluster."""

    cluster: Mapping[str, Node] = {}
    """All nodes, helpers and spares by name. The harness sets it before it prepares the first one."""
    membership: Membership = Membership()
    """The harness keeps it up to date."""

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        """`folder` contains the plug-in. An override may set the attributes above according to `self.options`."""
        if unknown := sorted(options.keys() - self.options.keys()):
            raise HarnessError(f"{name} has no option {unknown[0]!r}; it has {', '.join(self.options) or 'none'}")
        self.name = name
        self.folder = folder
        self.options = {**self.options, **options}
        self.overrides = dict(options)
        self.source = name
        """The name or path by which a scenario file finds it."""

    @property
    def node_names(self) -> tuple[str, ...]:
        return tuple(self.running_at or self.nodes)

    def prepare(self, node: Node) -> None:
        """Called before each start of a node: write its configuration, or initialise an empty data directory."""

    def command(self, node: Node) -> Sequence[object]:
        """The command that runs a node in the foreground. With an image: the arguments of its entry point, if any."""
        return ()

    def environment(self, node: Node) -> Mapping[str, str]:
        """Additional environment variables."""
        return {}

    def is_ready(self, node: Node) -> bool:
        """Polled after each start; an exception means no. By default: does its first port accept connections?"""
        socket.create_connection(node.address, CONNECT_S).close()
        return True

    def set_up(self) -> None:
        """Called once, when all nodes are ready: join them, or create tables and buckets."""

    def client(self, node: Node) -> Client:
        """A new client for this node. It may connect to other nodes, too."""
        raise NotImplementedError("the plug-in has no method `client`")

    def leader(self) -> str | None:
        """The name of the current leader, if there is one. Every other fault on a single node then hits it."""
        return None

    def wall_clock_s(self, node: Node) -> float | None:
        """The time that the node reports, in seconds since 1970: the evidence for clock faults."""
        return None

    def remove_node(self, node: Node) -> None:
        """Ask the cluster to remove a member, which may be running. After an exception it is called again."""
        raise NotImplementedError

    def add_node(self, node: Node) -> None:
        """Ask the cluster to add a node whose data directory is empty. After an exception it is called again."""
        raise NotImplementedError

    def members(self) -> Collection[str]:
        """The names of the members, as a node in service reports them: the evidence for the fault `membership`."""
        raise NotImplementedError

    @property
    def has_membership_hooks(self) -> bool:
        return all(getattr(type(self), name) is not getattr(System, name) for name in MEMBERSHIP_HOOKS)

    def version(self) -> str | None:
        """The version of the system, for reports. Called once, after `set_up`."""
        return None

    def event(self, node: Node, line: str) -> Mapping[str, object] | None:
        """The event in a line of the node's log, if there is one. Not needed if nodes write to `node.traces`."""
        return None

    def own_faults(self) -> Mapping[str, Callable[[Control], str]]:
        """Its own faults by name. Each returns its evidence or raises NoEffect; the harness then heals its targets."""
        return {}

    # The rest is for systems with scenario tables, workloads or checkers of their own.

    def read_scenario(self, reader: TableReader, scenario: Scenario) -> Scenario:
        """Add a file's tables about cluster and load to the scenario. The reader collects errors."""
        return self.bound(replace(scenario, clients=ClientLoad.read(reader.table("clients"))))

    def bound(self, scenario: Scenario) -> Scenario:
        """The scenario for this system, with its options and nodes."""
        return replace(scenario, system=self.source, options=self.overrides, nodes=self.node_names)

    def own_suite(self, scenario: Scenario) -> Suite | None:
        """The workloads and checkers of a scenario, in place of its `Client`s and their model."""
        return None

    def configure(self, scenario: Scenario, backend: str, run_paths: RunPaths, notify: Notify) -> None:
        """Called before a cluster is made. It may set the attributes above, or build an image."""

    def running_origin(
        self, cluster: PluginCluster, existing: Sequence[ExistingObject]
    ) -> AbstractAsyncContextManager[ControlledOrigin | None]:
        """The S3 origin behind its nodes, if any, with these objects. It outlives the nodes."""
        return nullcontext()

    def upgrades(self, cluster: Cluster) -> Upgrades:
        """What the faults `upgrade`, `downgrade`, `late_downgrade` and `finalize` act on."""
        raise NotImplementedError

    @property
    def has_upgrades(self) -> bool:
        return type(self).upgrades is not System.upgrades

    async def coordinator(self, scenario: Scenario, cluster: Cluster, timeout_s: float) -> str:
        """The node that a fault with the target "coordinator" hits: by default, the leader. Raises HarnessError."""
        leader = await call(self.leader)
        if leader is None or leader not in cluster.nodes:
            raise HarnessError(f"{self.name} names no leader among its nodes")
        return leader
