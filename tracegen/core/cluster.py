"""The interface between a run and its cluster, which every backend implements, and the S3 origin behind it.

Nodes are named by id. Methods that wait take no time-out: each backend bounds its own waits and raises HarnessError,
with the node's last log lines if there are any.
"""

import asyncio
import itertools
import zlib
from abc import abstractmethod
from collections import Counter
from collections.abc import Awaitable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Literal, Protocol, runtime_checkable

import msgspec

from tracegen.core.errors import HitByAnotherFault

Link = tuple[str, str]
"""An ordered pair of nodes, for the bytes that the first sends to the second."""
NodeState = Literal["running", "paused", "gone"]


@dataclass(frozen=True)
class Response:
    """An HTTP response. Header names are lower-case."""

    status: int
    headers: dict[bytes, bytes]
    body: bytes


@dataclass(frozen=True)
class ProbeResult:
    """The result of a request sent over a link as a node would send it, and the time it took in milliseconds."""

    result: Literal["answered", "broken", "stalled"]
    took_ms: float

    def __str__(self) -> str:
        return f"{self.result} {self.took_ms:.0f} ms"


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


Outage = Literal["refuses", "silent"]
"""What a request gets during an outage: a reset connection, or no response at all."""


@dataclass
class RouteFaults:
    """The current faults on one node's route to the origin. Shares are probabilities, drawn for each request.

    - `outage`: no request arrives, and responses to earlier requests are lost.
    - `slow_s`, `slow_jitter_s`: each request is delayed by `slow_s`, plus up to `slow_jitter_s`. With
      `slows_responses`, its response is delayed instead.
    - `throttle`: the request is refused with 503 SlowDown, and has no effect.
    - `lose`: the request is executed, but its response is lost. Half of these connections break, the others stay
      silent.
    - `cut`: the connection breaks in the middle of a body: half the time the request's, which is then not executed,
      and half the time the response's.
    - `late`: a write arrives up to `late_s` after it was sent, and others overtake it. Until then its sender gets no
      response, or, half the time, a broken connection.
    - `refuse`: 403 AccessDenied for this share of all keys, always the same ones.
    - `gateway`: a gateway responds with a page of its own, such as a 404 that is no error of S3.
    - `deny`: the origin responds that the access key is revoked or has expired, or that the bucket is missing.
    - `malform`: the response to a read lacks fields, has impossible sizes, or never ends.
    - `alter`: a PutObject is confirmed with the ETag of other bytes, and its own bytes are not stored.
    """

    outage: Outage | None = None
    slow_s: float = 0.0
    slow_jitter_s: float = 0.0
    slows_responses: bool = False
    throttle: float = 0.0
    lose: float = 0.0
    cut: float = 0.0
    late: float = 0.0
    late_s: float = 0.0
    refuse: float = 0.0
    gateway: float = 0.0
    deny: float = 0.0
    malform: float = 0.0
    alter: float = 0.0

    def refuses(self, key: str) -> bool:
        """Is access to this key denied? The same for every node and at any time; never for the cluster's state."""
        return bool(key) and ".amberio/site/" not in key and zlib.crc32(key.encode()) < self.refuse * 2**32


@dataclass
class OriginRoute:
    """One node's route to the origin, which the harness controls. `done` counts the effects of faults, by name."""

    faults: RouteFaults = field(default_factory=RouteFaults)
    done: Counter[str] = field(default_factory=Counter)
    flaw: str = "none"
    """How the store deviates from S3 throughout the run; a name from `tracegen.backends.origin_flaws`."""


class OriginEntry(msgspec.Struct, frozen=True):
    """An object in the origin. `generation` comes from its metadata; None if there is no number."""

    size_bytes: int
    sha256: str
    generation: int | None
    metadata: dict[str, str] = {}


class ExistingObject(msgspec.Struct, frozen=True):
    """An object that somebody else wrote into the origin before the cluster used it."""

    key: str
    body: bytes
    content_type: str
    headers: dict[str, str] = {}
    """Further headers of its PUT, with names in lower case. An origin in a directory does not keep them."""


class OriginChange(msgspec.Struct, frozen=True):
    """A line of origin.ndjson, in order of arrival: a write that created, replaced or deleted an object, or failed to.

    Objects from before the cluster have no line.

    `at_s` is the time of arrival on the clock of the run's event loop. `sent_at_s` is when it was sent, on the same
    clock; 0 if unknown. `etag` depends only on the bytes; None means that the object is gone. `condition` is the
    precondition of the request: none, absent, or etag_is with `condition_etag`. If it did not hold, `is_refused` is
    set, and nothing changed. `ship` names the event that sent the write; deletions do not carry it.
    `is_foreign`: the harness has written it, as another writer; with a generation, it has put back what was there.
    """

    at_s: float
    key: str
    generation: int | None
    etag: str | None
    condition: str = "none"
    condition_etag: str | None = None
    ship: str = ""
    is_delete: bool = False
    is_refused: bool = False
    sent_at_s: float = 0.0
    is_foreign: bool = False

    @property
    def is_there(self) -> bool:
        return self.etag is not None


