"""The features that a seed switches on independently, and the cluster and configuration that follow from them.

Leaving most features out of each run finds more bugs than having all in every one (Groce et al., Swarm Testing, 2012).
"""

import random
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from tracegen.amberio.cluster.node_config import KEYS_FILE, NO_SECTIONS, REQUEST_S, Sections, merged
from tracegen.amberio.cluster.sim.small_limits import draw_short_heads, draw_small
from tracegen.amberio.model.identities import ISSUERS
from tracegen.amberio.model.lakehouse import WAREHOUSE
from tracegen.amberio.model.rules.browsers import WEBSITES
from tracegen.amberio.model.rules.deliveries import STORE, WEBHOOK
from tracegen.amberio.model.state import HISTORY_DAYS, LOGGED, MASTER_KEYS, PART_BYTES_MIN, State, origin_mode
from tracegen.amberio.model.steps import DAY_S, ROOT
from tracegen.amberio.scenarios.scenario import NO_ORIGIN, ClusterShape, OriginShape
from tracegen.core.errors import HarnessError

JOBS_EVERY_S: Final = 0.5
CLUSTER_LIFECYCLE: Final[Sections] = {"s3": {"rules": {"lifecycle_every_s": 2 * JOBS_EVERY_S}}}
"""The configuration that makes lifecycle passes less frequent on several nodes.

Each pass of each node scans all nodes, which takes much of a simulation's time.
"""
DURABLE: Final = {"engine": "sqlite"}
"""The `shape` of a feature that restarts nodes. Without it, a single node keeps everything in memory."""
MACHINES: Final = ("n1", "n2", "n3", "n4")
"""The nodes of a run with the feature `membership` or `resizing`. Any that are not members are spares."""
DISKS: Final = 4
"""The number of disks per node with the feature `disk_changes`: one more than a single node's code needs."""
FENCE_LEASE_S: Final = 2.0
DOMAIN: Final = "s3.test"
_TARGET: Final = {"accounts": ["*"], "url": "http://targets.test", "allow_http": True}
TARGETS: Final = [
    {**_TARGET, "name": WEBHOOK},
    {**_TARGET, "name": STORE, "kind": "s3", "access_key_id": ROOT, "secret_access_key": f"secret-of-{ROOT}"},
]
COMMON: Final[Sections] = {
    "s3": {
        "anonymous": False,
        "credentials_file": KEYS_FILE,
        "simple_keys": True,
        "customer_keys_without_tls": True,
        "part_bytes_min": PART_BYTES_MIN,
        "domains": [DOMAIN],
    },
    "advanced": {"cache_metadata_bytes_min": 2**30},  # the model must know: see the feature `forgotten_registers`
    "native": {"anonymous": False},
    "recovery": {"enabled": True, "lease_s": FENCE_LEASE_S},
    "monitoring": {"anonymous": ["healthz"]},
    "encryption": {"keys": [{"name": name, "secret": f"{name:-<43}1"} for name in MASTER_KEYS]},
}
ORIGIN_REQUEST_S: Final = 2.0
LOG: Final[Sections] = {
    "log": {
        **{"backend": "etcd", "etcd": {"endpoints": ["http://log.test"]}, "buckets": list(LOGGED)},
        **{"retention_s": HISTORY_DAYS * DAY_S, "lease_s": 2, "ship_every_s": 0.5, "trim_after_s": 0.5},
        **{"fanout": 3, "hot_bytes": 20_000, "pool_bytes": 100_000, "drill_every_s": 10},
    },
    "storage": {"wal": {"segment_bytes": 100_000}},
}
SHORT_PAGES: Final[Sections] = {
    "advanced": {
        **dict.fromkeys(("list_page_paths", "versions_page_paths", "scan_page_rows", "job_page_rows"), 3),
        **{"seek_page_paths": 2, "scan_deletions_max": 2, "scan_bytes_max": 1600},
    }
}
NO_MEMORY_CACHES: Final[Sections] = {
    "limits": {"cache_bytes": 2},
    "advanced": {"hot_pieces_bytes_max": 0, "shard_lookups_max": 0, "cache_memory_bytes": 1},
}
"""The configuration that sends reads to the disks, so that they notice what a collector has wrongly deleted."""


