"""Amberio's tables of a scenario file: `[cluster]`, `[origin]` or `[shared_origin]`, and `[workload]` or `operations`.

`[origin]` uses the same names as the nodes' configuration. The scenarios in `written` are all of this kind.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from functools import cache
from pathlib import Path
from typing import Final

from checker.support.resources import package_directory, spec_file
from tracegen.amberio import MANIFEST_NAME
from tracegen.amberio.scenarios import operations
from tracegen.amberio.scenarios.codes import read_code
from tracegen.amberio.scenarios.operations import Listed
from tracegen.backends.origin_flaws import FLAWS
from tracegen.core.errors import ScenarioError
from tracegen.core.nemesis import Capability
from tracegen.core.reading import TableReader
from tracegen.core.scenario import Scenario
from tracegen.faults.registry import needs_of
from tracegen.runner.scenario_file import parse_scenario, read_toml, scenario_path

CLUSTER_VERSION: Final = 8
"""The cluster version of this release. It is repeated here, because mutants are applied before `impl` is imported."""
SCENARIOS: Final = package_directory("tracegen.amberio.scenarios") / "written"
KINDS: Final = ("none", "s3", "directory")
SCOPES: Final = ("cluster", "bucket")
MODES: Final = ("none", "write_through", "write_back")
BYTES_MAX: Final = 2**50
RULES_MAX: Final = 64
HOLDS_MAX: Final = 1000
REQUEST_LIFETIME_S_MAX: Final = 900.0
"""The time for which S3 accepts a request after it was signed."""
REFUSED_AGAIN_S: Final = 2.0
"""The delay before nodes retry an upload that the origin refused. The audit at the end of a run waits for this."""
OF_THE_HARNESS: Final = ("archive_type", "s3", "directory", "key_prefix")
"""The keys of the nodes' section `archive` that the harness sets itself, and that a scenario must not set."""

IMPORT_PAGE: Final = 4
"""The page size with which nodes list the origin to find buckets. It is small so that they need several pages."""
KEY_PREFIX: Final = "cluster/"
"""The prefix of all keys in the origin. Nodes must not assume that the whole bucket is theirs."""

Knob = str | int | float | bool


@dataclass(frozen=True)
class ModeRule:
    """A rule that sets the origin mode, such as "write_back", of paths with a prefix. The longest match wins."""

    prefix: str
    mode: str


