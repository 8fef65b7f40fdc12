"""The sections that define the cluster: its nodes, replication, secret and registry, and anti-entropy."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final, Literal, Self
from urllib.parse import urlsplit

from msgspec.structs import replace

from impl.base.model import TOTAL_SLOTS
from impl.config.schema import MIB, Address, Agreed, Derived, Key, Match, Positive, Range, Seconds, Section
from impl.config.secret_values import SECRET_CHARS_MIN
from impl.config.source import Source

NODES_MAX: Final = 64
DISKS_MAX: Final = 32
NODE_ID: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,31}")
WILDCARDS: Final = ("0.0.0.0", "::")


class DiskSettings(Section, frozen=True):
    """One disk of a node (docs/operate/disks.md)."""

    path: Path
    """A directory for data. One that is new to a node is added; only `amberio disk drain` removes one."""
    weight: Annotated[float, Range(0, above=True)] = 1.0
    """The disk's share of the node's data, relative to the other disks. It is fixed when the disk is added."""


class NodeSettings(Section, frozen=True):
    """One node of the cluster."""

    node_id: Annotated[str, Match(NODE_ID.pattern, "use 1 to 32 letters, digits, '-' or '_'")]
    """The node's name: 1 to 32 letters, digits, `-` or `_`."""
    bind_addr: Address
    """Where it listens."""
    advertise_addr: Annotated[Address, Derived("`bind_addr`")]
    """Where others reach it."""
    rack: Annotated[str, Derived("`node_id`")]
    """Its failure domain: replicas are spread over racks."""
    disks: Annotated[tuple[DiskSettings, ...], Derived("one below `storage.path`")]
    tls_bind_addr: Address | None = None
    """Where it also serves clients over TLS. Needs the section `tls`."""
    peer_bind_addr: Address | None = None
    """A port for other nodes and operators only. `bind_addr` then serves only clients."""
    peer_advertise_addr: Annotated[Address | None, Derived("`peer_bind_addr`")] = None
    """Where others reach that port."""
    grpc_bind_addr: Address | None = None
    """A port for gRPC only; with TLS if the node has a `tls_bind_addr`."""
    nbd_bind_addr: Address | None = None
    """Where it serves volumes over NBD, usually on port 10809 (docs/use/volumes.md)."""
    iscsi_bind_addr: Address | None = None
    """Where it serves volumes over iSCSI, usually on port 3260."""
    nvme_bind_addr: Address | None = None
    """Where it serves volumes over NVMe/TCP, usually on port 4420."""
    weight: Annotated[float | None, Range(0, above=True), Derived("the sum of its disks' weights")] = None
    """Its share of the slots when the cluster was initialised. Set it before you edit `disks` later."""
    is_added: Annotated[bool, Key("added")] = False
    """The cluster was initialised without this node (docs/operate/membership.md)."""

    @property
    def peer_addr(self) -> Address:
        """Where other nodes connect to this one, and where it serves the internal API."""
        return self.peer_advertise_addr or self.advertise_addr

    @property
    def block_bind_addrs(self) -> tuple[tuple[str, Address], ...]:
        """Where it serves volumes, by protocol."""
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
    """Check the number of nodes, and that each has an id, addresses and disks of its own."""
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
    """How many replicas each slot has, and how many of them are a write quorum."""

    factor: Annotated[int, Range(1, 16), Derived("`3`, or the number of nodes if that is less")]
    """Replicas of each object; at most the number of nodes."""
    min_write_replicas: Annotated[int, Range(1, 16), Derived("a majority")]
    """Replicas that have a write on disk when it is acknowledged; at least a majority."""
    total_slots: Annotated[int, Range(1, 65536)] = TOTAL_SLOTS
    """The number of slots that paths are hashed into. It is fixed at the first start."""

    def for_cluster(self, source: Source, nodes: int) -> Self:
        """Validate this for a cluster that starts with this many nodes, and fill in the defaults."""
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
"""Release 0.1 accepted shorter secrets, and a cluster needs its old secret while it changes to a new one."""


class AuthSettings(Section, frozen=True):
    """How nodes authenticate to each other."""

    cluster_secret: ClusterSecret
    """The same on all nodes; 15 random characters or more."""
    other_secret: FormerSecret | None = None
    """Also accepted from other nodes, while the secret is [changed](../operate/nodes.md#change-the-secret)."""

    @property
    def secrets(self) -> tuple[str, ...]:
        """The node's own, and then any other that it accepts."""
        return (self.cluster_secret, self.other_secret) if self.other_secret else (self.cluster_secret,)


