"""The settings that are read from a configuration file (file.py): frozen and typed."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from impl.access.settings import AccessSettings, MonitoringSettings, NativeSettings
from impl.api.http.limits import HttpLimits
from impl.archive.settings import ArchiveSettings, ScanSettings
from impl.bodies.settings import BodySettings
from impl.cluster.registry.settings import RegistrySettings
from impl.config.rules import RuleSettings
from impl.config.tls import PeerTlsSettings, TlsSettings
from impl.config.volumes import VolumeSettings
from impl.errors import ConfigError
from impl.keys.settings import EncryptionSettings
from impl.logtier.settings import LogSettings
from impl.model import TOTAL_SLOTS
from impl.services.admin.settings import AuditSettings


class Address(msgspec.Struct, frozen=True):
    """Where to listen or dial."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @classmethod
    def parse(cls, text: str) -> "Address | None":
        """Read host:port, where an IPv6 host may be in brackets; None if the text has another form."""
        host, _, port = text.rpartition(":")
        is_port = port.isascii() and port.isdigit() and 0 < int(port) < 65536
        return cls(host.strip("[]"), int(port)) if host and is_port else None


class DiskSettings(msgspec.Struct, frozen=True):
    """A directory to keep data in, and its share of the node's slots (`weight`, relative, above 0).

    Each disk is for its own slots only. The list is for ever that of the first start (impl/storage/membership.py).
    """

    path: Path
    weight: float = 1.0


class NodeSettings(msgspec.Struct, frozen=True):
    """One node of the cluster: it listens at `bind_addr`, others reach it at `advertise_addr`.

    At `tls_bind_addr`, if there is one, it serves clients by TLS. At `peer_bind_addr`, if there is one, it serves other
    nodes and operators, and at `bind_addr` clients only; others reach it at `peer_advertise_addr`.
    `rack` is its failure domain; a slot has at most one replica in a rack while there are racks left.
    It `is_added` if the cluster was initialised without it (docs/operate/membership.md).
    """

    node_id: str
    bind_addr: Address
    advertise_addr: Address
    rack: str
    disks: tuple[DiskSettings, ...]
    tls_bind_addr: Address | None = None
    peer_bind_addr: Address | None = None
    peer_advertise_addr: Address | None = None
    grpc_bind_addr: Address | None = None
    block_bind_addrs: tuple[tuple[str, Address], ...] = ()
    """Where it serves volumes, by protocol."""
    is_added: bool = False

    @property
    def peer_addr(self) -> Address:
        """Where other nodes dial this one, and where it answers the internal API."""
        return self.peer_advertise_addr or self.advertise_addr


class Replication(msgspec.Struct, frozen=True):
    """`factor` replicas a slot; a write is acknowledged when `min_write_replicas` of them have it on disk."""

    factor: int
    min_write_replicas: int
    total_slots: int = TOTAL_SLOTS


class Limits(HttpLimits, frozen=True):
    """Bounds on what the node holds and waits for, in bytes and seconds: those of the HTTP layer, and its own.

    `lame_duck_s` is how long a node still serves after SIGTERM while its health check answers 503, `drain_s` how long
    it then waits for requests to finish (impl/server/stopping.py). `request_s` is how long a write or read may wait for
    its quorum, or for memory; `cache_bytes` bounds the registers kept in memory, `uploads_bytes_max` and
    `downloads_bytes_max` bodies above 64 KiB while they are on their way. Without `read_leases`, each request reads its
    bucket, identity and upload from a quorum (impl/node/coordinator/read_leases.py). `documents_bytes_max` bounds what
    requests hold whole (impl/request_scope.py). The limits of workers are those of impl/workers/pool.py; `worker_s` is
    below the 60 s that SDKs wait for a response.
    """

    lame_duck_s: float = 0.0
    drain_s: float = 10.0
    request_s: float = 5.0
    read_leases: bool = True
    cache_bytes: int = 64 * 1024 * 1024
    uploads_bytes_max: int = 128 * 1024 * 1024
    downloads_bytes_max: int = 128 * 1024 * 1024
    documents_bytes_max: int = 128 * 1024 * 1024
    documents_wait_s: float = 20.0
    workers_max: int = 4
    worker_bytes_max: int = 512 * 1024 * 1024
    worker_s: float = 50.0

    @property
    def http(self) -> HttpLimits:
        """Those of the HTTP layer alone."""
        return msgspec.convert(msgspec.structs.asdict(self), HttpLimits)


class StorageSettings(msgspec.Struct, frozen=True):
    """Which engine keeps the registers (impl/storage/engines.py); `memory` holds `memory_bytes_max` in all."""

    engine: str = "sqlite"
    memory_bytes_max: int = 1024**3


class TraceSettings(msgspec.Struct, frozen=True):
    """Whether the node writes its trace, and into which directory."""

    enabled: bool = False
    directory: Path | None = None