@dataclass(frozen=True)
class OriginShape:
    """The table `[origin]` of a scenario, which describes the external store to which the cluster uploads objects.

    Attributes:
        kind: "s3", "directory", or "none" for a cluster without an origin.
        mode: "write_through", "write_back" or "none", for all paths that match no rule.
        rules: The modes of paths with certain prefixes.
        lag_bytes_max: The number of bytes that may await upload on a node, or 0 for the server's default.
        evict_above_bytes: The nodes' `cache.size_bytes`, with `archive.evict` enabled, or 0 to evict nothing.
        request_lifetime_s: The time for which a sent request can still take effect. Nodes are configured with it, and
            the origin refuses older requests, as S3 does by their signature.
        holds: The number of keys that already have an object in the origin, which the cluster imports.
        settings: Further options for the section `archive` of the nodes' configuration, passed on unchanged.
        scope: "cluster" to name the origin in the nodes' section `archive`, or "bucket" to attach the scenario's bucket
            to the same location, as `amberio origin attach` does.
    """

    kind: str = "none"
    mode: str = "none"
    rules: tuple[ModeRule, ...] = ()
    lag_bytes_max: int = 0
    evict_above_bytes: int = 0
    request_lifetime_s: float = 5.0
    holds: int = 0
    settings: Mapping[str, Knob] = field(default_factory=dict)
    scope: str = "cluster"

    @property
    def is_there(self) -> bool:
        return self.kind != "none"

    @property
    def is_attached(self) -> bool:
        """Whether the origin is attached to the scenario's bucket, instead of configured for the whole cluster."""
        return self.scope == "bucket"

    @property
    def looks_up(self) -> bool:
        """Whether nodes ask the origin for keys of which the cluster has no record."""
        return self.is_attached or self.holds > 0

    def mode_of(self, path: str) -> str:
        """Return the origin mode of a path: that of the rule with the longest matching prefix, or else `mode`."""
        matching = [rule for rule in self.rules if path.startswith(rule.prefix)]
        return max(matching, key=lambda rule: len(rule.prefix)).mode if matching else self.mode

    def node_config(self, place: Mapping[str, object]) -> dict[str, object]:
        """Return the section `archive` of a node's configuration.

        `place` has the section's entry "s3" or "directory", which says where the node reaches the origin.
        """
        config: dict[str, object] = {"archive_type": self.kind, "mode": self.mode, "key_prefix": KEY_PREFIX, **place}
        if self.rules:
            config["rules"] = [{"prefix": rule.prefix, "mode": rule.mode} for rule in self.rules]
        if self.evict_above_bytes:
            config["evict"] = True
        limits = {"request_lifetime_s": self.request_lifetime_s, "quarantine_retry_s": REFUSED_AGAIN_S}
        if self.lag_bytes_max:
            limits["lag_bytes_max"] = self.lag_bytes_max
        return {**({} if self.is_attached else config), **limits, **self.settings}

    def sections(self, place: Mapping[str, object]) -> dict[str, object]:
        """Return all top-level sections of a node's configuration that concern the origin, by name.

        `place` has the entry "s3" or "directory" of the section `archive`, which says where the node reaches the
        origin.
        """
        scan = {"enabled": self.holds > 0 and not self.is_attached, "page_size": IMPORT_PAGE}
        cache = {"cache": {"size_bytes": self.evict_above_bytes}} if self.evict_above_bytes else {}
        return {"archive": self.node_config(place), "init_scan": scan, "recovery": {"enabled": False}, **cache}


NO_ORIGIN: Final = OriginShape()


def read_origin(reader: TableReader, key_prefix: str) -> OriginShape:
    """Parse the table `[origin]` of a scenario. Errors are recorded in `reader` instead of being raised.

    `key_prefix` is the common prefix of the scenario's keys. A rule that can match no such key is an error.
    """
    usual = OriginShape()
    kind = reader.choice("kind", usual.kind, KINDS)
    if kind == "none":
        for key in reader.keys:
            if key != "kind":
                reader.error(key, "does nothing without an origin", 'leave it out, or use kind = "s3"')
        return NO_ORIGIN
    rules = tuple(_rule(entry, key_prefix) for entry in reader.tables("rules"))
    if len(rules) > RULES_MAX:
        reader.error("rules", f"has {len(rules)} rules", f"use {RULES_MAX} at most")
    mode = reader.choice("mode", "none" if rules else None, MODES)
    is_set = reader.has("mode") or rules
    if is_set and mode == "none" and all(rule.mode == "none" for rule in rules):
        reader.error("mode", "is 'none'", "nothing would go to the origin: use write_through or write_back, or a rule")
    shape = OriginShape(
        kind=kind,
        mode=mode,
        rules=rules,
        lag_bytes_max=reader.integer("lag_bytes_max", usual.lag_bytes_max, 0, BYTES_MAX),
        evict_above_bytes=reader.integer("evict_above_bytes", usual.evict_above_bytes, 0, BYTES_MAX),
        request_lifetime_s=reader.number("request_lifetime_s", usual.request_lifetime_s, 0.1, REQUEST_LIFETIME_S_MAX),
        holds=reader.integer("holds", usual.holds, 0, HOLDS_MAX),
        settings=_settings(reader.table("settings")),
        scope=reader.choice("scope", usual.scope, SCOPES),
    )
    if shape.is_attached and kind != "s3":
        reader.error("scope", "is 'bucket'", 'the harness attaches only S3 origins: use kind = "s3"')
    reader.finish()
    return shape


