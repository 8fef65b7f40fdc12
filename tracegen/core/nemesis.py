"""A fault as a scenario specifies it, and the base class of the nemeses in `tracegen.faults` that inject faults."""

import asyncio
import enum
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any, ClassVar, Final, Generic, NamedTuple, TypeVar

from tracegen.core.cluster import Cluster, Link, PluginCluster, all_started

DAY_MS: Final = 24 * 3600 * 1000.0
POLL_S: Final = 0.02
PROBE_TIMEOUT_S: Final = 0.3
"""The time after which a probe without a response reports its link as stalled."""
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
    """A fault as an entry of a scenario's `[[faults]]` describes it: its kind, targets, times and parameters.

    `nemesis` names the kind. The fault begins `at_s` seconds into the load, and lasts for `for_s`. It is injected
    `times` times, `every_s` apart, and each start is shifted by up to `jitter_s` either way.

    The fields from `how` to `files` are parameters. Each nemesis declares which of them it takes.
    """

    nemesis: str
    at_s: float
    for_s: float
    jitter_s: float = 0.0
    target: str = "random"
    """The nodes to hit: a name, several names ("n1+n2"), "random", "next", "minority", "all" or "coordinator".

    "next" takes the nodes in turn, and "coordinator" is `System.leader`, unless an `Extension` names a node.
    """
    times: int = 1
    every_s: float = 0.0

    how: str = _one_of("reset", "stall")
    """The way in which a link fails: "reset" breaks connections, and "stall" silently holds bytes back."""
    direction: str = _one_of("out", "in")
    """The traffic that a one-way fault hits: "out" is what the targets send, and "in" what they receive."""
    shape: str = _one_of(*NODES_FOR)
    """The shape of a partition: "split", "bridge" or "ring".

    A split separates the targets from the other nodes. In a bridge, the targets reach both halves of the others, which
    do not reach each other. In a ring of all nodes, each reaches only its two neighbours.
    """
    delay_ms: float = _between(1.0, 10_000.0, default=100.0)
    delay_jitter_ms: float = _between(0.0, 10_000.0, default=20.0)
    period_s: float = _between(0.05, 60.0, default=0.4)
    when: str = _one_of(*MOMENTS)
    """The trigger that the fault waits for once its time has come. "at_once" waits for nothing.

    "mid_write" waits until a client's write to the target is in progress. "mid_step" waits up to a second for a
    randomly chosen place in the server's code. The name of a trace event, such as "Ship", waits until a target logs it,
    and "any_event" draws the event. "mid_step" works only in the simulator.
    """
    free_bytes: int = _between(0, 2**40, default=20_000)
    """The space left on a full disk, or the memory left."""
    skew_ms: float = _between(-DAY_MS, DAY_MS, default=60_000.0)
    drop_share: float = _between(0.0, 1.0, default=0.05)
    """The share of a link's frames or packets that are dropped, from 0 to 1.

    The next three fields are the shares of frames that are duplicated, reordered and altered.
    """
    double_share: float = _between(0.0, 1.0, default=0.1)
    overtake_share: float = _between(0.0, 1.0, default=0.1)
    alter_share: float = _between(0.0, 1.0, default=0.0)
    share: float = _between(0.01, 1.0, default=0.5)
    """The share of requests to the origin that are hit, or of keys that it refuses."""
    late_s: float = _between(0.05, 60.0, default=2.0)
    """The maximum time between the sending of a late request and its arrival at the origin."""
    up_mbit_per_s: float = _between(0.01, 100_000.0, default=2.0)
    """The rate at which the targets together can send over a limited link. The next field is that of receiving."""
    down_mbit_per_s: float = _between(0.01, 100_000.0, default=2.0)
    round_trip_ms: float = _between(0.0, 10_000.0, default=50.0)
    until: str = _one_of("end", "recovered")
    """The end of a limit on the link to the origin: the fault's own, or when the backlog is shipped after the load."""
    slows: str = _one_of("all", "syncs")
    """The operations that take longer on a slow disk."""
    table: str = _one_of("registers", "registers_root", "events", "log")
    """The part of a node's database in which `corrupt_rows` flips bits.

    "registers" means the rows, "registers_root" their root page, "events" the events that are not yet in the trace, and
    "log" SQLite's log, which works only in the simulator.
    """
    files: str = field(default="", metadata={"is_glob": True})
    """The files of which one is damaged: a glob pattern in the data directory. By default, `System.data_files`."""

    follows_up: bool = False
    """Whether a fault that waits for an event of real nodes behaves like a follow-up in a rotation.

    A follow-up does not wait for the system to recover, and does not prolong other faults while it waits. When its
    event comes, it ends the faults that it may not overlap with. If the event does not come, it is left out.
    """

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
    """A feature that a backend must provide for some fault. A cluster gets only those that its run needs."""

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
    """The result of probing a fault: whether it took effect, and the evidence in words, for the report."""

    took_effect: bool
    detail: str