class Feature(NamedTuple):
    """An optional aspect of a generated run, such as versioning or faults.

    Attributes:
        share: The probability that a seed selects the feature.
        sections: The settings that the feature adds to the nodes' configuration.
        is_configured: Whether the feature applies to all requests of a run, and not just to the steps that use it.
        needs: The features that the run must also have. They must come earlier in `FEATURES`.
        excludes: The features that the run must not have. They must come earlier in `FEATURES`.
    """

    share: float = 0.4
    sections: Sections = NO_SECTIONS
    is_configured: bool = False
    needs: tuple[str, ...] = ()
    excludes: tuple[str, ...] = ()
    nodes_min: int = 1
    shape: Mapping[str, Any] = NO_SECTIONS
    """The fields of `ClusterShape` that the feature overrides."""


FEATURES: Final[Mapping[str, Feature]] = {
    # -- clients and faults
    "retries": Feature(),
    "concurrency": Feature(0.6),
    "phases": Feature(0.6, is_configured=True),
    "reads_after_writes": Feature(0.5, is_configured=True),
    "locality": Feature(0.3),
    "every_action": Feature(0.3, is_configured=True),  # each permitted operator action is taken, however rare it is
    "faults": Feature(0.8, nodes_min=3),
    "triggers": Feature(0.5, needs=("faults",), nodes_min=3),  # faults wait for trace events
    "rivals": Feature(0.5, needs=("concurrency",)),  # so do concurrent writes
    "full_disks": Feature(0.2, nodes_min=3),
    # -- objects
    "versioning": Feature(0.6),
    "uploads": Feature(0.5),
    "copies": Feature(0.5),
    "large_bodies": Feature(0.6),
    "awkward_keys": Feature(),
    "metadata": Feature(),
    "tags": Feature(0.5),
    "checksums": Feature(),
    "conditions": Feature(),
    "encryption": Feature(),
    "object_lock": Feature(),
    "select": Feature(0.3),
    "invalid_input": Feature(),
    # -- access
    "policies": Feature(),
    "acls": Feature(),
    "users": Feature(0.5),
    "groups": Feature(),
    "managed_policies": Feature(),
    "sessions": Feature(),
    "web_identity": Feature(sections={"access": {"oidc_issuers": list(ISSUERS)}}),
    "tenants": Feature(),
    "signatures": Feature(),
    # -- rules of buckets
    "days": Feature(0.5),
    "bucket_settings": Feature(0.3),
    "lifecycle": Feature(sections={"s3": {"rules": {"lifecycle_every_s": JOBS_EVERY_S}}}),
    "targets": Feature(0.55, {"s3": {"rules": {"targets": TARGETS, "deliver_every_s": JOBS_EVERY_S / 2}}}),
    "notifications": Feature(0.6, needs=("targets",)),
    "replication": Feature(0.8, needs=("targets", "versioning")),
    "cors": Feature(0.25),
    "websites": Feature(0.3, {"s3": {"website_domains": [WEBSITES]}}),
    "access_logs": Feature(0.25, {"s3": {"rules": {"access_logs_every_s": JOBS_EVERY_S}}}),
    # -- other APIs
    "forms": Feature(0.3),
    "grpc": Feature(0.3, {"grpc": {"enabled": True}}),
    "native": Feature(),
    "outside_buckets": Feature(0.5, needs=("native",)),
    # -- administration
    "volumes": Feature(0.3),
    "quotas": Feature(0.3),
    "rate_limits": Feature(0.25),
    "audit": Feature(0.3, {"audit": {"objects": True}}, is_configured=True),
    # -- lakehouse
    "tables": Feature(0.33),
    "sharing": Feature(0.8, needs=("tables",)),
    # -- storage
    "archive": Feature(0.5, is_configured=True),
    "directory_archive": Feature(0.25, is_configured=True, needs=("archive",)),
    "write_through": Feature(0.35, is_configured=True, needs=("archive",)),
    "write_back": Feature(0.7, is_configured=True, needs=("archive",), excludes=("write_through",)),
    "eviction": Feature(0.6, is_configured=True, needs=("archive",)),
    "log_tier": Feature(0.55, LOG, is_configured=True, needs=("archive",), shape=DURABLE),
    "log_follower": Feature(0.4, {"log": {"followers": ["n3"]}}, is_configured=True, needs=("log_tier",), nodes_min=3),
    "logged_tables": Feature(
        0.9, {"log": {"buckets": [*LOGGED, WAREHOUSE]}}, is_configured=True, needs=("log_tier", "tables")
    ),
    "archive_faults": Feature(needs=("archive",), excludes=("directory_archive",)),
    "origins": Feature(0.25),
    "small_cache": Feature(0.4, {"cache": {"size_bytes": 300_000}}, is_configured=True, needs=("origins",)),
    "backups": Feature(0.25),
    # -- nodes
    "restarts": Feature(0.3, shape=DURABLE),
    "administration": Feature(),
    "key_rotation": Feature(0.3, {"encryption": {"rotation_grace_s": REQUEST_S + 1}}),
    "disk_backups": Feature(0.25, excludes=("archive",), shape=DURABLE),
    "wrong_clocks": Feature(0.2, nodes_min=3),
    "repairs": Feature(nodes_min=3),
    "membership": Feature(nodes_min=3),
    "several_disks": Feature(0.15, is_configured=True, shape={**DURABLE, "disks_per_node": 2}),
    "files_engine": Feature(0.15, is_configured=True, shape={"engine": "files"}),
    "small_limits": Feature(0.6, is_configured=True),
    "long_lists": Feature(0.25, SHORT_PAGES),
    "collection": Feature(0.3, is_configured=True, shape={"parts_grace_s": 2.0, "tombstone_grace_s": 2.0}),
    "eager_collection": Feature(0.7, NO_MEMORY_CACHES, needs=("collection",)),
    "erasure": Feature(
        0.5, is_configured=True, needs=("large_bodies",), excludes=("eviction",), nodes_min=3, shape={"code": "rs 2+1"}
    ),
    "disk_changes": Feature(
        0.2, excludes=("eviction", "log_tier"), shape={**DURABLE, "disks_per_node": DISKS, "code": "rs 2+1"}
    ),
    # -- exclusive origins; with the features that they exclude, there is only `operator:CycleOrigin`
    "exclusive_origins": Feature(
        0.9, {"archive": {"request_lifetime_s": ORIGIN_REQUEST_S}}, excludes=("archive", "backups", "disk_backups")
    ),
    "origin_faults": Feature(needs=("exclusive_origins",), excludes=("origins",)),
    # the origin's clock does not pass days, so its locks would outlast the cluster's
    "native_versions": Feature(
        0.9, is_configured=True, needs=("exclusive_origins", "versioning"), excludes=("origins", "days")
    ),
    "foreign_writers": Feature(0.6, needs=("exclusive_origins",)),
    "evicted_bodies": Feature(0.6, {"cache": {"size_bytes": 1}}, is_configured=True, needs=("exclusive_origins",)),
    "forgotten_registers": Feature(
        0.8,
        {"advanced": {"cache_metadata_bytes_min": 1}},
        is_configured=True,
        needs=("evicted_bodies",),
        excludes=("days",),
    ),
    # -- the loss of the site, which needs a default origin with a mode, or a bucket's exclusive origin
    "site_loss": Feature(0.5, excludes=("disk_backups",), shape=DURABLE),
    "returning_site": Feature(0.5, needs=("site_loss",)),
    "sudden_loss": Feature(0.6, needs=("site_loss",)),
    "resizing": Feature(0.6, needs=("site_loss",), nodes_min=3),
}