def _rule(reader: TableReader, key_prefix: str) -> ModeRule:
    prefix = reader.text("prefix")
    if prefix and not prefix.startswith(key_prefix) and not key_prefix.startswith(prefix):
        reader.error("prefix", f"is {prefix!r}", f"no key has this prefix: they all begin with {key_prefix!r}")
    rule = ModeRule(prefix, reader.choice("mode", None, MODES))
    reader.finish()
    return rule


_NAME: Final = re.compile("[a-z][a-z0-9_]*")
_FIELDS: Final = ("mode", "rules", "lag_bytes_max", "evict_above_bytes", "request_lifetime_s", "holds")


def _settings(reader: TableReader) -> dict[str, Knob]:
    """Parse the table `[origin.settings]`, whose server options only the server validates, when it starts."""
    found: dict[str, Knob] = {}
    for key in reader.keys:
        if key in _FIELDS:
            reader.error(key, "has a key of its own", f"set {key} in [origin]")
        elif key in OF_THE_HARNESS:
            reader.error(key, "is set by the harness", "leave it out; use origin.kind")
        elif not _NAME.fullmatch(key):
            reader.error(key, "is not a valid setting name", "use lower-case letters, digits and _")
        else:
            found[key] = reader.knob(key)
    return found


@dataclass(frozen=True)
class SharedOriginShape:
    """The table `[shared_origin]` of a scenario, in which the cluster caches an S3 bucket that others also write to.

    The workload is in `shared_origin/buckets.py`. Faults of the origin affect the nodes' requests to that bucket.

    Attributes:
        ttl_s: The time for which a cached entry is trusted.
        serves_stale: Whether nodes may serve expired entries while the origin is unavailable.
        cache_bytes: The nodes' `cache.size_bytes`.
        flaw: The store's deviation from S3, as a name in `FLAWS`.
        sends_events: Whether the origin notifies the cluster of the other writer's changes.
        pins: Whether the first bucket is pinned from the start. Otherwise, operators also remove their pins.
    """

    ttl_s: float
    serves_stale: bool
    cache_bytes: int
    flaw: str = "none"
    sends_events: bool = False
    pins: bool = False


OF_SHARED: Final = (
    "clients_per_node",
    "loop",
    "think_ms",
    "keys",
    "hot_keys",
    "hot_share",
    "deadline_s",
    "repeat_share",
    "sizes",
)
"""The fields of a workload that apply to shared buckets."""


def _shared_origin(reader: TableReader) -> SharedOriginShape:
    shape = SharedOriginShape(
        reader.number("ttl_s", 1.0, 0.0, 3600.0),
        reader.flag("serves_stale", False),
        reader.integer("cache_bytes", 2**26, 2**16, BYTES_MAX),
        reader.choice("flaw", "none", tuple(FLAWS)),
        reader.flag("sends_events", False),
        reader.flag("pins", False),
    )
    reader.finish()
    return shape


APIS: Final = tuple(operations.KINDS_OF)
VERSIONING: Final = ("off", "enabled", "suspended")
NODES_MAX: Final = 16
DISKS_MAX: Final = 8
KEYS_MAX: Final = 1000  # one page of a listing can hold them all
FOLDER_EVERY: Final = 4
"""The interval at which a key is nested below the previous key, such as "k002/3" below "k002"."""
SIZE_BYTES_MAX: Final = operations.SIZE_BYTES_MAX
KEPT_S: Final = 24 * 3600.0
PARTS_EVERY_S_MIN: Final = 0.05
SLOTS_MAX: Final = 65_536
_INSPECTING_STEPS: Final = ("emptied", "only", "weigh slots", "note parts", "audit", "find copies")
_NOT_USED_ON: Final = {
    "process": {Capability.FILLABLE_DISK, Capability.SLOW_DISK, Capability.CLOCK},
    "docker": {Capability.SLOW_DISK},
}
"""The capabilities that Amberio's scenarios cannot use on each backend, even if the backend has them.

Their scenarios expect a disk that reports being full, waits in virtual time, or the image's libfaketime.
"""


