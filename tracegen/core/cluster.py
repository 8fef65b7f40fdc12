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
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Literal, Protocol, runtime_checkable

import msgspec

from tracegen.core.bandwidth import Channel, SharedLink
from tracegen.core.errors import HitByAnotherFault

Link = tuple[str, str]
"""A directed link between two nodes, as (sender's name, receiver's name)."""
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
    """A client's persistent HTTP connection to one node. It carries one request at a time."""

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        """Send one HTTP request, without retries, and return the response, whatever its status.

        Args:
            target: The path and the query, already URL-encoded.
            headers: The headers, as (name, value) pairs.
            body: The body, or None for a request without one.
            deadline_s: The number of seconds that the whole request may take.

        Raises:
            NotSent: The request certainly never reached the node.
            Lost: No complete response came. The node may have executed the request, or may do so later.
        """
        ...

    def close(self) -> None: ...


class Wire(Protocol):
    """The controls with which faults break and repair the directed link from a source node to a target node."""

    @property
    def passed_bytes(self) -> int:
        """The number of bytes that have passed from the source node to the target node so far."""
        ...

    def open(self) -> None:
        """Repair the link: bytes flow without delay, and those that a stall held back arrive now."""

    def cut(self) -> None:
        """Reset all existing and new connections from the source node to the target, until `open` is called."""

    def stall(self) -> None:
        """Silently hold back all bytes from the source node to the target, until `open` is called.

        This applies whichever node opened the connection.
        """

    def delay(self, delay_s: float, jitter_s: float, seed: str) -> None:
        """Delay the link's bytes by `delay_s`, with random jitter drawn from `seed`, and keep their order."""

    def limit(self, channel: Channel | None) -> None:
        """Send the link's bytes through a channel, whose rate all its users share, or through none.

        This ends the limit of the link's previous channel. `open` leaves the channel in place.
        """

    def drop_connections(self) -> int:
        """Reset the currently open connections from the source node to the target, and return their number."""


Outage = Literal["refuses", "silent"]
"""The kind of an origin's outage: "refuses" resets connections, and "silent" never responds."""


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
    - `error`, `conflict`, `error_in_200`, `abort`, `short_page`, `partial_delete`: see `tracegen.faults.s3.ON_ROUTES`.
    - `link`: requests and responses cross this link. Routes that have the same link share its bandwidth.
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
    error: float = 0.0
    conflict: float = 0.0
    error_in_200: float = 0.0
    abort: float = 0.0
    short_page: float = 0.0
    partial_delete: float = 0.0
    link: SharedLink | None = None

    def lift_link(self) -> None:
        """End the limit of the route's link, if it has one, also for the transfers that are under way."""
        if self.link:
            self.link.lift()
        self.link = None

    def refuses(self, key: str) -> bool:
        """Return whether this key is among the share of keys (`refuse`) to which the origin denies access.

        A hash of the key decides, so a given share selects the same keys for every node and at any time. The keys of
        the cluster's own state are never denied.
        """
        return bool(key) and ".amberio/site/" not in key and zlib.crc32(key.encode()) < self.refuse * 2**32


@dataclass
class OriginRoute:
    """The connection from one node to the origin, on which the harness injects faults.

    Change `faults` to inject or heal them. `done` counts the requests that each fault has hit, by the fault's name.
    """

    faults: RouteFaults = field(default_factory=RouteFaults)
    done: Counter[str] = field(default_factory=Counter)
    flaw: str = "none"
    """The store's deviation from S3 throughout the run, as a name from `tracegen.backends.origin_flaws`."""
    lasting: dict[tuple[str, str], list[str]] = field(default_factory=dict)
    """The faults that await the retries of a request, by its operation and key."""
    conflicted_uploads: set[str] = field(default_factory=set)
    """The uploads whose completion has got a 409. It always will, because S3 requires a new upload after that."""


class OriginEntry(msgspec.Struct, frozen=True):
    """A summary of an object at the origin. `generation` is read from its metadata, or None if that has none."""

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
    """Additional headers of the object's PUT, with lower-case names. An origin in a directory drops them."""