@dataclass(frozen=True)
class Setup:
    """The seed, cluster size and features of a run: everything that determines the run besides its steps.

    In a simulation, `seed` also determines timings and the ids that the server chooses.
    """

    seed: int
    nodes: int = 1
    features: tuple[str, ...] = ()

    @classmethod
    def draw(cls, seed: int, nodes: int) -> "Setup":
        """Return a setup with the compatible features that a seed selects at random.

        Each feature has its own random generator, so that adding a feature does not change the selection of others.
        """
        wanted = (name for name, each in FEATURES.items() if random.Random(f"{seed}/{name}").random() < each.share)
        return cls(seed, nodes, tuple(wanted)).permitted()

    @classmethod
    def named(cls, seed: int, nodes: int, names: str) -> "Setup":
        """Return a setup with the comma-separated features in `names`, and the features that they need.

        Raises:
            HarnessError: A feature is unknown, needs more nodes, or excludes another of the features.
        """
        wanted = set(filter(None, names.split(",")))
        if unknown := wanted - FEATURES.keys():
            raise HarnessError(f"there is no feature {min(unknown)!r}; use some of {', '.join(FEATURES)}")
        for name in reversed(list(FEATURES)):
            wanted.update(FEATURES[name].needs if name in wanted else ())
        setup = cls(seed, nodes, tuple(wanted)).permitted()
        for name in sorted(wanted.difference(setup.features)):
            others = " or ".join(FEATURES[name].excludes)
            why = (
                f"needs {FEATURES[name].nodes_min} nodes" if nodes < FEATURES[name].nodes_min else f"excludes {others}"
            )
            raise HarnessError(f"the feature {name} {why}; leave it out")
        return setup

    def permitted(self) -> "Setup":
        """Return a copy without the features that lack a prerequisite, conflict with another, or need more nodes."""
        kept: list[str] = []
        for name, each in FEATURES.items():
            fits = self.nodes >= each.nodes_min and set(each.needs) <= set(kept) and set(each.excludes).isdisjoint(kept)
            if name in self.features and fits:
                kept.append(name)
        return replace(self, features=tuple(kept))

    def initial_state(self) -> State:
        """Return the state of the reference model before the first step."""
        shape = self.shape
        return State(frozenset(self.features), shape.founders, founders=shape.founders, factor=shape.factor)

    @property
    def sets_clocks(self) -> bool:
        """Whether the run changes the nodes' clocks, for which real nodes need libfaketime."""
        return "days" in self.features or "wrong_clocks" in self.features

    @property
    def is_traced(self) -> bool:
        """Whether simulated nodes write traces. A single node does, unless a feature tests it without them.

        With `administration`, a traced node would start a real checker. With `disk_backups`, the only replica is
        rolled back, which the spec does not allow.
        """
        return self.nodes > 1 or {"administration", "disk_backups"}.isdisjoint(self.features)

    @property
    def shape(self) -> ClusterShape:
        factor = min(self.nodes, 3)
        usual = {"slots": 4, "engine": "memory" if self.nodes == 1 else "sqlite"}
        fields = merged(usual, *(each.shape for name, each in FEATURES.items() if name in self.features))
        spares = len(MACHINES[self.nodes :]) if {"membership", "resizing"} & {*self.features} else 0
        return ClusterShape(self.nodes + spares, factor, factor // 2 + 1, spares=spares, **fields)

    @property
    def origin(self) -> OriginShape:
        if "archive" not in self.features:
            return NO_ORIGIN
        return OriginShape(
            kind="directory" if "directory_archive" in self.features else "s3",
            mode=origin_mode(self.features),
            evict_above_bytes=int("eviction" in self.features),
            request_lifetime_s=ORIGIN_REQUEST_S,
        )

    @property
    def sections(self) -> Sections:
        """The nodes' configuration for this setup, apart from the settings that `shape` and `origin` determine."""
        limits = {"advanced": draw_small(self.seed)} if "small_limits" in self.features else NO_SECTIONS
        pace = CLUSTER_LIFECYCLE if self.nodes > 1 and "lifecycle" in self.features else NO_SECTIONS
        return merged(
            {"advanced": draw_short_heads(self.seed)},
            limits,
            COMMON,
            *(FEATURES[name].sections for name in self.features),
            pace,
        )