@dataclass(frozen=True)
class ClusterShape:
    """The table `[cluster]` of a scenario: the size of the cluster, and its replication and storage settings.

    Attributes:
        nodes: The number of nodes, including spares. They are named n1, n2 and so on.
        factor: The number of replicas of each object.
        min_write_replicas: The write quorum.
        heal_every_s: The interval at which a node looks for writes that it has missed, or 0 for never.
        disks_per_node: The number of disks. If there are several, a disk fault affects only one of them.
        parts_grace_s: The time for which a part must be unreferenced before it is collected, or 0 for the server's
            default.
        tombstone_grace_s: The minimum age at which tombstones are collected, or 0 to keep them. It also determines how
            often a node looks for them.
        slots: The number of slots, or 0 for the backend's default. Paths in one slot share identical parts.
        limits: "usual", or "small" to scale down pages, queues, parts and memory by the seed (`sim/small_limits.py`).
            Clients then also transfer bodies slowly or hang up midway. "small" needs the simulator.
        racks: The number of racks, to which nodes are assigned in turn, or 0 for one rack for each node.
        feature: "none", or "failure_detector" to end a simulated run of three or more nodes with
            `sim/audits/failure_detector.py`.
        spares: The number of nodes, counted from the last, that are not members at first.
        changes: A script of membership changes (`cluster/procedures/script.py`), or "none".
        engine: The nodes' `storage.engine`. If it is "memory", each kill loses a disk, and audits do not look for
            parts.
        code: The erasure code for bodies above 64 KiB, such as "rs 4+2" (`codes.py`), or "none".
        later_code: The code that a node uses after a restart, so that bodies are converted, or "same". A change needs
            the simulator.
        version: The initial cluster version, for the faults of `tracegen/faults/upgrade.py`. Unless it is 0, the nodes
            run the made-up next release (cluster/next_release.py), or are upgraded to it.
    """

    nodes: int = 3
    factor: int = 3
    min_write_replicas: int = 2
    heal_every_s: float = 1.0
    disks_per_node: int = 1
    parts_grace_s: float = 0.0
    tombstone_grace_s: float = 0.0
    slots: int = 0
    limits: str = "usual"
    racks: int = 0
    feature: str = "none"
    spares: int = 0
    changes: str = "none"
    engine: str = "sqlite"
    code: str = "none"
    later_code: str = "same"
    version: int = 0

    def rack_of(self, node: str) -> str:
        """Return the name of a node's rack. Each rack is named after its first node."""
        return self.node_ids[self.node_ids.index(node) % (self.racks or self.nodes)]

    @property
    def parts_every_s(self) -> float:
        """The interval at which a node looks for unreferenced parts of bodies to delete."""
        return max(self.parts_grace_s / 2, PARTS_EVERY_S_MIN)

    @property
    def tombstones(self) -> tuple[float, float]:
        """The minimum age of tombstones that are collected, and how often a node looks for them, in seconds."""
        return (self.tombstone_grace_s, self.tombstone_grace_s / 4) if self.tombstone_grace_s else (KEPT_S, KEPT_S)

    @property
    def founders(self) -> tuple[str, ...]:
        """The nodes that the cluster is initialised with."""
        return self.node_ids[: self.nodes - self.spares]

    @property
    def node_ids(self) -> tuple[str, ...]:
        return tuple(f"n{number}" for number in range(1, self.nodes + 1))


@dataclass(frozen=True)
class SizeRange:
    """A range from which body sizes are drawn uniformly. `weight` is its relative frequency among all ranges."""

    weight: float
    min_bytes: int
    max_bytes: int


