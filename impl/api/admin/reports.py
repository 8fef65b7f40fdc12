"""The status reports of nodes, and the pure functions that derive the cluster's health from them."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal

import msgspec
from prometheus_client import Metric

from impl.base import metrics
from impl.base.model import DiskStatus, ReplicaSet
from impl.node.disks.rebalancer import Rebalancing
from impl.origin.definition.interface import OriginTrouble
from impl.protocol.membership import MemberState

Health = Literal["healthy", "degraded", "unavailable"]
_OF_CLIENTS: Final = ("s3_", "grpc_", "iceberg_", "sharing_", "get", "head", "put", "delete", "list")


class DiskReport(msgspec.Struct, frozen=True):
    """The status of one disk of a node.

    The sizes are those of the disk's file system, or 0 if it does not respond. `reason` says why the disk has failed,
    if it has.
    """

    disk: int
    path: str
    status: DiskStatus
    size_bytes: int
    free_bytes: int
    weight: float
    slots: int
    is_draining: bool = False
    reason: str = ""


class Traffic(msgspec.Struct):
    """The totals of the requests for buckets and objects that a node has served since it started.

    `errors` counts the responses with a 5xx status, and `total_s` is the sum of all latencies.
    """

    requests: int = 0
    errors: int = 0
    total_s: float = 0.0
    received_bytes: int = 0
    sent_bytes: int = 0


class ShippingLag(msgspec.Struct, frozen=True):
    """A node's backlog of changes that have not reached their origin.

    `oldest_s` is how long the oldest change has waited. `quarantined` counts the objects that the origin refuses.
    """

    pending: int
    pending_bytes: int
    oldest_s: float
    quarantined: int
    trouble: str | None


class Healing(msgspec.Struct):
    """The progress of the latest pass in which a node, at an operator's request, copied the writes that it missed.

    `behind` counts the paths for which the node was out of date, and `healed` those that have caught up. `failures` has
    a message for each node with which no comparison was possible.
    """

    is_running: bool = False
    behind: int = 0
    healed: int = 0
    errors: int = 0
    failures: list[str] = []


class Verified(msgspec.Struct, frozen=True):
    """The progress of continuous verification.

    `events` is the number of trace events checked since the verifying node started. `age_s` is the time since the last
    check.
    """

    events: int
    age_s: int


class NodeReport(msgspec.Struct, frozen=True, kw_only=True):
    """A node's report on its own state.

    `requests` counts the requests in progress, and `problems` is empty if all is well. `slots_out` lists the slots that
    the node does not serve, because their disk has failed or because they are still catching up. `slots_behind` counts
    the latter. `verification` is null unless this is the node that verifies the cluster continuously. `free_bytes` is
    the free space of all disks, in which a file system that holds several disks counts once.
    """

    incarnation: int
    uptime_s: float
    is_draining: bool
    is_tracing: bool
    requests: int
    memory_bytes: int
    disks: list[DiskReport]
    free_bytes: int
    traffic: Traffic
    origin: ShippingLag | None = msgspec.field(name="archive")
    healing: Healing
    rebalancing: Rebalancing | None = None
    slots_out: list[int] = []
    slots_behind: int = 0
    stripes_damaged: int = 0
    are_stripes_unchecked: bool = False
    problems: list[str]
    release: str
    supported_version: int
    http_workers: int | None = None
    verification: Verified | None = None


class Moving(msgspec.Struct, frozen=True):
    """A node's progress in a membership change.

    `receiving` is the number of slots that move to the node. `paths` and `size_bytes` count what it has copied so far,
    and `notes` says what blocks it.
    """

    state: MemberState
    receiving: int
    paths: int
    size_bytes: int
    notes: list[str]


class NodeStatus(msgspec.Struct, frozen=True):
    """A node's entry in the status of the cluster.

    `status` is "healthy", "degraded", "draining" or "unreachable". `report` is null for an unreachable node. `moving`
    is null while all slots are where they belong. `release` and `failed_disks` are the last values that the node
    reported, even if it is unreachable now, or null if they are unknown.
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
    """The numbers of slots (groups of paths with the same replicas) at each level of availability.

    A slot is complete if all its replicas serve it, degraded if only a quorum does, and unavailable otherwise.
    """

    complete: int
    degraded: int
    unavailable: int


class ClusterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of the whole cluster, as observed by the node named in `seen_from`.

    `can_spare_a_node` is true if every slot has more replicas than its quorums need. `version` is the cluster version.
    While `is_finalizing` is true, the version is about to rise, and nodes must not be downgraded.
    """

    cluster_id: str
    seen_from: str
    time_ms: int
    health: Health
    problems: list[str]
    version: int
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
    """Return "draining", "degraded" or "healthy" for a node's report, or "unreachable" if there is no report."""
    if report is None:
        return "unreachable"
    return "draining" if report.is_draining else "degraded" if report.problems else "healthy"


def count_slots(groups: Sequence[ReplicaSet], reports: Mapping[str, NodeReport]) -> Slots:
    """Count the slots that are served by all their replicas, by only a quorum, and by less than a quorum.

    Args:
        groups: The replica set of each slot, indexed by slot number.
        reports: The reports by node id. A node without a report counts as down.
    """
    out = {node: frozenset(report.slots_out) for node, report in reports.items()}
    states = Counter(
        (group, frozenset(node for node in group.nodes if node in out and slot not in out[node]))
        for slot, group in enumerate(groups)
    )
    complete = sum(slots for (group, up), slots in states.items() if up.issuperset(group.nodes))
    unavailable = sum(slots for (group, up), slots in states.items() if not group.is_quorum(up))
    return Slots(complete, len(groups) - complete - unavailable, unavailable)


class Figures:
    """A snapshot of a node's metrics. Reports are derived from it, so that they never disagree with dashboards."""

    def __init__(self, families: Iterable[Metric]) -> None:
        self._samples = {family.name: family.samples for family in families}

    def total(self, family: metrics.Family, **labels: str) -> int:
        """Return the sum of those series of a metric that have all the given labels, or 0 if there are none."""
        samples = self._samples.get(family.name, ())
        return int(sum(sample.value for sample in samples if labels.items() <= sample.labels.items()))

    def traffic(self) -> Traffic:
        """Return the totals of the clients' requests for buckets and objects since the node started."""
        counts = list(self._of_clients(metrics.HTTP_REQUEST_SECONDS, "_count"))
        return Traffic(
            requests=int(sum(count for _, count in counts)),
            errors=int(sum(count for status, count in counts if status.startswith("5"))),
            total_s=sum(seconds for _, seconds in self._of_clients(metrics.HTTP_REQUEST_SECONDS, "_sum")),
            received_bytes=int(sum(count for _, count in self._of_clients(metrics.HTTP_RECEIVED_BYTES, "_total"))),
            sent_bytes=int(sum(count for _, count in self._of_clients(metrics.HTTP_SENT_BYTES, "_total"))),
        )

    def problems(self, disks: Sequence[DiskReport], trouble: OriginTrouble | None) -> Iterator[str]:
        """Yield messages about bad disks, corrupt registers, damaged or unchecked stripes, and an unusable origin."""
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
