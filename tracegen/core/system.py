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
from checker.support.progress import Notify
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
    """The exception that `Client.invoke` raises if an operation certainly had no effect, and never will.

    The operation is recorded as "failed". If in doubt, as after a timeout, let the driver's exception propagate
    instead: an unknown outcome is always safe, but a wrong `Refused` makes a correct system look broken.
    """


def program(name: str, package: str) -> str:
    """Return the path of the executable `name`, searching the PATH and then /usr/sbin.

    Raises:
        HarnessError: The program was not found. The message tells the user to install `package`.
    """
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
    """The name, addresses and directories that the harness assigns to one node, and passes to the plug-in.

    Paths are absolute, and are the same inside a container.
    """

    name: str
    number: int
    """The node's number in the cluster, counted from 1. Helpers and spare nodes follow the ordinary nodes."""
    listen: Mapping[str, Address]
    """The address at which the node must listen, for each name in `System.ports`. Clients connect here."""
    advertised: Mapping[str, Address]
    """The address to which other nodes must connect, for each name in `System.ports`.

    It is a proxy through which the harness injects network faults, unless the run uses packet filters.
    """
    routes: Mapping[str, Address]
    """The address at which this node alone must reach each peer's first port, by the peer's name.

    There are entries only if the system has a `probe_path`, and its links go through proxies.
    """
    data: Path
    """The node's data directory, which is empty at first. Disk faults act on this directory."""
    home: Path
    """The node's working directory, for configuration files. Disk faults do not touch it."""
    log: Path
    """The file that receives the node's standard output and standard error."""
    traces: Path
    """The directory, shared by all nodes, for the `*.ndjson` files of events that `System.manifest` describes."""

    @property
    def address(self) -> Address:
        """The address at which the node listens on the first port in `System.ports`."""
        return next(iter(self.listen.values()))


@dataclass(frozen=True)
class Call:
    """An operation that the harness asks a `Client` to execute, such as `Call("write", "k1", 7)`.

    docs/verify/histories.md lists the argument and the result of each function. `key` is "" for a transaction, which
    names its keys in `argument`.
    """

    function: str
    key: str = ""
    argument: Any = None


class Client:
    """The base class of a plug-in's client, which executes operations against the system under test.

    A subclass implements `invoke`, and usually `close`. Each instance is used by one thread, for one operation at a
    time. After an unknown outcome, the harness closes it and gets a new one from `System.client`.
    """

    served_by: str | None = None
    """The name of the node that the client really uses, or None for the node that it was created for.

    The harness reads this before each operation, and records it in the history.
    """

    def invoke(self, call: Call) -> Any:
        """Execute one operation against the system, and return its result as a JSON value.

        Send the request only once, with the driver's retries turned off, and with a timeout of a second or two.
        Integers that were written must be returned as integers. The way in which the method ends decides the recorded
        outcome:

        - Returning means "ok": the operation has taken effect. A negative answer, such as a failed comparison or an
          empty queue, is a result, too.
        - Raising `Refused` means "failed": the operation had no effect, and never will.
        - Any other exception means "unknown": the operation may take effect at any later time, or never.

        `HarnessError`, `NotImplementedError`, `NameError` and `ImportError` are the exceptions to the last rule. They
        count as mistakes in the plug-in, and end the run.
        """
        raise NotImplementedError

    def close(self) -> None:
        """Release the client's connections. The harness ignores exceptions, and does not use the client again."""