@dataclass(frozen=True)
class LoadShape:
    """The table `[workload]` of a scenario, which describes the random operations of the clients.

    Attributes:
        api: "native", or "s3" with one bucket.
        versioning: The S3 bucket's versioning: "off", "enabled" or "suspended".
        loop: "closed" if a client waits for each response and then pauses for `think_ms` on average. "open" if
            operations arrive at `rate_per_s` over all clients, however slow the responses are. "lockstep" if all idle
            clients begin an operation at almost the same moment, every `think_ms`.
        keys: The number of keys.
        hot_keys: The number of keys that together receive the fraction `hot_share` of the operations.
        roam: The fraction of operations that a client sends to a node other than its own.
        deadline_s: The timeout of each attempt.
        retries: The maximum number of retries after an unknown outcome.
        wait_max_s: The time within which an operation must succeed at a node that no fault has hit (`audits.py`), or 0
            for no such check.
        settings_every_s: The interval at which one S3 client changes the bucket's settings while others read them at
            every node, or 0 for never.
        mix: The weight of each kind of operation.
        parts_max: The maximum number of parts in a multipart upload.
        repeat_share: The fraction of puts that send bytes which were written before, to any key.
        sizes: The distribution of body sizes.
    """

    api: str = "native"
    versioning: str = "off"
    clients_per_node: int = 3
    loop: str = "closed"
    rate_per_s: float = 200.0
    think_ms: float = 10.0
    keys: int = 40
    hot_keys: int = 4
    hot_share: float = 0.4
    roam: float = 0.2
    deadline_s: float = 0.7
    retries: int = 2
    wait_max_s: float = 0.0
    settings_every_s: float = 0.0
    mix: Mapping[str, float] = field(default_factory=lambda: {"put": 40.0, "get": 50.0, "delete": 4.0, "list": 1.0})
    parts_max: int = 1
    repeat_share: float = 0.0
    sizes: tuple[SizeRange, ...] = (SizeRange(95, 16, 2000), SizeRange(5, 66_000, 200_000))

    @property
    def has_parts(self) -> bool:
        """Whether some bodies exceed 64 KiB, and so are too large to be stored inline."""
        return any(size.max_bytes > 64 * 1024 for size in self.sizes)

    @property
    def key_names(self) -> tuple[str, ...]:
        """The names of all keys, hot keys first. Some are nested as in a folder: "k000", "k001", "k002", "k002/3"."""
        return tuple(
            f"k{number - 1:03}/{number}" if number % FOLDER_EVERY == FOLDER_EVERY - 1 else f"k{number:03}"
            for number in range(self.keys)
        )


