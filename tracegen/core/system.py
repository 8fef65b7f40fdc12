"""The interface that a plug-in implements: how a system's nodes start, how a client uses them, and what may break.

A plug-in is ordinary blocking code. The harness calls it from threads, so any driver will do. Begin with `System` and
`Client`, and see docs/verify/systems.md.
"""

import random
import shutil
import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol

from checker.history import Operation
from tracegen.core.errors import HarnessError
from tracegen.core.fault_hooks import FaultHooks
from tracegen.core.launch import ContainerOptions, Launch
from tracegen.core.member_changes import MemberChanges, Membership
from tracegen.core.node import Address, Node
from tracegen.core.scenario_hooks import ScenarioHooks

__all__ = [
    "Address",
    "Call",
    "Client",
    "ClientSession",
    "ContainerOptions",
    "Generator",
    "Membership",
    "Node",
    "Refused",
    "System",
    "program",
]

CONNECT_S: Final = 1.0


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


class System(Launch, MemberChanges, FaultHooks, ScenarioHooks):
    """The base class of a plug-in, which tells the harness how to start and use a system under test.

    A subclass overrides class attributes and methods; most systems need only `command` and `client`. For each start of
    a node, the harness calls `prepare`, `command` and `environment`, and then polls `is_ready`. Once all nodes are
    ready, it calls `set_up` and `version`, and creates clients with `client`. These methods run in threads and may
    block, and calls for different nodes may be concurrent.

    The four base classes hold the optional members, which a subclass overrides in the same way.
    """

    nodes: Sequence[str] = ("n1", "n2", "n3")
    """The names of the nodes that serve clients, and that faults hit."""
    ports: Sequence[str] = ("client",)
    """The names of each node's TCP ports. The harness chooses the numbers."""
    workloads: Sequence[str | Generator] = ("register",)
    """The workloads that the system's clients support, of which the first is the default.

    Each is a `Generator`, or the name of a built-in one in `tracegen.clients.generators`, such as "register".
    """
    faults: Sequence[str] = ("kill", "pause")
    """The faults that the system claims to tolerate: names from `faults.registry.PRESETS` or `own_faults`."""
    options: Mapping[str, str] = {}
    """The plug-in's settings with their defaults. On an instance, `--set NAME=VALUE` has been applied."""
    manifest: str | Path | None = None
    """The path, relative to the plug-in, of a manifest that maps the nodes' events to a TLA+ specification.

    If it is set, `checker verify` checks the events in addition to the check of the clients' history.
    """
    ready_s: float = 60.0
    """The time that a node may take to start, and that the system may take to serve clients after a fault.

    If a system has served before, and still does not after three times this long without a fault, its run is refused
    with the anomaly "not-recovered". A recovery between the two times is only a note.
    """
    cluster: Mapping[str, Node] = {}
    """All nodes, helpers and spares by name. The harness sets it before it prepares the first one."""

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

    def version(self) -> str | None:
        """Return the system's version for reports, or None to omit it.

        The harness calls this once, after `set_up`. An exception does not end the run.
        """
        return None