@dataclass(kw_only=True)
class Nemesis(Generic[C]):
    """The base class of fault injectors. A subclass is one kind of fault, and an instance is one injection.

    A subclass sets `name`, `predicate` and any other class attributes that apply, and implements `hold`. The runner
    calls `inject`, then `hold` at least once, and finally `heal`. A `HarnessError` from `inject` or `hold` is recorded
    as a fault without effect. The type `C` is a cluster with the methods of the capability in `needs`.

    Attributes:
        nodes: The targets.
        links: The directed links to break, if `breaks_links` is true.
        end_s: The fault's planned end, on the event loop's clock.
        seed: The seed for the injection's random choices.
        is_extended: A function that returns true for as long as the fault must continue beyond `end_s`.
        cut_short: An event that is set if the fault must end at once, or None if that cannot happen in this run.
    """

    name: ClassVar[str]
    predicate: ClassVar[str]
    """The words that follow a target's name in reports, such as "is killed" in "n1 is killed"."""
    needs: ClassVar[Capability] = Capability.BASIC
    parameters: ClassVar[tuple[str, ...]] = ()
    """The names of the parameters in `FaultSpec` that this fault reads. A scenario may set no others for it."""
    defaults: ClassVar[Mapping[str, str]] = {}
    """The default values of this fault's parameters in a scenario file, where they differ from `FaultSpec`'s."""
    breaks_links: ClassVar[bool] = False
    """Whether the fault hits the links between its targets and other nodes, and not the targets themselves."""
    may_hit_all: ClassVar[bool] = False
    is_one_shot: ClassVar[bool] = False
    """Whether the fault acts only once, so that `hold` is not repeated if it had no effect."""
    needs_data: ClassVar[bool] = False
    """Whether the fault can take effect only after clients have written enough data."""
    needs_layout: ClassVar[bool] = False
    """Whether the fault looks for particular files in the data directory, and so has no effect on most systems."""
    loses_copies: ClassVar[bool] = False
    """Whether the fault destroys a node's data, so that two such faults on different nodes may leave no copy."""
    stops_nodes: ClassVar[bool] = False
    """Whether the fault stops or pauses its targets for a while."""
    may_end_nodes: ClassVar[bool] = False
    """Whether a correct node may react to the fault by exiting."""
    needs_peers: ClassVar[bool] = True
    """Whether a fault that breaks links can prove its effect only while all nodes on those links are running."""
    needs_writes: ClassVar[bool] = False
    """Whether the fault can prove its effect only if its targets write while it lasts."""
    is_exclusive: ClassVar[bool] = False
    """Whether a rotation must run this fault alone, without overlapping faults."""

    cluster: C
    spec: FaultSpec
    nodes: tuple[str, ...]
    links: tuple[Link, ...]
    end_s: float
    seed: str
    is_extended: Callable[[], bool] = lambda: False
    cut_short: asyncio.Event | None = None

    async def inject(self) -> None:
        """Begin the fault."""

    async def hold(self) -> Effect:
        """Keep the fault active until its end, and return the evidence of whether it took effect.

        An implementation probes the cluster, and usually calls `wait_out`. Unless `is_one_shot` is true, the runner may
        call this again with a later `end_s`.
        """
        raise NotImplementedError

    async def heal(self) -> None:
        """Undo the fault. The runner calls this even if `inject` or `hold` has failed half-way.

        Raises:
            HarnessError: The repair failed, for example because a node does not start.
        """

    @property
    def now_s(self) -> float:
        return asyncio.get_running_loop().time()

    @property
    def is_cut_short(self) -> bool:
        return self.cut_short is not None and self.cut_short.is_set()

    async def sleep(self, duration_s: float) -> None:
        """Sleep for this long. If the fault is cut short, return at once and move `end_s` to the present."""
        if self.cut_short is None:
            await asyncio.sleep(duration_s)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(duration_s):
                await self.cut_short.wait()
            self.end_s = self.now_s

    async def wait_out(self) -> None:
        """Sleep until the fault's end."""
        await self.sleep(max(0.0, self.end_s - self.now_s))
        while self.is_extended() and not self.is_cut_short:
            await self.sleep(POLL_S)

    async def count_until_end(self, counter: Callable[[str], int]) -> dict[str, int]:
        """Sleep until the fault's end, and return by how much `counter(node)` has grown for each target."""
        before = {node: counter(node) for node in self.nodes}
        await self.wait_out()
        return {node: counter(node) - before[node] for node in self.nodes}

    async def start_stopped(self) -> None:
        """Start the stopped targets concurrently, because one may need another to become ready.

        Raises:
            HarnessError: A node does not start.
        """
        stopped = [node for node in self.nodes if self.cluster.state(node) == "gone"]
        if isinstance(self.cluster, PluginCluster):  # not those that are out of service
            stopped = [node for node in stopped if node in self.cluster.members]
        await all_started(map(self.cluster.start_node, stopped))


def is_data_glob(pattern: str) -> bool:
    """Return whether this is a valid glob pattern that stays within the directory in which it is applied."""
    path = PurePosixPath(pattern)
    is_valid = bool(path.parts) and "\0" not in pattern and all(part == "**" or "**" not in part for part in path.parts)
    return is_valid and not path.is_absolute() and ".." not in path.parts


def per_node(template: str, values: Mapping[str, object]) -> str:
    """Format a value for each node, and join the results for the detail of an `Effect`.

    For example, `per_node("lost {}", {"n1": 2, "n2": 0})` returns "n1 lost 2, n2 lost 0".
    """
    return ", ".join(f"{node} {template.format(value)}" for node, value in values.items())