class OriginChange(msgspec.Struct, frozen=True):
    """A write or delete that reached the origin, successful or not. origin.ndjson has these in order of arrival.

    Objects that existed before the cluster have no such record.

    Attributes:
        at_s: The time of arrival, on the clock of the run's event loop.
        etag: The object's ETag, which depends only on its bytes, or None if the object is gone.
        condition: The request's precondition: "none", "absent", or "etag_is" with `condition_etag`.
        ship: The id of the trace event that sent the write. Deletions do not carry one.
        is_refused: Whether the precondition failed, so that nothing changed.
        sent_at_s: The time of sending, on the same clock, or 0 if it is unknown.
        is_foreign: Whether the harness made the write, acting as another writer. If such a write has a generation, it
            restored the cluster's object.
        modified_s: The stored object's Last-Modified in seconds since 1970, or 0 if it is gone or was not logged.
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
    modified_s: int = 0

    @property
    def is_there(self) -> bool:
        return self.etag is not None


class ControlledOrigin(Protocol):
    """The S3 store behind a cluster, which the harness can inspect, and break for each node separately."""

    @property
    def late(self) -> int:
        """The number of requests that are held back and will still arrive."""
        ...

    def route(self, node: str) -> OriginRoute:
        """Return this node's route to the origin. Changing the route's `faults` injects or heals them."""

    def end_hanging_requests(self, node: str) -> None:
        """Break the connections on which the node awaits a response that will never come. Call it as a fault ends."""

    async def probe_route(self, node: str, timeout_s: float) -> ProbeResult:
        """Send a small list request over the node's route, and report whether it was answered, broken or stalled."""
        ...

    async def contents(self) -> dict[str, OriginEntry]:
        """Return a summary of every object at the origin, by key, as any S3 client would see it."""
        ...

    def changes(self) -> Sequence[OriginChange]:
        """Return all writes that have reached the origin so far, including refused ones, in order of arrival."""
        ...


@runtime_checkable
class OriginWithOtherWriters(Protocol):
    """An origin in which the harness can write behind the nodes' backs."""

    def write_foreign(self, share: float) -> int:
        """Put another writer's object at a share (0 to 1) of all keys ever written, and return the number of keys."""
        ...

    def revert_foreign(self) -> None:
        """Restore what `write_foreign` has replaced."""


class Upgrades(Protocol):
    """The interface through which faults switch nodes between two releases, and finalize an upgrade."""

    def install(self, node: str, *, is_previous: bool) -> None:
        """Make the node run the previous release, or else the current one, from its next start on."""

    async def release(self, node: str) -> str:
        """Wait until the node serves, and return the release that it reports. The two releases must differ in this.

        Raises:
            HarnessError: The node did not report its release.
        """
        ...

    async def version(self, node: str) -> int:
        """Return the version number of the formats that a running node uses (the cluster version).

        Raises:
            HarnessError: The node did not report its version.
        """
        ...

    async def finalize(self, node: str) -> int:
        """Ask a node to finalize the upgrade, and return the new version number of the cluster's formats.

        Raises:
            HarnessError: The node refused. The message gives its reason.
        """
        ...

    def refuses_formats(self, output: str) -> bool:
        """Return whether the output of a failed start shows that the previous release found its data too new."""
        ...


