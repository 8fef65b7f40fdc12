"""A fault as a scenario specifies it, and the interface of the nemesis that injects it. `tracegen.faults` has them."""

import asyncio
import enum
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any, ClassVar, Final, Generic, NamedTuple, TypeVar

from tracegen.core.cluster import Cluster, Link, PluginCluster, all_started

DAY_MS: Final = 24 * 3600 * 1000.0
POLL_S: Final = 0.02
PROBE_TIMEOUT_S: Final = 0.3
"""How long a probe waits on a stalled link."""
ANY_EVENT: Final = "any_event"
MOMENTS: Final = ("at_once", "mid_write", "mid_step", ANY_EVENT)
"""The values of `FaultSpec.when` besides the names of trace events."""
SYMBOLIC_TARGETS: Final = ("random", "next", "minority", "coordinator", "all")
NODES_FOR: Final = {"split": 1, "bridge": 3, "ring": 4}
"""The shapes of a partition, with the minimum number of nodes that each needs."""
GLOB_REMEDY: Final = 'use a glob pattern within the data directory, such as "wal/*.log" or "**/*.db"'

C = TypeVar("C", bound=Cluster)


def _between(low: float, high: float, *, default: float) -> Any:
    return field(default=default, metadata={"range": (low, high)})


def _one_of(default: str, *others: str) -> str:
    return field(default=default, metadata={"choices": (default, *others)})


@dataclass(frozen=True)
class FaultSpec:
    """An entry of `[[faults]]`: `times` injections, `every_s` apart, each shifted by up to `jitter_s` either way.

    The fields after `every_s` are parameters. Each nemesis declares which of them it takes.
    """

    nemesis: str
    at_s: float
    for_s: float
    jitter_s: float = 0.0
    target: str = "random"
    """A node, several ("n1+n2"), random, next (the nodes in rotation), minority, all, or `System.coordinator`."""
    times: int = 1
    every_s: float = 0.0

    how: str = _one_of("reset", "stall")
    """Whether connections are broken, or bytes are held back without notice."""
    direction: str = _one_of("out", "in")
    shape: str = _one_of(*NODES_FOR)
    """`split` separates the targets from the others. With `bridge`, the targets reach both halves of the others, which
    do not reach each other. In a `ring` of all nodes, each reaches only its two neighbours."""
    delay_ms: float = _between(1.0, 10_000.0, default=100.0)
    delay_jitter_ms: float = _between(0.0, 10_000.0, default=20.0)
    period_s: float = _between(0.05, 60.0, default=0.4)
    when: str = _one_of(*MOMENTS)
    """`mid_write` waits until a client's write to the target is in progress. `mid_step` waits up to a second for a
    randomly chosen place in the server's code. The name of a trace event, such as `Ship`, waits until a target logs it,
    and `any_event` draws the event. Only the first two values work outside the simulator."""
    free_bytes: int = _between(0, 2**40, default=20_000)
    """The space left on a full disk, or the memory left."""
    skew_ms: float = _between(-DAY_MS, DAY_MS, default=60_000.0)
    drop_share: float = _between(0.0, 1.0, default=0.05)
    """This and the next three are shares of the frames, or packets, on a link."""
    double_share: float = _between(0.0, 1.0, default=0.1)
    overtake_share: float = _between(0.0, 1.0, default=0.1)
    alter_share: float = _between(0.0, 1.0, default=0.0)
    share: float = _between(0.01, 1.0, default=0.5)
    """The share of requests to the origin that are hit, or of keys that it refuses."""
    late_s: float = _between(0.05, 60.0, default=2.0)
    """How long after it was sent a late request to the origin may arrive."""
    slows: str = _one_of("all", "syncs")
    """The operations that take longer on a slow disk."""
    table: str = _one_of("registers", "registers_root", "events", "log")
    """Where bits flip: in rows, their root page, events not yet in the trace, or (only simulated) SQLite's log."""
    files: str = field(default="", metadata={"is_glob": True})
    """The files of which one is damaged: a glob pattern in the data directory. By default, `System.data_files`."""

    @property
    def event(self) -> str:
        """The kind of trace event that `when` names, or ""."""
        return "" if self.when in MOMENTS else self.when

    @property
    def is_at_event(self) -> bool:
        """Whether the fault waits for a trace event, named or drawn."""
        return bool(self.event) or self.when == ANY_EVENT

    @property
    def ends_s(self) -> float:
        """The latest time at which the last injection can end, in seconds."""
        return self.at_s + (self.times - 1) * self.every_s + self.jitter_s + self.for_s