@dataclass(frozen=True)
class AmberioScenario(Scenario):
    """A test scenario for Amberio, which adds the cluster, the origin and the clients' load to the common faults.

    If `operations` lists the load explicitly, only the fields of `workload` in `OF_LISTED` apply, such as the API and
    the timeouts.
    """

    cluster: ClusterShape = field(default_factory=ClusterShape)
    workload: LoadShape = field(default_factory=LoadShape)
    operations: tuple[Listed, ...] = ()
    prefix: str = ""
    origin: OriginShape = NO_ORIGIN
    shared_origin: SharedOriginShape | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "nodes", self.cluster.node_ids)

    @property
    def is_scripted(self) -> bool:
        return bool(self.operations)

    @property
    def origin_lifetime_s(self) -> float | None:
        if self.shared_origin:
            return REQUEST_LIFETIME_S_MAX
        return self.origin.request_lifetime_s if self.origin.kind == "s3" else None

    def event_kinds(self) -> tuple[str, ...]:
        return _events_of_manifests()

    def tables(self) -> dict[str, object]:
        load = _without_defaults(self.workload, LoadShape(), "deadline_s")
        if {"keys", "hot_keys", "hot_share"} & load.keys():  # their defaults depend on each other
            load |= {name: getattr(self.workload, name) for name in ("keys", "hot_keys", "hot_share")}
        applying = OF_SHARED if self.shared_origin else OF_LISTED if self.operations else load
        return {
            "prefix": self.prefix,
            "operations": list(_operation_tables(self.operations)),
            "cluster": asdict(self.cluster),
            "origin": _without_defaults(self.origin, NO_ORIGIN, "mode") if self.origin.is_there else {},
            "shared_origin": asdict(self.shared_origin) if self.shared_origin else {},
            "workload": {name: value for name, value in load.items() if name in applying},
        }

    def unsupported_on(self, backend: str) -> Iterator[str]:
        shape, is_real = self.cluster, backend != "sim"
        yield from (name for name, needs in needs_of(self).items() if needs in _NOT_USED_ON.get(backend, ()))
        unsupported = {
            "small limits": shape.limits == "small" and is_real,
            "a later code": shape.later_code != "same" and is_real,
            "the audit of the failure detector": shape.feature != "none" and is_real,
            "steps that inspect nodes": is_real and any(step in shape.changes for step in _INSPECTING_STEPS),
        }
        yield from (what for what, is_used in unsupported.items() if is_used)

    @property
    def keys(self) -> tuple[str, ...]:
        """All keys that clients use, the most used first."""
        names = operations.keys(self.operations) if self.operations else self.workload.key_names
        return tuple(self.key_prefix + name for name in names)

    @property
    def key_prefix(self) -> str:
        """The prefix of all keys: the scenario's name and a slash by default."""
        return self.prefix or f"{self.name}/"

    @property
    def bucket(self) -> str:
        """The bucket of S3 clients: the part of the key prefix before its first slash."""
        return self.key_prefix.partition("/")[0]


@cache
def _events_of_manifests() -> tuple[str, ...]:
    files = spec_file(MANIFEST_NAME).parents[1].glob("*/*.toml")
    names = (re.findall(r"^\[event\.(\w+)\]", file.read_text(encoding="utf-8"), re.MULTILINE) for file in files)
    return tuple(sorted(set().union(*names)))


def scenario_files() -> list[Path]:
    """Return the files of the built-in scenarios for Amberio, omitting those that name another plug-in."""
    return [path for path in SCENARIOS.glob("*/*.toml") if "system" not in read_toml(path)]


def names() -> list[str]:
    """Return the names of the built-in scenarios for Amberio, sorted by group and then by name."""
    found = [load(path) for path in scenario_files()]
    return [scenario.name for scenario in sorted(found, key=lambda found: (found.group, found.name))]


def find(name_or_path: str) -> AmberioScenario:
    """Load a built-in scenario by name, or a scenario file. Raise `ScenarioError` if it is missing or invalid."""
    return load(scenario_path(name_or_path, SCENARIOS))


def load(path: Path) -> AmberioScenario:
    """Read and validate a scenario's TOML file. If it is invalid, raise `ScenarioError` with a line for each error."""
    return parse(read_toml(path), path)


def parse(table: Mapping[str, object], path: Path) -> AmberioScenario:
    """Validate the decoded TOML of the scenario file `path`, and return the scenario.

    Raises:
        ScenarioError: The scenario is invalid, or is meant for a plug-in's own clients. Each error has its own line.
    """
    if table.get("system", "amberio") != "amberio" or "rotation" in table or "clients" in table:
        raise ScenarioError(f"{path}: is for a plug-in's own clients; use `tracegen run` or `tracegen replay`")
    return parse_scenario(table, path, read_tables)


