"""The cluster record, the interface of registries, and the embedded registry, which is a file on each node.

The record is written at the first start, and never changes. The configuration of each later start must match it,
because it determines placement, and nodes with different placements would count different quorums. The record contains
no addresses, so a node may move.
"""

import hashlib
from typing import Final, Protocol

import msgspec

from impl.base.errors import ConfigError
from impl.protocol.membership import Membership, founded
from impl.protocol.placement import Site, Table, place

FORMAT: Final = 1


class Registry(Protocol):
    """A write-once store for the cluster record. `name` describes it and its location, without any secrets."""

    @property
    def name(self) -> str: ...

    def create(self, record: bytes) -> tuple[bytes, bool]:
        """Store a record unless one exists, and return the stored record and whether this call created it.

        An implementation must be atomic: of concurrent first calls, exactly one gets True, and all get the same record.
        The record is as durable as the registry itself.

        Raises:
            RegistryUnavailable: The registry is unreachable, or refuses to store the record.
            ConfigError: The registry's credentials or path cannot be used.
        """


class ExternalRegistry(Registry, Protocol):
    """A registry that keeps the cluster record in a separate server, such as etcd or Redis."""

    def read(self) -> bytes | None:
        """Return the cluster record, or None if there is none yet. Raises RegistryUnavailable or ConfigError."""


class ClusterFile(Registry, Protocol):
    """A registry that keeps the cluster record in a local file, which is durable when `create` returns."""

    def read(self) -> bytes | None: ...


class Wanted(msgspec.Struct, frozen=True):
    """The initial nodes (`sites`) and replication parameters of a cluster, as a configuration file specifies them."""

    namespace: str
    sites: tuple[Site, ...]
    factor: int
    min_write_replicas: int
    total_slots: int


class Cluster(msgspec.Struct, frozen=True):
    """The content of the cluster record: the cluster's id, its initial parameters, and its initial placement.

    `table[slot]` lists the replicas of a slot, preferred coordinator first. `cluster_id` is only the first part of the
    id, a digest of `wanted`. The nodes add a random part when they first meet (impl/node/startup/bootstrap.py).
    """

    cluster_id: str
    wanted: Wanted
    table: Table

    @property
    def write_quorum(self) -> int:
        return self.wanted.min_write_replicas

    @property
    def node_ids(self) -> tuple[str, ...]:
        return tuple(site.node_id for site in self.wanted.sites)

    @property
    def first_membership(self) -> Membership:
        """The initial membership, that of epoch 0. Later ones are kept in a register (impl/node/membership)."""
        return founded(self.wanted.sites, self.table, self.write_quorum)


class _Record(msgspec.Struct, frozen=True):
    format: int
    cluster: Cluster


def open_cluster(file: ClusterFile, wanted: Wanted) -> tuple[Cluster, bool]:
    """Return the cluster that is recorded in a file, and whether this call created the record from `wanted`.

    The record depends only on `wanted`, so nodes that start separately agree on it without communicating.

    Raises:
        ConfigError: The file is unusable, or differs from `wanted`. The message names each difference.
    """
    content = file.read()
    is_fresh = False
    if content is None:
        content, is_fresh = file.create(record_of(wanted))
    return understood(content, wanted), is_fresh


def record_of(wanted: Wanted) -> bytes:
    """Compute the id and placement of a new cluster, and return its encoded record."""
    return recorded(Cluster(_cluster_id(wanted), wanted, place(wanted.sites, wanted.factor, wanted.total_slots)))


def recorded(cluster: Cluster) -> bytes:
    """Encode a cluster as the JSON record that registries store."""
    return msgspec.json.encode(_Record(FORMAT, cluster))


def understood(record: bytes, wanted: Wanted) -> Cluster:
    """Decode a cluster record. Raises ConfigError if it is corrupt, or contradicts the configuration `wanted`."""
    cluster = _decode(record)
    differences = differing(cluster.wanted, wanted)
    if differences:
        raise ConfigError("\n".join(differences))
    # The record has no checksum, but all of it follows from its `wanted`.
    if cluster.cluster_id != _cluster_id(cluster.wanted) or recorded(cluster) != record_of(cluster.wanted):
        raise ConfigError(
            "the persisted cluster configuration is corrupt; restore the file cluster.json from another disk or node"
        )
    return cluster


def differing(persisted: Wanted, wanted: Wanted) -> list[str]:
    """Return an error message for each difference between the recorded and the configured cluster, except weights."""
    lines = []
    for name in ("namespace", "factor", "min_write_replicas", "total_slots"):
        before, now = getattr(persisted, name), getattr(wanted, name)
        if before != now:
            lines.append(f"{name} is {now} but the cluster was initialised with {before}; set it back")
    before_sites = {site.node_id: site for site in persisted.sites}
    now_sites = {site.node_id: site for site in wanted.sites}
    for node_id in sorted(before_sites.keys() | now_sites.keys()):
        before_site, now_site = before_sites.get(node_id), now_sites.get(node_id)
        if before_site is None:
            lines.append(
                f"node {node_id} is new but the cluster was initialised without it; remove it, or mark it `added`"
            )
        elif now_site is None:
            lines.append(f"node {node_id} is missing but the cluster was initialised with it; put it back")
        elif before_site.rack != now_site.rack:
            lines.append(
                f"rack of node {node_id} is {now_site.rack} but the cluster was initialised with {before_site.rack}; "
                "set it back"
            )
    return lines


def reweighted(persisted: Wanted, wanted: Wanted) -> str:
    """Return a warning if the configured node weights differ from the recorded ones, and otherwise "".

    The recorded weights stay in effect. However, a node that has lost all its disks would derive a different cluster id
    from the configuration. A cluster of one node gets no warning.
    """
    now = {site.node_id: site.weight for site in wanted.sites}
    changed = [f"`weight: {at.weight:g}` to {at.node_id}" for at in persisted.sites if now[at.node_id] != at.weight]
    if not changed or len(now) == 1:
        return ""
    return (
        f"the disks in the configuration have changed since the cluster was initialised; add {', '.join(changed)}, "
        "or a node on empty disks will not recognise the cluster"
    )


def _cluster_id(wanted: Wanted) -> str:
    ordered = msgspec.structs.replace(wanted, sites=tuple(sorted(wanted.sites, key=lambda site: site.node_id)))
    return hashlib.sha256(msgspec.json.encode(ordered)).hexdigest()[:16]


def _decode(content: bytes) -> Cluster:
    try:
        record = msgspec.json.decode(content, type=_Record)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ConfigError(f"the persisted cluster configuration cannot be read: {error}; restore the file") from None
    if record.format != FORMAT:
        raise ConfigError(
            f"the persisted cluster configuration has format {record.format}, this version reads {FORMAT}; "
            "start the version that wrote it"
        )
    return record.cluster