class _RegistryLogin(Section, frozen=True, kw_only=True):
    username: str = ""
    """The user, if the server requires one."""
    password: str = ""
    """The password, ideally as `${NAME}`."""
    ca_file: Path | None = None
    """PEM: the authority that signs the server's certificate."""

    def validated(self, source: Source) -> Self:
        if self.username and not self.password:
            source.error("password", "missing", "there is a username; give its password, ideally as ${NAME}")
        return self


class RedisSettings(_RegistryLogin, frozen=True):
    """A registry in Redis."""

    url: str = "redis://127.0.0.1:6379/0"
    """`redis://` or, for TLS, `rediss://`, with the number of the database."""

    def validated(self, source: Source) -> Self:
        _check_url(source.at("url"), self.url, RedisSettings().url)
        return super().validated(source)


class EtcdSettings(_RegistryLogin, frozen=True):
    """A connection to etcd 3.4 or later."""

    endpoints: tuple[str, ...] = ("http://127.0.0.1:2379",)
    """The client URLs of the members of one etcd cluster. A node uses the first until it fails, and then the next."""
    certificate_file: Path | None = None
    """PEM: a client certificate, if etcd requires one."""
    key_file: Path | None = None
    """PEM: its private key."""

    def validated(self, source: Source) -> Self:
        if (self.certificate_file is None) != (self.key_file is None):
            missing = "key_file" if self.key_file is None else "certificate_file"
            source.error(missing, "missing", "a client certificate needs both certificate_file and key_file")
        default = EtcdSettings().endpoints
        for endpoint in self.endpoints:
            _check_url(source.at("endpoints"), endpoint, default[0])
        endpoints = tuple(dict.fromkeys(url.rstrip("/") for url in self.endpoints))
        return replace(super().validated(source), endpoints=endpoints or default)


class RegistrySettings(Section, frozen=True):
    """Where the cluster's initial configuration is stored."""

    backend: Literal["embedded", "redis", "etcd"] = "embedded"
    """With `embedded`, on each node's own disk."""
    namespace: str = "amberio"
    """Separates clusters that share a registry."""
    timeout_s: Seconds = 5.0
    """The timeout of a request to the registry."""
    redis: RedisSettings = RedisSettings()
    etcd: EtcdSettings = EtcdSettings()

    def validated(self, source: Source) -> Self:
        for name in ("redis", "etcd"):
            if self.backend != name and source.has(name):
                source.error(name, "set", f"backend is {self.backend}; remove this section, or set backend to {name}")
        return self


class HealingSettings(Section, frozen=True):
    """Anti-entropy, scrubbing and garbage collection."""

    enabled: bool = True
    """Fetch from other replicas what this node has missed."""
    every_s: Seconds = 10.0
    """The interval between comparisons with the other replicas."""
    parts_every_s: Seconds = 3600.0
    """The interval between scans for missing, corrupt and unreferenced parts; a minute while a disk is full."""
    parts_grace_s: Seconds = 86_400.0
    """How long an unreferenced part is kept; ten minutes at most while a disk is full. No upload may take longer."""
    scrub_bytes_per_s: Positive = 4 * MIB
    """How fast parts are read and verified."""
    scrub_row_bytes_per_s: Positive = 4 * MIB
    """How fast database rows are read and verified. Each counts as at least 1 KiB."""
    tombstone_grace_s: Annotated[Seconds, Agreed(float)] = 86_400.0
    """The minimum age of a tombstone that is collected. Retries at any node rely on it to find their write."""
    tombstones_every_s: Seconds = 3600.0
    """The interval between scans for tombstones that can be collected."""


def _check_url(source: Source, url: str, example: str) -> None:
    """The URL must have the scheme of the example, or its TLS variant. One that may hold a password is not shown."""
    scheme = urlsplit(example).scheme
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in (scheme, f"{scheme}s") and bool(parts.hostname) and (parts.port or 1) > 0
    except ValueError:
        source.reject("not a URL", f"use one such as {example}")
        return
    if parts.username is not None or parts.password is not None:
        source.reject("a URL with a user or password in it", "use the username and password settings")
    elif not is_valid:
        source.reject(url, f"use a URL such as {example}, or {scheme}s:// for TLS")
