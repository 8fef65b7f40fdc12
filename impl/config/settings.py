"""The root of the configuration, and the rules that involve several sections."""

from collections.abc import Mapping
from itertools import product
from pathlib import Path
from typing import Annotated, Any, ClassVar, Protocol, Self, TypeVar

import msgspec
from msgspec.structs import replace

from impl.base.errors import ConfigError
from impl.config.apis import AccessSettings, NativeSettings, S3Settings, is_loopback
from impl.config.cluster import (
    AuthSettings,
    DiskSettings,
    HealingSettings,
    NodeSettings,
    RegistrySettings,
    Replication,
    check_nodes,
)
from impl.config.limits import ADVANCED_DEFAULTS, LAME_DUCK_S, AdvancedSettings, Limits
from impl.config.monitoring import (
    AuditSettings,
    LoggingSettings,
    MonitoringSettings,
    OpenTelemetrySettings,
    TraceSettings,
)
from impl.config.recovery import RecoverySettings, SiteSettings
from impl.config.schema import Address, Derived, Key, Range, Section
from impl.config.source import Source, suggest
from impl.config.storage import BodySettings, EncryptionSettings, ReedSolomon, StorageSettings
from impl.config.tiers import ArchiveSettings, CacheSettings, ScanSettings, ShippingSettings, mode_by_rules
from impl.config.tls import PeerTlsSettings, TlsSettings
from impl.protocol.upgrade import NEWEST


class JobSettings(Section, frozen=True):
    """Background jobs that may be switched off on a node."""

    key_rotation: bool = True
    """Whether the node checks the master keys at each start and reload, and completes any key rotation."""
    upload_metrics: bool = True
    """Whether the node counts unfinished multipart uploads for its metrics."""


class ExternalLogSettings(Protocol):
    """The settings that the core needs from the log tier, which stores some buckets in a log instead of registers."""

    @property
    def name(self) -> str:
        """The name under which the cluster records that it has used the log."""

    @property
    def prefix(self) -> str:
        """The folder of the default origin that holds the log's own files, which are not objects."""

    @property
    def directories(self) -> Mapping[str, Path]:
        """The local directories that the log occupies, by the keys of their settings."""

    @property
    def followers(self) -> tuple[str, ...]:
        """The ids of the nodes that never ship the log to the origin."""

    @property
    def retention_s(self) -> float:
        """The time for which the log keeps replaced versions readable."""

    def decides(self, path: str) -> bool:
        """Return whether a path is stored in the log instead of in a register."""

    def why_not_shared(self, members: int) -> str | None:
        """Return why a cluster of this many nodes cannot use the log, or None if it can."""


class ComponentSection(Section, frozen=True):
    """A top-level section that a component declares in its own folder. Each of its settings must have a default."""

    KEY: ClassVar[str]
    """The section's key in the configuration file."""
    IS_FOR_CLIENTS: ClassVar[bool] = False
    """Whether the section names no machines or files, so that `amberio recover` can copy it from a lost site."""

    def check_cluster(self, source: Source, settings: "Settings") -> None:
        """Validate this section against all other settings, and record errors in `source`, the section's position."""

    def certificates(self, node: NodeSettings) -> Mapping[str, PeerTlsSettings]:
        """Return the certificates that the component uses on a node, by their keys, for `amberio doctor` to check."""
        return {}

    def anonymous_listeners(self) -> tuple[str, ...]:
        """Return the keys of the addresses at which the component serves data without credentials."""
        return ()

    def external_log(self) -> ExternalLogSettings | None:
        """Return the settings of the external log, if this section configures one."""
        return None

    def inherited(self, saved: Mapping[str, Any], successor: "Settings") -> dict[str, Any]:
        """Return the settings of this section that a recovered site must adopt to find the component's data.

        This method is called on the lost site's section. An empty result means that nothing is needed.

        Args:
            saved: The lost site's parsed configuration file.
            successor: The new site's settings.

        Raises:
            ConfigError: The new site's settings would hide data.
        """
        return {}


_OfComponent = TypeVar("_OfComponent", bound=ComponentSection)


