"""The optional part of `System` that says where and how nodes run: as processes, in containers, or elsewhere."""

import signal
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from checker.support.progress import Notify
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario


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


class Launch:
    """The members of `System` that change how nodes start and stop. By default, all start at once, as processes."""

    helpers: Sequence[str] = ()
    """The names of additional processes, such as monitors, which are started like nodes but get no clients.

    Built-in faults do not target them. In a partition they stay with the majority.
    """
    same_ports: bool = False
    """Whether each proxy must have its node's port number, for systems that cannot advertise another port.

    `Node.listen` and `Node.advertised` then differ only in the host, which is another loopback address.
    """
    user: str | None = None
    """The local user or numeric id that runs the nodes and owns their directories, if the harness is root."""
    starts_in_order: bool = False
    """Whether nodes first start one at a time, each once the previous one is ready. Helpers come last."""
    stop_signal: signal.Signals = signal.SIGTERM
    """The signal that asks a node to stop gracefully."""
    exits_cleanly: bool = False
    """Whether nodes promise always to start, never to exit unasked, and to exit with 0 when asked to stop.

    If true, a run in which a node breaks this promise is refused. Otherwise a node may exit while it starts, and under
    a fault such as a full disk. Any other exit refuses the run in either case.
    """
    probe_path: str | None = None
    """An HTTP path that nodes serve on their first port, with which the harness probes links end to end.

    If it is set, nodes must reach their peers through `Node.routes`.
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

    def check_options(self) -> None:
        """Raise `HarnessError` if an option cannot be used. The harness calls this when it loads the plug-in."""

    def configure(self, scenario: Scenario, backend: str, run_paths: RunPaths, notify: Notify) -> None:
        """Adapt the plug-in to a run before its cluster is created, as by setting attributes or building an image.

        The call has no time limit. `backend` is a name such as "process" or "docker", and `notify` shows a line of
        progress.
        """