def read_tables(reader: TableReader, common: Scenario) -> AmberioScenario:
    """Return the scenario `common`, extended by Amberio's own tables, such as `[cluster]` and `[workload]`.

    Errors are recorded in `reader` instead of being raised.
    """
    cluster = _cluster(reader.table("cluster"))
    workload = _workload(reader.table("workload"), is_listed=reader.has("operations"))
    kinds = operations.KINDS_OF[workload.api]
    prefix = reader.text("prefix", "-") if reader.has("prefix") else ""
    origin = read_origin(reader.table("origin"), prefix or f"{common.name}/")
    scenario = AmberioScenario(
        **vars(common),
        cluster=cluster,
        workload=workload,
        operations=operations.read_all(reader.tables("operations"), cluster.node_ids, common.duration_s, kinds),
        prefix=prefix,
        origin=origin,
        shared_origin=_shared_origin(reader.table("shared_origin")) if reader.has("shared_origin") else None,
    )
    unused = _without_defaults(workload, LoadShape(), "").keys() - OF_SHARED
    if scenario.shared_origin and (origin.is_there or scenario.operations or unused):
        remedy = f"leave out [origin] and operations, and of [workload] all but {', '.join(OF_SHARED)}"
        reader.error("shared_origin", "has clients of its own", remedy)
    if scenario.shared_origin and workload.loop == "open":
        reader.error("workload.loop", "is 'open'", "the clients of a shared origin wait for responses: leave it out")
    if (workload.api == "s3" or origin.is_attached) and not _BUCKET.fullmatch(scenario.bucket):
        key = "prefix" if scenario.prefix else "name"
        reader.error(key, f"makes {scenario.bucket!r} the bucket", "use 3 to 63 lower-case letters, digits and hyphens")
    if not cluster.version and {Capability.RELEASES, Capability.VERSIONS} & {*needs_of(scenario).values()}:
        reader.error("cluster.version", "is missing", f"give this release's version, {CLUSTER_VERSION}")
    if cluster.version not in (0, CLUSTER_VERSION):
        reader.error("cluster.version", f"is {cluster.version}", f"give this release's version, {CLUSTER_VERSION}")
    if origin.holds and (wrong := _no_import(scenario)):
        reader.error("origin.holds", f"is {origin.holds}", wrong)
    return scenario


def _no_import(scenario: AmberioScenario) -> str:
    """Return why a scenario cannot begin with existing objects in its origin, or "" if it can."""
    if scenario.origin.kind != "s3":
        return 'the harness only puts objects into an S3: use kind = "s3"'
    return ""