class Settings(Section, frozen=True):
    """The whole configuration, in the order of the reference page.

    A server uses the subclass `ServerSettings` (impl/server/components.py), which adds the sections of its components.
    """

    nodes: Annotated[tuple[NodeSettings, ...], Key("initial_cluster.nodes")]
    replication: Annotated[Replication, Key("initial_cluster.replication"), Derived("by the number of nodes")]
    auth: AuthSettings
    initial_cluster_version: Annotated[int, Range(1, NEWEST)] = NEWEST
    """The [cluster version](../operate/deploy.md) with which a new cluster begins. An existing one keeps its own.

    A version that this release no longer supports, as in a saved configuration, stands for the oldest that it does.
    """
    s3: S3Settings = S3Settings()
    access: AccessSettings = AccessSettings()
    native: NativeSettings = NativeSettings()
    tls: TlsSettings | None = None
    peer_tls: PeerTlsSettings | None = None
    storage: StorageSettings = StorageSettings()
    bodies: BodySettings = BodySettings()
    encryption: EncryptionSettings = EncryptionSettings()
    cache: CacheSettings = CacheSettings()
    archive: ArchiveSettings = ArchiveSettings()
    init_scan: ScanSettings = ScanSettings()
    recovery: RecoverySettings = RecoverySettings()
    site: SiteSettings = SiteSettings()
    registry: RegistrySettings = RegistrySettings()
    healing: HealingSettings = HealingSettings()
    jobs: JobSettings = JobSettings()
    routes: Mapping[str, Address] = msgspec.field(default_factory=dict)
    """The address at which this node connects to the named node, in place of that node's advertised address."""
    monitoring: MonitoringSettings = MonitoringSettings()
    opentelemetry: OpenTelemetrySettings = OpenTelemetrySettings()
    logging: LoggingSettings = LoggingSettings()
    audit: AuditSettings = AuditSettings()
    trace: TraceSettings = TraceSettings()
    limits: Limits = Limits()
    advanced: AdvancedSettings = ADVANCED_DEFAULTS

    @property
    def shipping(self) -> ShippingSettings:
        """The limits for shipping to exclusive origins, from the section `archive`.

        `impl/origin/definition/configured.py` reads the rest of that section.
        """
        return self.archive

    @property
    def external_directories(self) -> Mapping[str, Path | None]:
        """The data directories of the default origin and the log tier, by configuration key. An unset one is None."""
        return {
            "archive.directory.path": self.archive.directory,
            **(self.external_log.directories if self.external_log else {}),
        }

    @property
    def is_recoverable(self) -> bool:
        """Whether this cluster keeps a recovery checkpoint and fences at its exclusive origins.

        A cluster that consists only of log followers keeps none, because it only reads another cluster's origin.
        """
        return self.recovery.enabled and not all(self.is_follower(node.node_id) for node in self.nodes)

    @property
    def external_log(self) -> ExternalLogSettings | None:
        """The settings of the log in which a component stores some buckets, or None if all paths are registers."""
        return next(filter(None, (section.external_log() for section in self.of_components())), None)

    def is_follower(self, node_id: str) -> bool:
        """Return whether a node only reads what other nodes ship from the external log."""
        return (log := self.external_log) is not None and node_id in log.followers

    def of(self, kind: type[_OfComponent]) -> _OfComponent:
        """Return the section of a component, as in `settings.of(GrpcSettings)`."""
        section: _OfComponent = getattr(self, kind.KEY)
        return section

    def of_components(self) -> list[ComponentSection]:
        """Return the sections of all installed components."""
        return [value for value in msgspec.structs.astuple(self) if isinstance(value, ComponentSection)]

    def without_components(self) -> "Settings":
        """Return only the core's sections, which an HTTP worker can unpickle without importing any component."""
        return Settings(**{name: getattr(self, name) for name in Settings.__struct_fields__})

    def node(self, node_id: str | None) -> NodeSettings:
        """Return the settings of one node. In a cluster of one node, `node_id` may be None.

        Raises:
            ConfigError: No node has this id, or the id is None and there are several nodes.
        """
        for node in self.nodes:
            if node.node_id == node_id or (node_id is None and len(self.nodes) == 1):
                return node
        known = ", ".join(node.node_id for node in self.nodes)
        if node_id is None:
            raise ConfigError(f"it is not clear which node this is; give --node and one of: {known}")
        raise ConfigError(f"there is no node {node_id!r} in initial_cluster.nodes; use one of: {known}")

    def refuse_open_listeners(self) -> None:
        """Raise ConfigError if a node would serve data to other machines without credentials, and without consent."""
        keys = [key for section in self.of_components() for key in section.anonymous_listeners()]
        if self.native.anonymous or (self.s3.enabled and self.s3.anonymous):
            keys += ["bind_addr", "tls_bind_addr", "grpc_bind_addr"]
        for node, key in product(() if self.access.anonymous_from_network else self.nodes, keys):
            if (address := getattr(node, key)) and address.host and not is_loopback(address.host):
                raise ConfigError(
                    f"{key} of {node.node_id} is {address}, where `anonymous` would let other machines read and delete "
                    "everything; remove `anonymous` and use credentials (docs/operate/security.md), listen on "
                    "127.0.0.1, or set access.anonymous_from_network if you trust the whole network"
                )

    def validated(self, source: Source) -> Self:
        nodes = tuple(map(self._with_disk, self.nodes))
        check_nodes(source.at("initial_cluster"), nodes)
        founders = sum(not node.is_added for node in nodes)
        limits = self.limits
        if len(nodes) > 1 and not source.has("limits.lame_duck_s"):
            limits = replace(limits, lame_duck_s=LAME_DUCK_S)
        self._check_addresses(source)
        self._check_storage(source)
        for section in self.of_components():
            section.check_cluster(source.at(section.KEY), self)
        return replace(
            self,
            nodes=nodes,
            replication=self.replication.for_cluster(source.at("initial_cluster.replication"), founders),
            bodies=self._validated_bodies(source),
            limits=limits,
        )

    def _with_disk(self, node: NodeSettings) -> NodeSettings:
        root = self.storage.path
        return node if node.disks or root is None else replace(node, disks=(DiskSettings(root / node.node_id),))

    def _check_addresses(self, source: Source) -> None:
        listens = any(node.tls_bind_addr for node in self.nodes)
        if listens and not self.tls:
            source.error("tls", "missing", "a node has a tls_bind_addr; give certificate_file and key_file here")
        if self.tls and not listens:
            source.error("tls", "set", "no node of initial_cluster.nodes has a tls_bind_addr; add one, as 0.0.0.0:8443")
        if self.peer_tls and (without := ", ".join(node.node_id for node in self.nodes if not node.peer_bind_addr)):
            source.error("peer_tls", "set", f"{without} must have a peer_bind_addr, as TLS needs a port of its own")
        self.registry.gossip.check_seeds(source.at("registry.gossip"), self.nodes)
        ids = [node.node_id for node in self.nodes]
        for name in sorted(self.routes.keys() - ids):
            source.error(f"routes.{name}", "an unknown key", suggest(name, ids))

    def _check_storage(self, source: Source) -> None:
        several = ", ".join(node.node_id for node in self.nodes if len(node.disks) > 1)
        if self.storage.engine == "memory" and several:
            source.error("storage.engine", "memory", f"but {several} has several disks, which it cannot use; give one")
        if self.init_scan.enabled and self.archive.kind == "none":
            remedy = "there is nothing to import without an origin; give archive.archive_type"
            source.error("init_scan.enabled", "true", remedy)
        if self.site.epoch and not self.site.url and self.archive.kind == "none":
            source.error("site.url", "missing", "without the section `archive`, name an origin, as s3://bucket/")

    def _validated_bodies(self, source: Source) -> BodySettings:
        bodies, storage, archive = self.bodies, self.storage, self.archive
        if storage.is_coded or source.has("storage.erasure"):
            if bodies.code:
                key = "enable_erasure_coding" if storage.is_coded else "storage.erasure"
                source.error(key, "set", "but all objects have a code already, in bodies; give only one")
            bodies = replace(bodies, rs=ReedSolomon(storage.data_blocks, storage.parity_blocks))
        bodies.check_cluster(source.at("bodies"), len(self.nodes), sum(len(node.disks) for node in self.nodes))
        for prefix in sorted({"", *bodies.codes, *(rule.prefix for rule in archive.rules)}):
            is_shipped = mode_by_rules(archive.rules, prefix, archive.mode) != "none"
            if archive.evict and is_shipped and (code := bodies.code_of(prefix)):
                remedy = "but shards are never evicted; replicate these paths, or do without archive.evict"
                source.error("bodies", f"{code} for {prefix or 'all paths'}", remedy)
        return bodies