class ControlledOrigin(Protocol):
    """The origin of one run."""

    @property
    def late(self) -> int:
        """The number of requests that are held back and will still arrive."""
        ...

    def route(self, node: str) -> OriginRoute: ...

    def end_hanging_requests(self, node: str) -> None:
        """A fault is over: break the connections on which the node waits for a response that will never come."""

    async def probe_route(self, node: str, timeout_s: float) -> ProbeResult:
        """Send a small list request, as the node would."""
        ...

    async def contents(self) -> dict[str, OriginEntry]:
        """All objects by key, as any S3 client can read them."""
        ...

    def changes(self) -> Sequence[OriginChange]:
        """All writes that have arrived so far, including refused ones."""
        ...


@runtime_checkable
class OriginWithOtherWriters(Protocol):
    """An origin in which the harness can write behind the nodes' backs."""

    def write_foreign(self, share: float) -> int:
        """Put another writer's object under this share of the keys that were ever written; returns how many."""
        ...

    def revert_foreign(self) -> None:
        """Put back what those objects have replaced."""


class Upgrades(Protocol):
    """The releases that a cluster's nodes run, and the version of the formats that they use."""

    def install(self, node: str, *, is_previous: bool) -> None:
        """From its next start on, the node runs the previous release, or the current one."""

    async def release(self, node: str) -> str:
        """What a node reports of its release, once it serves; it differs between the two. Raises HarnessError."""
        ...

    async def version(self, node: str) -> int:
        """The version of the formats that a running node uses. Raises HarnessError."""
        ...

    async def finalize(self, node: str) -> int:
        """Ask a node to raise that version; returns the new one. Raises HarnessError with the reason of a refusal."""
        ...

    def refuses_formats(self, output: str) -> bool:
        """Does this output of the previous release say that its data is too new?"""
        ...


class Cluster(Protocol):
    """One cluster for one run."""

    @property
    def nodes(self) -> tuple[str, ...]: ...

    @property
    def origin(self) -> ControlledOrigin | None:
        """The origin behind the cluster, if there is one that the harness can break and inspect."""
        ...

    async def start(self, existing: Sequence[ExistingObject] = ()) -> None:
        """Start all nodes, and wait until they are ready. `existing` are in the origin before."""

    async def stop(self) -> list[str]:
        """Stop everything, gracefully if possible. Returns one line for each node that did not exit cleanly."""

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

    async def probe_link(self, source: str, target: str, timeout_s: float) -> ProbeResult: ...

    async def is_link_reset(self, source: str, target: str, timeout_s: float) -> bool:
        """Open a connection as the first node would, send nothing, and return whether it is reset within this time."""
        ...

    def unexpected_deaths(self) -> list[str]:
        """One line for each node that ended without being asked to, with its last log lines."""
        ...

    def versions(self) -> dict[str, str]: ...


class PluginCluster(Cluster):
    """A plug-in's real nodes, in real time. Besides the `nodes` in service, its `members` include helpers."""

    def __init__(self, nodes: Sequence[str], helpers: Sequence[str]) -> None:
        self._nodes = tuple(nodes)
        self._helpers = tuple(helpers)
        self.damaged: set[str] = set()
        """The nodes in whose files a fault has left corruption. They may refuse to run, or to answer."""
        self.notes: dict[str, None] = {}
        """The lines, in order, on damaged nodes that did so."""

    @property
    def nodes(self) -> tuple[str, ...]:
        return self._nodes

    @property
    def members(self) -> tuple[str, ...]:
        return self._nodes + self._helpers

    def retire(self, node: str) -> None:
        """Take a node out of service: clients, faults and repairs no longer use it."""
        self._nodes = tuple(other for other in self._nodes if other != node)

    @abstractmethod
    def is_bypassed(self, links: Collection[Link]) -> bool:
        """Has no node ever used these links, so that breaking them shows nothing?"""

    def lost_packets(self, links: Collection[Link]) -> int | None:
        """How many packets the current filter rules of these links have stopped; None if links have no filters."""
        return None

    def open_links(self, nodes: Collection[str]) -> None:
        """Open all links from and to these nodes."""
        for source, target in itertools.permutations(self.members, 2):
            if source in nodes or target in nodes:
                self.wire(source, target).open()

    async def repair(self, nodes: Collection[str] | None = None) -> None:
        """Resume or start these members, by default all. Raises HarnessError."""
        states = {node: self.state(node) for node in self.members if nodes is None or node in nodes}
        for node, state in states.items():
            if state == "paused":
                self.resume(node)
        await all_started(self.start_node(node) for node, state in states.items() if state == "gone")


async def all_started(starts: Iterable[Awaitable[None]]) -> None:
    """Wait for all starts, even if some fail. A node that another fault has hit meanwhile is left to that fault.

    Raises HarnessError if a node does not start.
    """
    for end in await asyncio.gather(*starts, return_exceptions=True):
        if isinstance(end, BaseException) and not isinstance(end, HitByAnotherFault):
            raise end