class Capability(enum.Enum):
    """What a nemesis needs of a backend. A cluster is equipped only for the faults of its run."""

    BASIC = "signals, data directories, and links that can be cut"
    PROXIES = "proxies between the nodes"
    PACKET_FILTER = "packet filters between the nodes"
    VOLATILE_DISK = "disks that lose unsynced data, and may have bad sectors"
    FILLABLE_DISK = "disks of limited size"
    SLOW_DISK = "disks that can be slowed down"
    FILES = "data directories with real files"
    MEMBERSHIP = "a plug-in that removes and adds nodes"
    RELEASES = "nodes that can run the previous release"
    VERSIONS = "a cluster whose upgrade can be finalized"
    CLOCK = "wall clocks that can be set"
    MEMORY = "memory limits"
    ORIGIN = "proxies in front of an S3 origin"
    SIMULATION = "control of single calls and frames"


class Effect(NamedTuple):
    """What a probe saw while the fault lasted."""

    took_effect: bool
    detail: str


@dataclass(kw_only=True)
class Nemesis(Generic[C]):
    """A subclass declares and implements one kind of fault; an instance is one injection of it.

    `C` has the methods that a cluster with the capability `needs` offers. The fault lasts until `end_s` on the event
    loop's clock, and then for as long as `is_extended` returns true.
    """

    name: ClassVar[str]
    predicate: ClassVar[str]
    """Completes a sentence about its targets, such as "n1 is killed"."""
    needs: ClassVar[Capability] = Capability.BASIC
    parameters: ClassVar[tuple[str, ...]] = ()
    """The fields of `FaultSpec` that it reads."""
    defaults: ClassVar[Mapping[str, str]] = {}
    """Where its defaults in a scenario file differ from those of `FaultSpec`."""
    breaks_links: ClassVar[bool] = False
    """Whether it hits the links between its targets and the other nodes, rather than the targets themselves."""
    may_hit_all: ClassVar[bool] = False
    is_one_shot: ClassVar[bool] = False
    """It acts once, so if that had no effect, holding it for longer does not help."""
    needs_data: ClassVar[bool] = False
    """It has no effect until clients have written enough."""
    needs_layout: ClassVar[bool] = False
    """It looks for certain files in the data directory, so it has no effect on most systems."""
    loses_copies: ClassVar[bool] = False
    """It destroys a node's copies: if two such faults hit different nodes, there may be no other copy."""
    stops_nodes: ClassVar[bool] = False
    """Its targets do not run for a while."""
    needs_peers: ClassVar[bool] = True
    """If it breaks links, its evidence needs every node on them to run."""
    needs_writes: ClassVar[bool] = False
    """Its evidence needs its targets to write while it lasts."""
    is_exclusive: ClassVar[bool] = False
    """A rotation combines it with no other fault."""

    cluster: C
    spec: FaultSpec
    nodes: tuple[str, ...]
    links: tuple[Link, ...]
    end_s: float
    seed: str
    is_extended: Callable[[], bool] = lambda: False

    async def inject(self) -> None:
        """Begin the fault."""

    async def hold(self) -> Effect:
        """Probe that the fault takes effect, and let it last. Unless `is_one_shot`, it may be called again."""
        raise NotImplementedError

    async def heal(self) -> None:
        """End the fault. It is called even if `inject` or `hold` has failed half-way."""

    @property
    def now_s(self) -> float:
        return asyncio.get_running_loop().time()

    async def wait_out(self) -> None:
        """Sleep until the fault's end."""
        await asyncio.sleep(max(0.0, self.end_s - self.now_s))
        while self.is_extended():  # noqa: ASYNC110 # it depends on the clock, too
            await asyncio.sleep(POLL_S)

    async def count_until_end(self, counter: Callable[[str], int]) -> dict[str, int]:
        """Sleep until the fault's end. Returns by how much the counter of each target has grown."""
        before = {node: counter(node) for node in self.nodes}
        await self.wait_out()
        return {node: counter(node) - before[node] for node in self.nodes}

    async def start_stopped(self) -> None:
        """Start the stopped targets concurrently, as one may need another to become ready. Raises HarnessError."""
        stopped = [node for node in self.nodes if self.cluster.state(node) == "gone"]
        if isinstance(self.cluster, PluginCluster):  # not those that are out of service
            stopped = [node for node in stopped if node in self.cluster.members]
        await all_started(map(self.cluster.start_node, stopped))


def is_data_glob(pattern: str) -> bool:
    """Is this a valid glob pattern that names nothing outside the directory in which it is applied?"""
    path = PurePosixPath(pattern)
    is_valid = bool(path.parts) and "\0" not in pattern and all(part == "**" or "**" not in part for part in path.parts)
    return is_valid and not path.is_absolute() and ".." not in path.parts


def per_node(template: str, values: Mapping[str, object]) -> str:
    """The detail of an effect: each node's name, followed by the template with its value."""
    return ", ".join(f"{node} {template.format(value)}" for node, value in values.items())
