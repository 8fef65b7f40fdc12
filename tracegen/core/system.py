"""The interface that a plug-in implements: how a system's nodes start, how a client uses them, and what may break.

A plug-in is ordinary blocking code. The harness calls it from threads, so any driver will do. See
docs/verify/systems.md.
"""

import signal
import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from tracegen.core.errors import HarnessError

if TYPE_CHECKING:
    from tracegen.systems.control import Control
    from tracegen.systems.workloads import Workload

CONNECT_S: Final = 1.0


class Refused(Exception):
    """Raised by `invoke` if the operation certainly had no effect, and never will. If in doubt, raise anything else."""


class NoEffect(Exception):
    """Raised by a system's own fault if it did not take effect."""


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
    """By port name: where other nodes must connect. It is a proxy, at which the harness breaks the network."""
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
    """A client that has chosen another node than it was given may name it here, for the history."""

    def invoke(self, call: Call) -> Any:
        """Carry out an operation once, without retries, and with a time-out of a second or two.

        Returning means *ok*, and the result must be JSON. Raising Refused means *refused*. After any other exception
        the outcome is *unknown*: the operation may take effect at any later time, or never.
        """
        raise NotImplementedError

    def close(self) -> None:
        """Release its connections."""


class System:
    """A system under test. Derive from it; most systems need only `command` and `client`."""

    nodes: Sequence[str] = ("n1", "n2", "n3")
    """The nodes that serve clients, and that faults hit."""
    helpers: Sequence[str] = ()
    """Further processes, such as monitors. Built-in faults spare them; in a partition they are with the majority."""
    ports: Sequence[str] = ("client",)
    """The names of each node's TCP ports. The harness chooses the numbers."""
    workloads: Sequence["str | Workload"] = ("register",)
    """What its clients can do: names from `workloads.WORKLOADS`, or workloads of its own. The first is the default."""
    faults: Sequence[str] = ("kill", "pause")
    """The faults that it claims to bear: names from `faults.KINDS`, or from `own_faults`."""
    options: Mapping[str, str] = {}
    """Its settings with their defaults, which `--set NAME=VALUE` overrides."""
    manifest: str | Path | None = None
    """A manifest, relative to the plug-in. With one, `checker verify` also judges the nodes' events."""

    image: str | None = None
    """With an image, each node is a container with its own IP address."""
    fixed_ports: Mapping[str, int] = {}
    """The numbers of the ports that the image does not let the harness choose."""
    volume: str | None = None
    """Where the image expects its data directory, if it cannot be told."""
    running_at: Mapping[str, str] = {}
    """For a system that runs already: its nodes, with the `host:port` of each. Only its own faults can hit it."""

    user: str | None = None
    """If the harness is root, nodes run as this local user, who owns their directories."""
    starts_in_order: bool = False
    """At the first start, each node waits until the one before it is ready. Helpers come last."""
    stop_signal: signal.Signals = signal.SIGTERM
    """Asks a node to stop gracefully."""
    ready_s: float = 60.0
    """How long a node may take to start, and the system to serve clients again after a fault."""

    cluster: Mapping[str, Node]
    """All nodes and helpers by name. The harness sets it after `__init__`, and before it calls anything else."""

    def __init__(self, name: str, folder: Path, options: Mapping[str, str]) -> None:
        """`folder` contains the plug-in. An override may set the attributes above according to `self.options`."""
        if unknown := sorted(options.keys() - self.options.keys()):
            raise HarnessError(f"{name} has no option {unknown[0]!r}; it has {', '.join(self.options) or 'none'}")
        self.name = name
        self.folder = folder
        self.options = {**self.options, **options}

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

    def event(self, node: Node, line: str) -> Mapping[str, object] | None:
        """The event in a line of the node's log, if there is one. Not needed if nodes write to `node.traces`."""
        return None

    def own_faults(self) -> Mapping[str, Callable[["Control"], str]]:
        """Its own faults by name. Each returns its evidence or raises NoEffect; the harness then repairs everything."""
        return {}