def _cluster(reader: TableReader) -> ClusterShape:
    nodes = reader.integer("nodes", 3, 1, NODES_MAX)
    factor = reader.integer("factor", min(3, nodes), 1, NODES_MAX)
    if factor > nodes:
        reader.error("factor", f"is {factor}", f"there are {nodes} nodes: use 1 to {nodes}")
    least = reader.integer("min_write_replicas", factor // 2 + 1, 1, NODES_MAX)
    if least > factor:
        reader.error("min_write_replicas", f"is {least}", f"the factor is {factor}: use 1 to {factor}")
    shape = ClusterShape(
        nodes,
        factor,
        least,
        heal_every_s=reader.number("heal_every_s", ClusterShape().heal_every_s, 0.0, 3600.0),
        disks_per_node=reader.integer("disks_per_node", 1, 1, DISKS_MAX),
        parts_grace_s=reader.number("parts_grace_s", ClusterShape().parts_grace_s, 0.0, 86_400.0),
        tombstone_grace_s=reader.number("tombstone_grace_s", ClusterShape().tombstone_grace_s, 0.0, 3600.0),
        slots=reader.integer("slots", 0, 0, SLOTS_MAX),
        limits=reader.choice("limits", "usual", ("usual", "small")),
        racks=reader.integer("racks", 0, 0, NODES_MAX),
        feature=reader.choice("feature", "none", ("none", "failure_detector") if nodes >= 3 else ("none",)),
        spares=reader.integer("spares", 0, 0, max(0, nodes - factor)),
        changes=reader.text("changes", "none"),
        engine=reader.choice("engine", "sqlite", ("sqlite", "memory", "files")),
        code=read_code(reader, "code", "none"),
        later_code=read_code(reader, "later_code", "same"),
        version=reader.integer("version", 0, 0, 1000),
    )
    reader.finish()
    return shape


OF_LISTED: Final = ("api", "versioning", "deadline_s", "wait_max_s", "settings_every_s")
"""The fields of a workload that still apply to listed operations."""
_BUCKET: Final = re.compile("[a-z0-9][a-z0-9-]{1,61}[a-z0-9]")


def _workload(reader: TableReader, *, is_listed: bool) -> LoadShape:
    usual = LoadShape()
    for key in reader.keys if is_listed else ():
        if key not in OF_LISTED:
            reader.error(key, "does nothing with [[operations]]", f"leave it out; {', '.join(OF_LISTED)} counts")
    keys = reader.integer("keys", usual.keys, 1, KEYS_MAX)
    hot_keys = reader.integer("hot_keys", min(usual.hot_keys, keys), 0, KEYS_MAX)
    if hot_keys > keys:
        reader.error("hot_keys", f"is {hot_keys}", f"there are {keys} keys: use 0 to {keys}")
    api = reader.choice("api", usual.api, APIS)
    if api != "s3" and reader.has("versioning"):
        reader.error("versioning", f"does nothing for {api}", 'leave it out; it is for api = "s3"')
    workload = LoadShape(
        api=api,
        versioning=reader.choice("versioning", usual.versioning, VERSIONING),
        clients_per_node=reader.integer("clients_per_node", usual.clients_per_node, 1, 64),
        loop=reader.choice("loop", usual.loop, ("closed", "open", "lockstep")),
        rate_per_s=reader.number("rate_per_s", usual.rate_per_s, 0.1, 100_000),
        think_ms=reader.number("think_ms", usual.think_ms, 0, 60_000),
        keys=keys,
        hot_keys=hot_keys,
        hot_share=reader.number("hot_share", usual.hot_share if hot_keys else 0.0, 0, 1),
        roam=reader.number("roam", usual.roam, 0, 1),
        deadline_s=reader.number("deadline_s", usual.deadline_s, 0.05, 60),
        retries=reader.integer("retries", usual.retries, 0, 10),
        wait_max_s=reader.number("wait_max_s", usual.wait_max_s, 0, 60),
        settings_every_s=reader.number("settings_every_s", usual.settings_every_s, 0, 60),
        mix=reader.weights("mix", operations.KINDS_OF[api], usual.mix),
        parts_max=reader.integer("parts_max", usual.parts_max, 1, operations.PARTS_MAX),
        repeat_share=reader.number("repeat_share", usual.repeat_share, 0, 1),
        sizes=tuple(_size(entry) for entry in reader.tables("sizes")) or usual.sizes,
    )
    reader.finish()
    return workload


def _size(reader: TableReader) -> SizeRange:
    weight = reader.number("weight", 1.0, 0.0, 1e6)
    low = reader.integer("min_bytes", 0, 0, SIZE_BYTES_MAX)
    high = reader.integer("max_bytes", max(low, 1024), 0, SIZE_BYTES_MAX)
    if high < low:
        reader.error("max_bytes", f"is {high}", f"min_bytes is {low}: use {low} or more")
    reader.finish()
    return SizeRange(weight, low, high)


def _operation_tables(listed: Sequence[Listed]) -> Iterator[dict[str, object]]:
    """Yield the TOML table of each operation, without default values and without consecutive operation numbers."""
    last: Counter[str] = Counter()
    for operation in listed:
        yield _without_defaults(operation, Listed(0, "", "", "", op=last[operation.client] + 1), "at_s")
        last[operation.client] = operation.op


def _without_defaults(written: object, usual: object, always: str) -> dict[str, object]:
    return {name: value for name, value in vars(written).items() if name == always or value != getattr(usual, name)}