class Cluster(Protocol):
    """The nodes of one run, with the operations that start, stop and break them. Each backend implements this.

    Nodes are identified by name. An implementation must bound each of its waits, and raise `HarnessError` if an
    operation fails, with the node's last log lines if there are any.
    """

    @property
    def nodes(self) -> tuple[str, ...]: ...

    @property
    def origin(self) -> ControlledOrigin | None:
        """The S3 store behind the cluster, or None if there is none that the harness can break and inspect."""
        ...

    async def start(self, existing: Sequence[ExistingObject] = ()) -> None:
        """Put the `existing` objects into the origin, start all nodes, and wait until they are ready."""

    async def stop(self) -> list[str]:
        """Stop everything, gracefully if possible, and return a message for each node that did not exit cleanly."""

    def connection(self, node: str) -> Connection:
        """Return a new client connection to this node. The caller must close it."""

    async def start_node(self, node: str) -> None:
        """Start a node that is not running, and wait until it is ready."""

    async def kill(self, node: str) -> int:
        """Kill a node with SIGKILL, and return its exit code, which is negative for a signal."""

    async def lose_disk(self, node: str) -> int:
        """Replace the disks of a stopped node by empty ones, and return the number of files lost."""
        ...

    async def copy_disk(self, node: str) -> None:
        """Take a snapshot of a node's disks at one instant. The node may be running."""
        ...

    async def restore_disk(self, node: str) -> int:
        """Restore a stopped node's disks from its last `copy_disk`, and return the number of files that differed."""
        ...

    async def corrupt_table_rows(self, node: str, seed: str, table: str) -> int:
        """Flip a bit in some rows of a table in a stopped node's databases, and return the number of bits flipped.

        `seed` determines the choice. `table` is a value of `FaultSpec.table`.
        """
        ...

    async def terminate(self, node: str) -> int:
        """Ask a node to drain and stop, normally with SIGTERM. Wait for its exit, and return its exit code."""

    def pause(self, node: str) -> None:
        """Freeze a node, as SIGSTOP does, until `resume` is called. Its connections stay open."""

    def resume(self, node: str) -> None: ...

    def state(self, node: str) -> NodeState:
        """Return whether the node is "running", "paused" or "gone", as the operating system or engine reports it."""
        ...

    def wire(self, source: str, target: str) -> Wire:
        """Return the controls of the directed link from `source` to `target`."""

    async def probe_link(self, source: str, target: str, timeout_s: float) -> ProbeResult:
        """Send a request to `target` as `source` would, and report whether it was answered, broken or stalled."""

    async def is_link_reset(self, source: str, target: str, timeout_s: float) -> bool:
        """Connect to `target` as `source` would, send nothing, and return whether a reset comes within the timeout."""
        ...

    def unexpected_deaths(self) -> list[str]:
        """Return a message, with the last log lines, for each time that a node ended and no fault explains it."""
        ...

    def versions(self) -> dict[str, str]:
        """Return descriptions of the run's software for reports, such as `{"python": "3.11.2"}`."""


class PluginCluster(Cluster):
    """The base class of clusters that run a plug-in's real nodes in real time, as opposed to a simulation.

    `nodes` are the nodes that currently serve clients. `members` are those and the plug-in's helpers, such as monitors.
    """

    def __init__(self, nodes: Sequence[str], helpers: Sequence[str]) -> None:
        self._nodes = tuple(nodes)
        self._helpers = tuple(helpers)
        self.damaged: set[str] = set()
        """The nodes in whose files a fault has left corruption. They may refuse to run, or to answer."""
        self.notes: dict[str, None] = {}
        """The verdict's notes about damaged nodes and late recoveries, as an ordered set."""
        self.unready: set[str] = set()
        """The nodes whose last start has failed, or has taken too long. `RunContext.repair` gives them more time."""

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
        """Return whether no node has ever used any of these links, so that breaking them tests nothing."""

    @abstractmethod
    def may_end(self, nodes: Collection[str], fault: str) -> AbstractContextManager[None]:
        """Return a context for a fault that may make its targets exit. Such an exit is a note instead of a crash.

        `nodes` may grow while the context lasts. A system that sets `exits_cleanly` has promised to survive the fault.
        """

    def lost_packets(self, links: Collection[Link]) -> int | None:
        """Return the number of packets that these links' current filter rules have stopped, or None without filters."""
        return None

    def open_links(self, nodes: Collection[str]) -> None:
        """Repair all links from and to these nodes."""
        for source, target in itertools.permutations(self.members, 2):
            if source in nodes or target in nodes:
                self.wire(source, target).open()

    async def until_ready(self, node: str) -> None:
        """Wait for up to `System.ready_s` until a running node is ready. Raises `NotReady` if it is not."""

    async def repair(self, nodes: Collection[str] | None = None) -> None:
        """Resume the paused and start the stopped members among `nodes`, or among all members if it is None.

        Raises:
            HarnessError: A node does not start.
        """
        states = {node: self.state(node) for node in self.members if nodes is None or node in nodes}
        for node, state in states.items():
            if state == "paused":
                self.resume(node)
        await all_started(self.start_node(node) for node, state in states.items() if state == "gone")


async def all_started(starts: Iterable[Awaitable[None]]) -> None:
    """Await the starts of several nodes concurrently, and raise the first failure only after all have ended.

    `HitByAnotherFault` is ignored, because that other fault will start the node.

    Raises:
        HarnessError: A node does not start.
    """
    for end in await asyncio.gather(*starts, return_exceptions=True):
        if isinstance(end, BaseException) and not isinstance(end, HitByAnotherFault):
            raise end
