"""The sections that define the cluster: its nodes, replication, secret and registry, and anti-entropy."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final, Literal, Self

from msgspec.structs import replace

from impl.base.model import TOTAL_SLOTS
from impl.base.text_limits import split_url
from impl.config.schema import MIB, Address, Agreed, Derived, Key, Match, Positive, Range, Seconds, Section
from impl.config.secret_values import SECRET_CHARS_MIN
from impl.config.source import Source

NODES_MAX: Final = 64
DISKS_MAX: Final = 32
NODE_ID: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,31}")
WILDCARDS: Final = ("0.0.0.0", "::")


class DiskSettings(Section, frozen=True):
    """The settings of one data disk of a node (docs/operate/nodes-and-disks.md#add-or-drain-a-disk)."""

    path: Path
    """The directory in which the node stores this disk's data.

    Listing a new directory adds a disk. Deleting the entry does not remove the disk; use `amberio disk drain` for that.
    """
    weight: Annotated[float, Range(0, above=True)] = 1.0
    """The disk's share of the node's data, relative to the other disks. It is fixed when the disk is added."""


class NodeSettings(Section, frozen=True):
    """The name, addresses and disks of one node of the cluster."""

    node_id: Annotated[str, Match(NODE_ID.pattern, "use 1 to 32 letters, digits, '-' or '_'")]
    """The node's name: 1 to 32 letters, digits, `-` or `_`."""
    bind_addr: Address
    """The address on which the node serves plain HTTP.

    Other nodes also connect to it, unless `peer_bind_addr` is set.
    """
    advertise_addr: Annotated[Address, Derived("`bind_addr`")]
    """The address at which other machines reach the node's `bind_addr`.

    Set it if the two differ, for example if the node listens on `0.0.0.0`.
    """
    rack: Annotated[str, Derived("`node_id`")]
    """The name of the node's failure domain. The replicas of an object are spread over different racks."""
    disks: Annotated[tuple[DiskSettings, ...], Derived("one below `storage.path`")]
    tls_bind_addr: Address | None = None
    """An additional address on which the node serves clients over TLS. This requires the section `tls`."""
    peer_bind_addr: Address | None = None
    """A separate listening address for other nodes and operators. If it is set, `bind_addr` serves only clients."""
    peer_advertise_addr: Annotated[Address | None, Derived("`peer_bind_addr`")] = None
    """The address at which other nodes reach this node's `peer_bind_addr`."""
    grpc_bind_addr: Address | None = None
    """A separate listening address that serves only gRPC. It uses TLS if the node has a `tls_bind_addr`."""
    nbd_bind_addr: Address | None = None
    """The address on which the node serves block volumes over NBD, usually with port 10809 (docs/use/volumes.md)."""
    iscsi_bind_addr: Address | None = None
    """The address on which the node serves block volumes over iSCSI, usually with port 3260."""
    nvme_bind_addr: Address | None = None
    """The address on which the node serves block volumes over NVMe/TCP, usually with port 4420."""
    weight: Annotated[float | None, Range(0, above=True), Derived("the sum of its disks' weights")] = None
    """The node's share of the data, relative to the other nodes, when the cluster is initialised.

    Before you edit `disks` later, set this to its original value.
    """
    is_added: Annotated[bool, Key("added")] = False
    """Whether the node was added after the cluster had been initialised (docs/operate/nodes-and-disks.md)."""

    @property
    def peer_addr(self) -> Address:
        """The address at which other nodes reach this node's peer links and internal API."""
        return self.peer_advertise_addr or self.advertise_addr

    @property
    def block_bind_addrs(self) -> tuple[tuple[str, Address], ...]:
        """The protocol ("nbd", "iscsi" or "nvme") and address of each configured listener for block volumes."""
        addresses = {"nbd": self.nbd_bind_addr, "iscsi": self.iscsi_bind_addr, "nvme": self.nvme_bind_addr}
        return tuple((protocol, address) for protocol, address in addresses.items() if address)

    def validated(self, source: Source) -> Self:
        if len(self.disks) > DISKS_MAX:
            source.error("disks", f"a list of {len(self.disks)}", f"a node has at most {DISKS_MAX} disks")
        paths = [disk.path for disk in self.disks]
        for index, path in enumerate(paths):
            if path in paths[:index]:
                source.error(f"disks[{index}].path", path, "another disk of this node has it; give each its own")
        advertised = self.advertise_addr if self.advertise_addr.host else self.bind_addr
        bound, for_peers = self.peer_bind_addr, self.peer_advertise_addr
        if for_peers and not bound:
            source.error("peer_advertise_addr", for_peers, "this node has no peer_bind_addr; add one, or remove this")
        if bound and not for_peers:
            for_peers = Address(advertised.host, bound.port) if bound.host in WILDCARDS else bound
        return replace(self, advertise_addr=advertised, rack=self.rack or self.node_id, peer_advertise_addr=for_peers)


def check_nodes(cluster: Source, nodes: Sequence[NodeSettings]) -> None:
    """Validate the number of nodes, and that each has its own id, addresses and disks. Errors go to `cluster`."""
    if nodes and all(node.is_added for node in nodes):
        cluster.error("nodes", "a list of added nodes", "keep those that the cluster was initialised with, too")
    if sum(not node.is_added for node in nodes) > NODES_MAX:
        cluster.error("nodes", f"a list of {len(nodes)}", f"a cluster has at most {NODES_MAX} nodes")
    owners: dict[str, str] = {}
    for index, node in enumerate(nodes):
        if not node.disks:
            cluster.error(f"nodes[{index}].disks", "empty", "give a list with at least one entry, or storage.path")
        unique = [("node_id", node.node_id), ("advertise_addr", str(node.advertise_addr))]
        if node.peer_advertise_addr is not None:
            unique.append(("advertise_addr", str(node.peer_advertise_addr)))
        for disk in dict.fromkeys(disk.path for disk in node.disks):
            # each node may have its own copy of the file, and its disk beside that copy
            if disk.name and not disk.is_relative_to(cluster.directory):
                unique.append(("disks", str(disk)))
        for key, value in unique[:1] if node.is_added else unique:  # it may be where a removed node was
            resource = f"{key} {value} {node.advertise_addr.host if key == 'disks' else ''}"
            if value and resource in owners:
                cluster.error(f"nodes[{index}].{key}", value, f"it is already used by {owners[resource]}; give another")
            owners.setdefault(resource, f"nodes[{index}]")


class Replication(Section, frozen=True):
    """The number of replicas of each object, the size of a write quorum, and the number of slots."""

    factor: Annotated[int, Range(1, 16), Derived("`3`, or the number of nodes if that is less")]
    """The number of nodes that store each object. It cannot exceed the number of nodes in the cluster."""
    min_write_replicas: Annotated[int, Range(1, 16), Derived("a majority")]
    """The number of replicas that must have a write on disk before it is acknowledged.

    The value must be more than half of `factor`, and at most `factor`.
    """
    total_slots: Annotated[int, Range(1, 65536)] = TOTAL_SLOTS
    """The number of slots, which are the groups of objects that share the same replicas.

    Objects are assigned to slots by a hash of their path. The number cannot change after the first start.
    """

    def for_cluster(self, source: Source, nodes: int) -> Self:
        """Return a copy with the defaults for a cluster of `nodes` initial nodes, and record any errors in `source`."""
        size = f"the cluster has {nodes} node{'' if nodes == 1 else 's'}"
        factor = self.factor or min(3, max(nodes, 1))
        if nodes and factor > nodes:
            source.error("factor", factor, f"{size}; use {nodes} or less")
            factor = nodes
        majority = factor // 2 + 1
        quorum = self.min_write_replicas or majority
        if quorum > factor:
            why = size if quorum > nodes else f"factor is {factor}"
            source.error("min_write_replicas", quorum, f"but {why}; use {majority}")
        elif quorum < majority:
            why = "two writes could miss each other, or a lost disk hold the only copy of one"
            source.error("min_write_replicas", quorum, f"{why}; use {majority} or more")
        return replace(self, factor=factor, min_write_replicas=quorum)


_TOO_SHORT: Final = f"it is too short; use {SECRET_CHARS_MIN} characters or more, from `openssl rand -hex 32`"
ClusterSecret = Annotated[str, Match(f".{{{SECRET_CHARS_MIN},}}", _TOO_SHORT)]
FormerSecret = Annotated[str, Match(".{8,}", _TOO_SHORT)]
"""The type of a cluster secret that is being replaced. It may be shorter: release 0.1 sealed data with such secrets."""


class AuthSettings(Section, frozen=True):
    """The shared secret with which nodes authenticate to each other.

    Without this section, the secret is read from [`cluster.secret`](../operate/security.md#connections-between-nodes).
    """

    cluster_secret: ClusterSecret
    """The secret that nodes use to prove to each other that they belong to the cluster.

    Use the same value on all nodes, with at least 15 random characters, for example from `openssl rand -hex 32`.
    """
    other_secret: FormerSecret | None = None
    """A second cluster secret that this node also accepts from other nodes.

    Set it only while you [change the secret](../operate/security.md#change-the-secret).
    """

    @property
    def secrets(self) -> tuple[str, ...]:
        """The cluster secrets that this node accepts from its peers.

        The first is the node's own. There is a second only while the secret is being changed.
        """
        return (self.cluster_secret, self.other_secret) if self.other_secret else (self.cluster_secret,)


class _RegistryLogin(Section, frozen=True, kw_only=True):
    username: str = ""
    """The user name with which nodes log in to the server, if the server requires one."""
    password: str = ""
    """The password with which nodes log in to the server. Use `${NAME}` to keep it out of the file."""
    ca_file: Path | None = None
    """A PEM file with the authority that signed the server's TLS certificate."""

    def validated(self, source: Source) -> Self:
        if self.username and not self.password:
            source.error("password", "missing", "there is a username; give its password, ideally as ${NAME}")
        return self


class RedisSettings(_RegistryLogin, frozen=True):
    """The settings for connecting to a Redis server that is used as the registry."""

    url: str = "redis://127.0.0.1:6379/0"
    """The URL of the Redis server, ending with the database number. Use `rediss://` for TLS."""

    def validated(self, source: Source) -> Self:
        _check_url(source.at("url"), self.url, RedisSettings().url)
        return super().validated(source)


class EtcdSettings(_RegistryLogin, frozen=True):
    """The settings for connecting to an etcd cluster of version 3.4 or later."""

    endpoints: tuple[str, ...] = ("http://127.0.0.1:2379",)
    """The client URLs of the members of one etcd cluster. A node uses the first until it fails, and then the next."""
    certificate_file: Path | None = None
    """A PEM file with the client certificate that nodes present to etcd, if etcd requires one."""
    key_file: Path | None = None
    """A PEM file with the private key of the client certificate for etcd."""

    def validated(self, source: Source) -> Self:
        if (self.certificate_file is None) != (self.key_file is None):
            missing = "key_file" if self.key_file is None else "certificate_file"
            source.error(missing, "missing", "a client certificate needs both certificate_file and key_file")
        default = EtcdSettings().endpoints
        for endpoint in self.endpoints:
            _check_url(source.at("endpoints"), endpoint, default[0])
        endpoints = tuple(dict.fromkeys(url.rstrip("/") for url in self.endpoints))
        return replace(super().validated(source), endpoints=endpoints or default)


class GossipSettings(Section, frozen=True):
    """The optional settings of the backend `gossip`."""

    transport: Literal["internal_http"] = "internal_http"
    """How nodes exchange their state. The only choice is the HTTP port that also carries their other traffic."""
    seeds: tuple[Address, ...] = ()
    """Addresses through which a node finds the others. Each must belong to a node of `initial_cluster.nodes`.

    A node contacts all nodes of that list, whether or not they are seeds.
    """

    def check_seeds(self, source: Source, nodes: Sequence[NodeSettings]) -> None:
        """Record an error in `source`, the section's position, for each seed that no node would contact."""
        known = {address for node in nodes for address in (node.bind_addr, node.advertise_addr, node.peer_addr)}
        for seed in self.seeds:
            if seed not in known:
                source.error("seeds", seed, "no node of initial_cluster.nodes has this address; use one of theirs")


class RegistrySettings(Section, frozen=True):
    """The registry, which records the cluster's initial nodes and replication settings at the first start."""

    backend: Literal["embedded", "gossip", "redis", "etcd"] = "embedded"
    """The kind of registry. With `embedded`, each node keeps the record on its own disks, and no server is needed.

    `gossip` is the same, and also allows the section `gossip`. With every backend, nodes learn by gossip which are up.
    """
    namespace: str = "amberio"
    """A name that distinguishes this cluster from others in the same registry. It cannot be changed later."""
    timeout_s: Seconds = 5.0
    """The timeout of a request to the registry."""
    gossip: GossipSettings = GossipSettings()
    redis: RedisSettings = RedisSettings()
    etcd: EtcdSettings = EtcdSettings()

    def validated(self, source: Source) -> Self:
        for name in ("gossip", "redis", "etcd"):
            if self.backend != name and source.has(name):
                source.error(name, "set", f"backend is {self.backend}; remove this section, or set backend to {name}")
        return self


class HealingSettings(Section, frozen=True):
    """The background tasks that repair missed writes, detect corruption (scrubbing), and collect garbage."""

    enabled: bool = True
    """Whether the node regularly compares its data with other replicas, and fetches the writes that it has missed."""
    every_s: Seconds = 10.0
    """The interval between comparisons with the other replicas."""
    parts_every_s: Seconds = 3600.0
    """The interval between scans for missing, corrupt and unreferenced parts of large objects.

    While a disk is full, the scan runs every minute.
    """
    parts_grace_s: Seconds = 86_400.0
    """The time for which a part that no object refers to is kept before it is deleted.

    No upload may take longer than this. While a disk is full, the time is at most ten minutes.
    """
    scrub_bytes_per_s: Positive = 4 * MIB
    """The rate at which a node reads the parts of large objects in the background to verify their checksums."""
    scrub_row_bytes_per_s: Positive = 4 * MIB
    """The rate at which a node reads its database in the background to verify checksums.

    Each row counts as at least 1 KiB.
    """
    tombstone_grace_s: Annotated[Seconds, Agreed(float)] = 86_400.0
    """The minimum time for which a tombstone, the record of a deleted object, is kept.

    A request that is retried at any node relies on the tombstone to find the outcome of its first attempt. For the
    same reason, a cache keeps the metadata of an object for this long after a write with a write id.
    """
    tombstones_every_s: Seconds = 3600.0
    """The interval between scans for tombstones (records of deleted objects) that can be removed."""


def _check_url(source: Source, url: str, example: str) -> None:
    """Record an error unless a URL has no credentials and uses the example's scheme or its TLS variant.

    The error does not quote a URL that may contain a password.
    """
    scheme = split_url(example).scheme
    try:
        parts = split_url(url)
        is_valid = parts.scheme in (scheme, f"{scheme}s") and bool(parts.hostname) and (parts.port or 1) > 0
    except ValueError:
        source.reject("not a URL", f"use one such as {example}")
        return
    if parts.username is not None or parts.password is not None:
        source.reject("a URL with a user or password in it", "use the username and password settings")
    elif not is_valid:
        source.reject(url, f"use a URL such as {example}, or {scheme}s:// for TLS")