class HealingSettings(msgspec.Struct, frozen=True):
    """Whether a node looks for what others have accepted and it has not, and how long it rests in between.

    Every `parts_every_s` it looks for parts that are missing, and for those that no head has named for `parts_grace_s`,
    which it deletes; so one body must not take longer than that to arrive. While a disk is full it looks every minute,
    and `parts_grace_s` is ten minutes at most. Parts are read and checked at `scrub_bytes_per_s`, and rows of registers
    at `scrub_row_bytes_per_s`, all over again after a rest of `parts_every_s`.

    It forgets a tombstone that is older than `tombstone_grace_s` once all replicas have it, and looks for such ones
    every `tombstones_every_s`. The grace is for people, and for retries that find their write; nothing else needs it.
    """

    enabled: bool = True
    every_s: float = 10.0
    parts_every_s: float = 3600.0
    parts_grace_s: float = 86_400.0
    scrub_bytes_per_s: int = 4 * 1024 * 1024
    scrub_row_bytes_per_s: int = 4 * 1024 * 1024
    tombstone_grace_s: float = 86_400.0
    tombstones_every_s: float = 3600.0


class LoggingSettings(msgspec.Struct, frozen=True):
    """`format` json (an object a line) or human; `access_every` n logs every n-th request (0: only failing ones)."""

    format: str = "human"
    level: str = "info"
    access_every: int = 0


class OpenTelemetrySettings(msgspec.Struct, frozen=True):
    """Spans go to the OTLP/HTTP collector at `endpoint` ("": there are none), for `sample_ratio` of the requests."""

    endpoint: str = ""
    sample_ratio: float = 1.0


class GrpcSettings(msgspec.Struct, frozen=True):
    """The gRPC API, on the node's ports for clients and at its `grpc_bind_addr`."""

    enabled: bool = False
    calls_max: int = 128
    message_bytes_max: int = 4 * 1024 * 1024


class Switch(msgspec.Struct, frozen=True):
    """The section of an API that has no other settings."""

    enabled: bool = True


class AuthSettings(msgspec.Struct, frozen=True):
    """`cluster_secret`: what nodes prove to each other with an HMAC. Never logged."""

    cluster_secret: str


PART_BYTES_MIN: Final = 5 * 1024**2
"""AWS's least size of each part of a multipart upload but the last."""


class S3Settings(msgspec.Struct, frozen=True):
    """The S3 API at the root. `credentials_file` holds the access keys (impl/access/credentials.py).

    Without one, every request is denied, unless `anonymous` lets everybody do everything: for tests, and for networks
    where everybody is trusted. `domains` are the host names below which buckets are host names too
    (`<bucket>.<domain>`); `simple_keys` allows key and secret in the headers x-access-key and x-secret-key;
    `signature_v2` allows AWS Signature Version 2, which boto3 uses by default to presign URLs and forms.
    `part_bytes_min` is the least size of each part of a multipart upload but the last.
    """

    enabled: bool = True
    credentials_file: Path | None = None
    region: str = "us-east-1"
    anonymous: bool = False
    domains: tuple[str, ...] = ()
    simple_keys: bool = False
    signature_v2: bool = True
    part_bytes_min: int = PART_BYTES_MIN
    website_domains: tuple[str, ...] = ()
    rules: RuleSettings = RuleSettings()
    customer_keys_without_tls: bool = False


class Settings(msgspec.Struct, frozen=True):
    """The whole configuration. `routes` maps a node id to where this node dials it instead of its advertise_addr."""

    nodes: tuple[NodeSettings, ...]
    replication: Replication
    auth: AuthSettings
    limits: Limits
    trace: TraceSettings
    logging: LoggingSettings
    routes: Mapping[str, Address]
    s3: S3Settings = S3Settings()
    storage: StorageSettings = StorageSettings()
    access: AccessSettings = AccessSettings()
    native: NativeSettings = NativeSettings()
    monitoring: MonitoringSettings = MonitoringSettings()
    opentelemetry: OpenTelemetrySettings = OpenTelemetrySettings()
    grpc: GrpcSettings = GrpcSettings()
    catalog: Switch = Switch()
    sharing: Switch = Switch()
    audit: AuditSettings = AuditSettings()
    console: Switch = Switch()
    tls: TlsSettings | None = None
    peer_tls: PeerTlsSettings | None = None
    healing: HealingSettings = HealingSettings()
    bodies: BodySettings = BodySettings()
    volumes: VolumeSettings = VolumeSettings()
    archive: ArchiveSettings = ArchiveSettings()
    log: LogSettings = LogSettings()
    init_scan: ScanSettings = ScanSettings()
    registry: RegistrySettings = RegistrySettings()
    encryption: EncryptionSettings = EncryptionSettings()

    def node(self, node_id: str | None) -> NodeSettings:
        """The settings of one node; None means the only one. Raises ConfigError if there is no such node."""
        for node in self.nodes:
            if node.node_id == node_id or (node_id is None and len(self.nodes) == 1):
                return node
        known = ", ".join(node.node_id for node in self.nodes)
        if node_id is None:
            raise ConfigError(f"it is not clear which node this is; give --node and one of: {known}")
        raise ConfigError(f"there is no node {node_id!r} in initial_cluster.nodes; use one of: {known}")
