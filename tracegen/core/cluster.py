"""The interface between a run and its cluster, which every backend implements.

Nodes are named by id. Methods that wait take no time-out: each backend bounds its own waits and raises HarnessError,
with the node's last log lines if there are any.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, Protocol

if TYPE_CHECKING:
    from tracegen.backends.archive.interface import ArchiveBehind, Existing

NodeState = Literal["running", "paused", "gone"]


@dataclass(frozen=True)
class Response:
    """An HTTP answer. Header names are lower-case."""

    status: int
    headers: dict[bytes, bytes]
    body: bytes


@dataclass(frozen=True)
class Crossing:
    """The result of a request sent over a link as a node would send it, and the time it took in milliseconds."""

    result: Literal["answered", "broken", "stalled"]
    took_ms: float


class Connection(Protocol):
    """A client's persistent connection to one node; one request at a time."""

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        """Raises NotSent if the request certainly never reached the node, and Lost if it may have."""
        ...

    def close(self) -> None: ...


class Wire(Protocol):
    """The link from one node to another, which the harness controls."""

    @property
    def passed_bytes(self) -> int:
        """The number of bytes from the first node that the second has received so far."""
        ...

    def open(self) -> None:
        """Repair the link: bytes flow without delay, and those that a stall held back arrive now."""

    def cut(self) -> None:
        """Reset all connections that the first node opens to the second, existing and new ones."""

    def stall(self) -> None:
        """Hold back all bytes from the first node to the second, whichever opened the connection, without an error."""

    def delay(self, delay_s: float, jitter_s: float, seed: str) -> None:
        """Delay the bytes from the first node to the second, and keep their order."""

    def drop_connections(self) -> int:
        """Reset the open connections from the first node to the second. Returns how many there were."""


class Cluster(Protocol):
    """One cluster for one run."""

    @property
    def nodes(self) -> tuple[str, ...]: ...

    @property
    def archive(self) -> "ArchiveBehind | None":
        """The archive behind the cluster, if there is one that the harness can break and inspect."""
        ...

    async def start(self, existing: "Sequence[Existing]" = ()) -> None:
        """Start all nodes, and wait until they are ready. `existing` are in the archive before."""

    async def stop(self) -> list[str]:
        """Stop everything, gracefully if possible. Returns one line for each node that did not end well."""

    def connection(self, node: str) -> Connection: ...

    async def start_node(self, node: str) -> None:
        """Start a node that is not running, and wait until it is ready."""

    async def kill(self, node: str) -> int:
        """Kill a node (SIGKILL). Returns its exit code."""

    async def lose_disk(self, node: str) -> int:
        """Replace the disks of a stopped node by empty ones. Returns the number of files lost."""
        ...

    async def copy_disk(self, node: str) -> None:
        """Take a snapshot of a node's disks at one instant. The node may be running."""
        ...

    async def restore_disk(self, node: str) -> int:
        """Restore the disks of a stopped node from the last copy. Returns how many files differed."""
        ...

    async def corrupt_table_rows(self, node: str, seed: str, table: str) -> int:
        """Flip a bit in some rows of this table, in a stopped node's databases. Returns the number of bits."""
        ...

    async def terminate(self, node: str) -> int:
        """Ask a node to drain and stop (SIGTERM), and wait. Returns its exit code."""

    def pause(self, node: str) -> None: ...

    def resume(self, node: str) -> None: ...

    def state(self, node: str) -> NodeState:
        """The current state, as the operating system or the engine reports it."""
        ...

    def wire(self, source: str, target: str) -> Wire: ...

    async def try_link(self, source: str, target: str, timeout_s: float) -> Crossing: ...

    async def is_link_reset(self, source: str, target: str, timeout_s: float) -> bool:
        """Open a connection as the first node would, send nothing, and return whether it is reset within this time."""
        ...

    def unexpected_deaths(self) -> list[str]:
        """One line for each node that ended without being asked to, with its last log lines."""
        ...

    def versions(self) -> dict[str, str]: ...