class ClientSession(Protocol):
    """The interface through which a `Generator`'s functions act as one client. The harness implements it.

    A session belongs to one thread. It connects, paces its operations, and records them in the history.
    """

    draw: random.Random
    """The random generator for this client's choices, seeded from the run's seed and the client's name."""
    memory: dict[str, Any]
    """A dictionary, initially empty, in which the generator may keep this client's state between steps."""

    def invoke(self, function: str, key: str = "", argument: Any = None) -> Operation:
        """Execute an operation once through the plug-in's `Client`, and return it as recorded in the history.

        A failure of the system raises nothing: the operation's `outcome` is then "failed" or "unknown" instead of "ok",
        and its `result` is None.

        Raises:
            HarnessError: The argument or the result is not a JSON value, or the run is over.
        """

    def insist(self, function: str, key: str = "", argument: Any = None, *, is_repeatable: bool = True) -> Operation:
        """Invoke an operation repeatedly until it succeeds, and return the successful attempt.

        Every attempt is recorded. Use this while no fault is active, as in `Generator.first` and `Generator.last`.

        Args:
            is_repeatable: Whether to try again after an unknown outcome. Pass False if the operation must not take
                effect twice.

        Raises:
            HarnessError: No attempt succeeded in time (see `System.ready_s`), or an unknown outcome was not repeatable.
        """

    def unique(self) -> int:
        """Return a positive integer that no client has been given before in this run, for use as a written value."""

    def key(self, name: str = "") -> str:
        """Return a key to operate on, and add it to `used_keys`.

        Without a name, the key is drawn from the few that all clients currently contend for; new keys replace those as
        the run proceeds. With a name, all clients get the same key throughout the run. For a system that was already
        running, keys have a random prefix that separates runs.
        """

    def used_keys(self) -> list[str]:
        """Return every key that the method `key` has given to any client so far, for example for final reads."""


def _nothing(session: ClientSession) -> None:
    pass


def _changes(operation: Operation) -> bool:
    return operation.argument is not None and operation.result is not False


@dataclass(frozen=True)
class Generator:
    """A workload for a plug-in's clients: the functions that issue operations, and the model that checks them.

    List it in `System.workloads` to use it.

    Attributes:
        name: The name by which a run selects the workload.
        model: The name of a model, or the path of a Python file relative to the plug-in.
        step: The function that each client calls repeatedly, in its own thread, while faults are injected.
        last: The function that is called once for each node after all faults are repaired, usually to read every key.
        first: The function that is called once, at the first node, before the load begins.
        is_write: A predicate that says whether a successful operation changed anything. The next fault waits for such
            an operation. By default, an operation counts if it has an argument and did not return False.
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
    """An image with python3 and iptables for the helper containers that act as the nodes' machines.

    By default the harness builds one when it needs it. If an image is given, a disk that may fill up is a volume in
    memory instead of a FUSE mount.
    """
    replaces_entry_point: bool = False
    """Whether `System.command` replaces the image's entry point. The command then starts in `Node.home`."""
    capabilities: Sequence[str] | None = None
    """The only Linux capabilities that a node has; by default, Docker's."""
    faketime: str | None = None
    """The path of libfaketime in the image; by default, this machine's is mounted."""
    read_only: Sequence[Path] = ()
    """Additional paths of the host that are mounted read-only in the containers."""
    writable: Sequence[Path] = ()
    """Additional paths of the host that are mounted writable in the containers."""


@dataclass(frozen=True)
class Membership:
    """The names of the nodes that currently belong to the cluster, after the harness's removals and additions."""

    members: tuple[str, ...] = ()
    """The nodes that are configured as members, including one that is being removed or added."""
    in_service: tuple[str, ...] = ()
    """The nodes that currently serve clients. Send requests to add or remove other nodes to one of these."""
    added: frozenset[str] = frozenset()
    """The nodes added during the run. With an empty data directory, they must join the cluster, not found one."""


