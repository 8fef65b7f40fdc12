"""What nodes report of themselves, and the health of the cluster that follows from it. Pure."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal

import msgspec
from prometheus_client import Metric

from impl.base import metrics
from impl.base.model import DiskStatus, ReplicaSet
from impl.node.disks.rebalancer import Rebalancing
from impl.origin.interface import OriginTrouble
from impl.protocol.membership import MemberState

Health = Literal["healthy", "degraded", "unavailable"]
_OF_CLIENTS: Final = ("s3_", "grpc_", "iceberg_", "sharing_", "get", "head", "put", "delete", "list")


class DiskReport(msgspec.Struct, frozen=True):
    """A disk. The sizes are those of its file system, or 0 if that does not answer. `reason` says why it has failed.

    Release 0.1 reports neither `weight` nor `slots`.
    """

    disk: int
    path: str
    status: DiskStatus
    size_bytes: int
    free_bytes: int
    weight: float | None = None
    slots: int | None = None
    is_draining: bool = False
    reason: str = ""


class Traffic(msgspec.Struct):
    """Requests for buckets and objects since the node started, and their time. `errors` had a status of 5xx."""

    requests: int = 0
    errors: int = 0
    total_s: float = 0.0
    received_bytes: int = 0
    sent_bytes: int = 0


class ShippingLag(msgspec.Struct, frozen=True):
    """What waits for the origin, and for how long. The origin refuses `quarantined` objects."""

    pending: int
    pending_bytes: int
    oldest_s: float
    quarantined: int
    trouble: str | None


class Healing(msgspec.Struct):
    """The last pass of healing that an operator asked for. `failures` are about nodes that could not be compared."""

    is_running: bool = False
    behind: int = 0
    healed: int = 0
    errors: int = 0
    failures: list[str] = []


class Verified(msgspec.Struct, frozen=True):
    """How many events continuous verification has checked since its node started, and how long ago it last did."""

    events: int
    age_s: int


class NodeReport(msgspec.Struct, frozen=True, kw_only=True):
    """A node's report on itself. `requests` are those in progress, and `problems` is empty if all is well.

    `slots_out` are those that it does not serve, as their disk has failed, or they are among the `slots_behind`.


    The defaults describe release 0.1, which lacks these fields. `verification` is null unless this node is the one that
    verifies the cluster continuously.
    """

    incarnation: int
    uptime_s: float
    is_draining: bool
    is_tracing: bool
    requests: int
    memory_bytes: int
    disks: list[DiskReport]
    traffic: Traffic
    origin: ShippingLag | None = msgspec.field(name="archive")  # nodes of the previous release read this, too
    healing: Healing
    rebalancing: Rebalancing | None = None
    slots_out: list[int] = []
    slots_behind: int = 0
    stripes_damaged: int = 0
    are_stripes_unchecked: bool = False
    problems: list[str]
    release: str = "0.1.0"
    supported_version: int = 1
    http_workers: int | None = None
    verification: Verified | None = None


class Moving(msgspec.Struct, frozen=True):
    """A node's part in a membership change: the slots that it receives, what it has copied, what blocks it."""

    state: MemberState
    receiving: int
    paths: int
    size_bytes: int
    notes: list[str]


class NodeStatus(msgspec.Struct, frozen=True):
    """A node of the cluster. `status` is healthy, degraded, draining or unreachable; then it has no `report`.

    `moving` is null while all slots are where they belong. `release` and `failed_disks` are the last that the node
    reported, even if it is unreachable now; null if they are unknown.
    """

    node: str
    rack: str
    address: str
    slots: int
    status: str
    report: NodeReport | None
    moving: Moving | None = None
    release: str | None = None
    failed_disks: int | None = None


class Slots(msgspec.Struct, frozen=True):
    """How many slots are served by all their nodes, only a quorum of them, or less."""

    complete: int
    degraded: int
    unavailable: int


class ClusterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster as the node `seen_from` finds it. `can_spare_a_node`: a quorum is less than all replicas.

    `version` is the cluster version. While it `is_finalizing`, it is about to rise, and nodes must not be rolled back.
    """

    cluster_id: str
    seen_from: str
    time_ms: int
    health: Health
    problems: list[str]
    version: int = 1
    is_finalizing: bool = False
    epoch: int = 0
    slots_moving: int = 0
    are_moves_paused: bool = False
    replicas: int
    write_quorum: int
    can_spare_a_node: bool
    slots: Slots
    nodes: list[NodeStatus]


def status_of(report: NodeReport | None) -> str:
    """A node's status in one word."""
    if report is None:
        return "unreachable"
    return "draining" if report.is_draining else "degraded" if report.problems else "healthy"


def count_slots(groups: Sequence[ReplicaSet], reports: Mapping[str, NodeReport]) -> Slots:
    """The state of all slots, by the replica set of each, and the reports of the nodes that answer."""
    out = {node: frozenset(report.slots_out) for node, report in reports.items()}
    states = Counter(
        (group, frozenset(node for node in group.nodes if node in out and slot not in out[node]))
        for slot, group in enumerate(groups)
    )
    complete = sum(slots for (group, up), slots in states.items() if up.issuperset(group.nodes))
    unavailable = sum(slots for (group, up), slots in states.items() if not group.is_quorum(up))
    return Slots(complete, len(groups) - complete - unavailable, unavailable)


class Figures:
    """A node's metrics, so that reports never disagree with its dashboards."""

    def __init__(self, families: Iterable[Metric]) -> None:
        self._samples = {family.name: family.samples for family in families}

    def total(self, family: metrics.Family, **labels: str) -> int:
        """The sum of the series that have these labels."""
        samples = self._samples.get(family.name, ())
        return int(sum(sample.value for sample in samples if labels.items() <= sample.labels.items()))

    def traffic(self) -> Traffic:
        """What clients have asked for."""
        counts = list(self._of_clients(metrics.HTTP_REQUEST_SECONDS, "_count"))
        return Traffic(
            requests=int(sum(count for _, count in counts)),
            errors=int(sum(count for status, count in counts if status.startswith("5"))),
            total_s=sum(seconds for _, seconds in self._of_clients(metrics.HTTP_REQUEST_SECONDS, "_sum")),
            received_bytes=int(sum(count for _, count in self._of_clients(metrics.HTTP_RECEIVED_BYTES, "_total"))),
            sent_bytes=int(sum(count for _, count in self._of_clients(metrics.HTTP_SENT_BYTES, "_total"))),
        )

    def problems(self, disks: Sequence[DiskReport], trouble: OriginTrouble | None) -> Iterator[str]:
        """What is wrong with the node's data."""
        yield from (f"disk {disk.disk} ({disk.path}): {disk.status}" for disk in disks if disk.status != "healthy")
        if lost := self.total(metrics.REGISTERS_LOST):
            yield f"{lost} corrupt registers are not recovered yet"
        if damaged := self.total(metrics.STRIPES_DAMAGED):
            yield f"{damaged} stripes lack shards"
        elif self.total(metrics.STRIPES_UNCHECKED):
            yield "a node or a disk went up or down, and the stripes are not checked yet"
        if trouble is not None:
            yield f"the origin cannot be used: {trouble.reason}"

    def _of_clients(self, family: metrics.Family, suffix: str) -> Iterator[tuple[str, float]]:
        for sample in self._samples.get(family.name, ()):
            if sample.name.endswith(suffix) and sample.labels["operation"].startswith(_OF_CLIENTS):
                yield sample.labels.get("status", ""), sample.value