class System:
    """The base class of a plug-in, which tells the harness how to start and use a system under test.

    A subclass overrides class attributes and methods; most systems need only `command` and `client`. For each start of
    a node, the harness calls `prepare`, `command` and `environment`, and then polls `is_ready`. Once all nodes are
    ready, it calls `set_up` and `version`, and creates clients with `client`. These methods run in threads and may
    block, and calls for different nodes may be concurrent. See docs/verify/systems.md.
    """

    nodes: Sequence[str] = ("n1", "n2", "n3")
    """The names of the nodes that serve clients, and that faults hit."""
    helpers: Sequence[str] = ()
    """The names of additional processes, such as monitors, which are started like nodes but get no clients.

    Built-in faults do not target them. In a partition they stay with the majority.
    """
    spare_nodes: Sequence[str] = ()
    """Nodes that do not run at first. The fault `membership` may add one in place of a node that it has removed."""
    ports: Sequence[str] = ("client",)
    """The names of each node's TCP ports. The harness chooses the numbers."""
    same_ports: bool = False
    """Whether each proxy must have its node's port number, for systems that cannot advertise another port.

    `Node.listen` and `Node.advertised` then differ only in the host, which is another loopback address.
    """
    workloads: Sequence[str | Generator] = ("register",)
    """The workloads that the system's clients support, of which the first is the default.

    Each is a `Generator`, or the name of a built-in one in `tracegen.clients.generators`, such as "register".
    """
    faults: Sequence[str] = ("kill", "pause")
    """The faults that the system claims to tolerate: names from `faults.registry.PRESETS` or `own_faults`."""
    data_files: Sequence[str] = ("**/*",)
    """The files that `bit_flip`, `truncate` and `rollback` choose from: glob patterns relative to `Node.data`."""
    options: Mapping[str, str] = {}
    """The plug-in's settings with their defaults. On an instance, `--set NAME=VALUE` has been applied."""
    variable_options: Mapping[str, Sequence[str]] = {}
    """The values among which `tracegen search` draws some of the `options` for each run, unless `--set` fixes them.

    List small sizes and short intervals beside the defaults, so that a short run reaches what takes hours otherwise.
    """
    manifest: str | Path | None = None
    """The path, relative to the plug-in, of a manifest that maps the nodes' events to a TLA+ specification.

    If it is set, `checker verify` checks the events in addition to the check of the clients' history.
    """

    image: str | None = None
    """The Docker image in which each node runs, with its own IP address, or None to run nodes as processes."""
    fixed_ports: Mapping[str, int] = {}
    """The port numbers that the image dictates, by port name. The harness chooses all others."""
    volume: str | None = None
    """The path in the container at which to mount `Node.data`, if the image dictates its data directory."""
    container: ContainerOptions = ContainerOptions()
    running_at: Mapping[str, str] = {}
    """The `host:port` of each node, by name, if the system is already running.

    The harness then starts no nodes, and can inject only the faults in `own_faults`.
    """

    user: str | None = None
    """The local user or numeric id that runs the nodes and owns their directories, if the harness is root."""
    starts_in_order: bool = False
    """Whether nodes first start one at a time, each once the previous one is ready. Helpers come last."""
    starts_before_add: bool = False
    """Whether a new member is started and ready before `add_node` is called. By default it starts afterwards."""
    stop_signal: signal.Signals = signal.SIGTERM
    """The signal that asks a node to stop gracefully."""
    ready_s: float = 60.0
    """The time that a node may take to start, and that the system may take to serve clients after a fault.

    If a system has served before, and still does not after three times this long without a fault, its run is refused
    with the anomaly "not-recovered". A recovery between the two times is only a note.
    """

    exits_cleanly: bool = False
    """Whether nodes promise always to start, never to exit unasked, and to exit with 0 when asked to stop.

    If true, a run in which a node breaks this promise is refused. Otherwise a node may exit while it starts, and under
    a fault such as a full disk. Any other exit refuses the run in either case.
    """
    probe_path: str | None = None
    """An HTTP path that nodes serve on their first port, with which the harness probes links end to end.

    If it is set, nodes must reach their peers through `Node.routes`.
    """
    search_strategy: str | None = None
    """The "module:function" that takes (system, `SearchSpace`) and returns the `Strategy` of `tracegen search`.

    By default, the search draws its runs from `workloads`, `faults`, `variable_options` and the manifest's events.
    """
    simulator: str | None = None
    """The "module:function" that runs a scenario on the backend "sim", or None if there is no simulator.

    The function takes (system, scenario, run paths, notify), calls the runner's `execute` with a simulated cluster, and
    returns the `RunReport`.
    """
    shrinker: str | None = None
    """The "module:function" with which `tracegen shrink` reduces a simulated run, or None if there is none.

    The function takes (run paths, the file for the small scenario, a budget in seconds or None, whether to run the
    result once more), prints its result, and returns the command's exit code.
    """

    cluster: Mapping[str, Node] = {}
    """All nodes, helpers and spares by name. The harness sets it before it prepares the first one."""
    membership: Membership = Membership()
    """The cluster's current members. The harness updates this as it removes and adds nodes."""

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        """Create the plug-in, and merge the user's options into `self.options`.

        An override should call this first. It may then set attributes such as `nodes` according to the options.

        Args:
            folder: The directory that contains the plug-in.
            options: The values that override the defaults in the class's `options`.

        Raises:
            HarnessError: An option is not declared in the class's `options`.
        """
        if unknown := sorted(options.keys() - self.options.keys()):
            raise HarnessError(f"{name} has no option {unknown[0]!r}; it has {', '.join(self.options) or 'none'}")
        self.name = name
        self.folder = folder
        self.options = {**self.options, **options}
        self.overrides = dict(options)
        self.source = name
        """The name or path by which a scenario file refers to this plug-in."""

    @property
    def node_names(self) -> tuple[str, ...]:
        """The names of the initial nodes: the keys of `running_at` if that is set, and otherwise `nodes`."""
        return tuple(self.running_at or self.nodes)

    @property
    def manifest_path(self) -> Path | None:
        """The path of `manifest`, or None if there is none or the nodes run elsewhere, beyond the harness's sight."""
        return None if self.manifest is None or self.running_at else self.folder / self.manifest

    @property
    def scenarios(self) -> Path:
        """The directory, which need not exist, below which the plug-in's saved scenarios are found by name.

        `tracegen search` runs all of them before it draws any.
        """
        return self.folder / "scenarios"

    def prepare(self, node: Node) -> None:
        """Prepare a node for a start, for example by writing its configuration. By default, do nothing.

        The harness calls this before every start, including restarts, so initialise `node.data` only if it is empty.
        """

    def command(self, node: Node) -> Sequence[object]:
        """Return the command that runs a node in the foreground, as a list or tuple of arguments.

        The harness calls this before every start, and converts each argument with `str`. The node must listen at
        `node.listen`, keep its data in `node.data`, and reach its peers at their `advertised` addresses. If `image` is
        set, return only the arguments for the image's entry point, if any.
        """
        return ()

    def environment(self, node: Node) -> Mapping[str, str]:
        """Return the additional environment variables for a node's process. This is called before every start."""
        return {}

    def is_ready(self, node: Node) -> bool:
        """Return whether a node that was just started is ready to serve.

        The harness polls this for up to `ready_s`, and treats an exception as False. By default, a node is ready when
        its first port accepts connections. The first start must not depend on `set_up`, which runs afterwards.
        """
        socket.create_connection(node.address, CONNECT_S).close()
        return True

    def set_up(self) -> None:
        """Initialise the cluster, for example by joining its nodes or creating tables. By default, do nothing.

        The harness calls this once, when all nodes are ready and before any client runs. An exception ends the run.
        """

    def client(self, node: Node) -> Client:
        """Return a new `Client` for this node. The client may connect to other nodes, too.

        The harness calls this in each client's thread, before its first operation and after each unknown outcome. If
        connecting raises an exception, nothing was sent, so the pending operation is recorded as "failed".
        """
        raise NotImplementedError("the plug-in has no method `client`")

    def leader(self) -> str | None:
        """Return the name of the current leader, or None if there is none, which is the default.

        When faults take turns, every second fault of a kind that hits a single node is aimed at the leader. So are
        faults with the target "coordinator".
        """
        return None

    def wall_clock_s(self, node: Node) -> float | None:
        """Ask a node for its wall-clock time, and return it in seconds since 1970.

        Clock faults need this to prove their effect. The default, None, means that the plug-in cannot report the time.
        """
        return None

    def remove_node(self, node: Node) -> None:
        """Ask the cluster to remove this member, which may still be running. The fault `membership` needs this.

        After an exception, the harness calls the method again for up to `ready_s`. Once `members` no longer lists the
        node, the harness kills it and empties its data directory.
        """
        raise NotImplementedError

    def add_node(self, node: Node) -> None:
        """Ask the cluster to add this node, whose data directory is empty. The fault `membership` needs this.

        After an exception, the harness calls the method again for up to `ready_s`. The harness starts the node
        afterwards, or beforehand if `starts_before_add` is true.
        """
        raise NotImplementedError

    def members(self) -> Collection[str]:
        """Ask a node in service for the cluster's members, and return their names as in `Node.name`.

        The fault `membership` polls this to confirm each change. The result must include all of
        `membership.in_service`.
        """
        raise NotImplementedError

    @property
    def has_membership_hooks(self) -> bool:
        """Whether the plug-in implements all of `remove_node`, `add_node` and `members`."""
        return all(getattr(type(self), name) is not getattr(System, name) for name in MEMBERSHIP_HOOKS)

    def version(self) -> str | None:
        """Return the system's version for reports, or None to omit it.

        The harness calls this once, after `set_up`. An exception does not end the run.
        """
        return None

    def event(self, node: Node, line: str) -> Mapping[str, object] | None:
        """Convert one line of a node's log to a trace event (a JSON object), or return None if it has no event.

        If `manifest` is set, the harness calls this for each complete line, without its newline, whenever it checks
        the run. The method is not needed if the manifest reads the logs itself, or if the nodes write their events to
        `node.traces`. If faults wait for events, each line is also converted during the run, so the method must then
        be quick and keep no state.
        """
        return None

    @property
    def converts_logs(self) -> bool:
        """Whether the plug-in has a manifest, and its own method `event`."""
        return self.manifest is not None and getattr(self.event, "__func__", None) is not System.event

    def own_faults(self) -> Mapping[str, Callable[[Control], str]]:
        """Return the plug-in's own faults, as functions by name. `faults` and scenarios may use these names.

        Each function gets a `Control`, injects its fault, and returns a non-empty description of the evidence that it
        took effect. Otherwise it raises `NoEffect`. The harness then reconnects and restarts the nodes that the fault
        hit. An own fault replaces a built-in fault of the same name.
        """
        return {}

    # The rest is for systems with scenario tables, workloads or checkers of their own.

    def check_options(self) -> None:
        """Raise `HarnessError` if an option cannot be used. The harness calls this when it loads the plug-in."""

    def builtin_mutants(self) -> Collection[str]:
        """Return the names of the deliberate bugs that come with the plug-in, which a saved run is trusted to name."""
        return ()

    def read_scenario(self, reader: TableReader, scenario: Scenario) -> Scenario:
        """Read a scenario file's tables about the cluster and the load, and return the scenario with them added.

        The default reads `[clients]`, and applies `bound`. An override may return a subclass of `Scenario`.

        Args:
            reader: The top level of the file. Record errors there instead of raising them.
            scenario: The common settings, such as the name, duration and seed. Faults are read afterwards.
        """
        return self.bound(replace(scenario, clients=ClientLoad.read(reader.table("clients"))))

    def bound(self, scenario: Scenario) -> Scenario:
        """Return a copy of the scenario with this system's name or path, overridden options, nodes and manifest."""
        return replace(
            scenario,
            system=self.source,
            options=self.overrides,
            nodes=self.node_names,
            manifest_path=self.manifest_path,
        )

    def own_suite(self, scenario: Scenario) -> Suite | None:
        """Return custom workloads and checkers for a scenario, or None to use `client` and the workload's model."""
        return None

    def configure(self, scenario: Scenario, backend: str, run_paths: RunPaths, notify: Notify) -> None:
        """Adapt the plug-in to a run before its cluster is created, as by setting attributes or building an image.

        The call has no time limit. `backend` is a name such as "process" or "docker", and `notify` shows a line of
        progress.
        """

    def running_origin(
        self, cluster: PluginCluster, existing: Sequence[ExistingObject]
    ) -> AbstractAsyncContextManager[ControlledOrigin | None]:
        """Return an async context manager that runs the S3 store behind the nodes, holding the `existing` objects.

        The harness enters it before the nodes start, and leaves it after they have stopped. The default provides None,
        for a system without an origin.
        """
        return nullcontext()

    def upgrades(self, cluster: Cluster) -> Upgrades:
        """Return the `Upgrades` through which faults change the releases of this cluster's nodes.

        Override this to support the faults `upgrade`, `downgrade`, `late_downgrade` and `finalize`.
        """
        raise NotImplementedError

    @property
    def has_upgrades(self) -> bool:
        return type(self).upgrades is not System.upgrades

    async def coordinator(self, scenario: Scenario, cluster: Cluster, timeout_s: float) -> str:
        """Return the name of the node that a fault with the target "coordinator" hits: by default, the leader.

        Raises:
            HarnessError: `leader` failed, or named no node that is in service.
        """
        leader = await call(self.leader)
        if leader is None or leader not in cluster.nodes:
            raise HarnessError(f"{self.name} names no leader among its nodes")
        return leader
