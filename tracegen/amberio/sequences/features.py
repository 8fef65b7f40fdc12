"""The features that a seed switches on independently, and the cluster and configuration that follow from them.

Leaving most features out of each run finds more bugs than having all in every one (Groce et al., Swarm Testing, 2012).
"""

import random
from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Flag, auto
from typing import Any, Final, NamedTuple

from impl.config.limits import ADVANCED_DEFAULTS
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
DISKS_PER_NODE: Final = 4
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


class Subject(Flag):
    """A part of the server's state. Two features can interfere with each other if they touch the same part."""

    BODIES = auto()
    """The bytes of objects, and how they are cut into parts."""
    VERSIONS = auto()
    """The keys and versions that exist."""
    PROPERTIES = auto()
    """The headers, tags, locks and other attributes of a version."""
    BUCKETS = auto()
    """The buckets that exist, and their settings."""
    RIGHTS = auto()
    """The identities, and what each of them may do."""
    ORIGIN = auto()
    """The contents of a default or exclusive origin."""
    CACHE = auto()
    """The cached copies of a shared origin's objects."""
    DISKS = auto()
    """The copies that each node and each disk holds."""
    TABLES = auto()
    VOLUMES = auto()


BODIES, VERSIONS, PROPERTIES, BUCKETS, RIGHTS, ORIGIN, CACHE, DISKS, TABLES, VOLUMES = Subject
OBJECTS: Final = BODIES | VERSIONS | PROPERTIES
NOTHING: Final = Subject(0)
EVERYTHING: Final = ~NOTHING


class Feature(NamedTuple):
    """An optional aspect of a generated run, such as versioning or faults. `narrow.py` derives short runs from it.

    Attributes:
        touches: The state that the feature reads or changes.
        share: The probability that a long run has the feature.
        sections: The settings that the feature adds to the nodes' configuration.
        needs: The features that the run must also have. They must come earlier in `FEATURES`.
        excludes: The features that the run must not have. They must come earlier in `FEATURES`.
        shape: The fields of `ClusterShape` that the feature overrides.
        prepare: The operations without which the feature has little effect. A narrow run begins with them.
        wants: Features of which a narrow run gets one, because this feature has little effect without any of them.
        companions: Features that a narrow run often gets too: variants of this one, and state that it must preserve.
    """

    touches: Subject
    share: float = 0.4
    sections: Sections = NO_SECTIONS
    needs: tuple[str, ...] = ()
    excludes: tuple[str, ...] = ()
    nodes_min: int = 1
    shape: Mapping[str, Any] = NO_SECTIONS
    prepare: tuple[str, ...] = ()
    wants: tuple[str, ...] = ()
    companions: tuple[str, ...] = ()


OF_OBJECTS: Final = ("large_bodies", "metadata", "tags", "checksums", "encryption", "uploads")
"""The features that give objects the forms and properties which every copy at an origin must preserve."""


FEATURES: Final[Mapping[str, Feature]] = {
    # -- clients and faults
    "retries": Feature(VERSIONS),
    "concurrency": Feature(VERSIONS | PROPERTIES | BUCKETS | CACHE | TABLES, 0.6),
    "phases": Feature(NOTHING, 0.6),
    "reads_after_writes": Feature(NOTHING, 0.5),
    "locality": Feature(NOTHING, 0.3),
    "one_read_back": Feature(NOTHING, 0),  # everything is read back only at the end, and not after each action
    "faults": Feature(OBJECTS | BUCKETS | ORIGIN | CACHE | DISKS, 0.8, nodes_min=3),
    "triggers": Feature(VERSIONS | ORIGIN | DISKS, 0.5, needs=("faults",), nodes_min=3),  # faults wait for trace events
    "rivals": Feature(VERSIONS | ORIGIN, 0.5, needs=("concurrency",)),  # so do concurrent writes
    "full_disks": Feature(BODIES | DISKS, 0.2, nodes_min=3),
    # -- objects
    "versioning": Feature(VERSIONS | PROPERTIES | RIGHTS, 0.6, prepare=("s3:PutBucketVersioning",)),
    "uploads": Feature(
        OBJECTS | RIGHTS,
        0.5,
        prepare=("s3:CreateMultipartUpload", "s3:UploadPart", "s3:CompleteMultipartUpload"),
        companions=("checksums", "encryption", "eager_collection"),
    ),
    "copies": Feature(OBJECTS | RIGHTS, 0.5, companions=("metadata", "tags", "encryption", "versioning", "retries")),
    "large_bodies": Feature(BODIES, 0.6),
    "awkward_keys": Feature(VERSIONS),
    "metadata": Feature(PROPERTIES, companions=("copies", "uploads")),
    "tags": Feature(PROPERTIES | RIGHTS, 0.5),
    "checksums": Feature(BODIES | PROPERTIES, wants=("copies", "uploads")),
    "conditions": Feature(VERSIONS, companions=("copies", "native")),
    "encryption": Feature(BODIES | PROPERTIES, companions=("copies", "uploads", "native", "large_bodies")),
    "object_lock": Feature(
        VERSIONS | PROPERTIES | RIGHTS,
        prepare=("s3:PutObjectLockConfiguration", "s3:PutObject", "s3:PutObjectRetention", "s3:DeleteObject"),
        wants=("versioning",),
        companions=("days",),
    ),
    "select": Feature(BODIES, 0.3),
    "invalid_input": Feature(BUCKETS),
    # -- access
    "policies": Feature(
        RIGHTS,
        prepare=("s3:PutBucketPolicy",),
        wants=("copies", "uploads", "object_lock", "native"),
        companions=("versioning", "tags", "conditions"),
    ),
    "acls": Feature(
        RIGHTS | PROPERTIES, prepare=("s3:PutBucketAcl", "s3:PutPublicAccessBlock", "s3:PutObject", "s3:GetObject")
    ),
    "users": Feature(RIGHTS, 0.5, prepare=("iam:PutUserPolicy", "iam:CreateAccessKey")),
    "groups": Feature(RIGHTS, prepare=("iam:AddUserToGroup", "iam:PutGroupPolicy"), wants=("users",)),
    "managed_policies": Feature(RIGHTS, prepare=("iam:CreatePolicyVersion", "iam:AttachUserPolicy"), wants=("users",)),
    "sessions": Feature(RIGHTS, prepare=("iam:PutRolePolicy", "sts:AssumeRole")),
    "web_identity": Feature(
        RIGHTS, sections={"access": {"oidc_issuers": list(ISSUERS)}}, prepare=("sts:AssumeRoleWithWebIdentity",)
    ),
    "tenants": Feature(RIGHTS, prepare=("iam:CreateTenant", "s3:CreateBucket"), wants=("users",)),
    "signatures": Feature(RIGHTS | BODIES),
    # -- rules of buckets
    "days": Feature(VERSIONS | RIGHTS | TABLES, 0.5, wants=("lifecycle", "object_lock", "sessions", "tables")),
    "bucket_settings": Feature(BUCKETS, 0.3),
    "lifecycle": Feature(
        VERSIONS | PROPERTIES,
        sections={"s3": {"rules": {"lifecycle_every_s": JOBS_EVERY_S}}},
        prepare=("s3:PutBucketLifecycleConfiguration",),
        wants=("days",),
        companions=("versioning", "uploads", "tags", "object_lock"),
    ),
    "targets": Feature(NOTHING, 0.55, {"s3": {"rules": {"targets": TARGETS, "deliver_every_s": JOBS_EVERY_S / 2}}}),
    "notifications": Feature(VERSIONS, 0.6, needs=("targets",), prepare=("s3:PutBucketNotificationConfiguration",)),
    "replication": Feature(
        OBJECTS,
        0.8,
        needs=("targets", "versioning"),
        prepare=("s3:CreateBucket", "s3:PutBucketVersioning", "s3:PutBucketReplication"),
    ),
    "cors": Feature(BUCKETS, 0.25, prepare=("s3:PutBucketCors", "http:GetPreflight")),
    "websites": Feature(
        BUCKETS | PROPERTIES,
        0.3,
        {"s3": {"website_domains": [WEBSITES]}},
        prepare=("s3:PutBucketWebsite", "http:GetPage"),
        wants=("policies", "acls"),
    ),
    "access_logs": Feature(BUCKETS, 0.25, {"s3": {"rules": {"access_logs_every_s": JOBS_EVERY_S}}}),
    # -- other APIs
    "forms": Feature(PROPERTIES | RIGHTS, 0.3),
    "grpc": Feature(OBJECTS, 0.3, {"grpc": {"enabled": True}}),
    "native": Feature(
        OBJECTS | RIGHTS,
        prepare=("native:PutBlob", "native:GetBlob", "native:DeleteBlob"),
        companions=("conditions", "encryption", "outside_buckets"),
    ),
    "outside_buckets": Feature(BUCKETS | RIGHTS, 0.5, needs=("native",)),
    # -- administration
    "volumes": Feature(VOLUMES, 0.3, prepare=("admin:CreateVolume", "admin:WriteVolume", "admin:CreateSnapshot")),
    "quotas": Feature(VERSIONS, 0.3, prepare=("admin:PutBucketQuota",)),
    "rate_limits": Feature(RIGHTS, 0.25, prepare=("admin:PutRateLimit",)),
    "audit": Feature(RIGHTS, 0.3, {"audit": {"objects": True}}),
    # -- lakehouse
    "tables": Feature(TABLES, 0.33, prepare=("iceberg:AppendRows",)),
    "sharing": Feature(TABLES, 0.8, needs=("tables",), prepare=("sharing:Query",)),
    # -- storage
    "archive": Feature(OBJECTS | ORIGIN, 0.5),
    "directory_archive": Feature(OBJECTS | ORIGIN, 0.25, needs=("archive",), wants=("write_through", "write_back")),
    "write_through": Feature(OBJECTS | ORIGIN, 0.35, needs=("archive",)),
    "write_back": Feature(OBJECTS | ORIGIN, 0.7, needs=("archive",), excludes=("write_through",)),
    "eviction": Feature(BODIES | ORIGIN, 0.6, needs=("archive",), wants=("write_through", "write_back")),
    "transitions": Feature(
        BODIES | PROPERTIES | ORIGIN,
        0.8,
        needs=("days", "lifecycle", "eviction"),
        prepare=("s3:PutObject", "operator:PassDays", "s3:RestoreObject"),
    ),
    "log_tier": Feature(VERSIONS | ORIGIN, 0.55, LOG, needs=("archive",), shape=DURABLE),
    "log_follower": Feature(VERSIONS, 0.4, {"log": {"followers": ["n3"]}}, needs=("log_tier",), nodes_min=3),
    "logged_tables": Feature(TABLES, 0.9, {"log": {"buckets": [*LOGGED, WAREHOUSE]}}, needs=("log_tier", "tables")),
    "archive_faults": Feature(
        ORIGIN, needs=("archive",), excludes=("directory_archive",), wants=("write_through", "write_back")
    ),
    "origins": Feature(
        OBJECTS | CACHE,
        0.25,
        prepare=("admin:AttachOrigin", "cloud:PutObject", "shared:GetObject"),
        companions=(*OF_OBJECTS, "conditions", "versioned_origins", "origin_outages", "long_lists"),
    ),
    "small_cache": Feature(
        BODIES | CACHE, 0.4, {"cache": {"size_bytes": 300_000}}, needs=("origins",), wants=("large_bodies",)
    ),
    "backups": Feature(BUCKETS | RIGHTS, 0.25, prepare=("admin:ExportConfiguration",)),
    # -- nodes
    "restarts": Feature(EVERYTHING, 0.3, shape=DURABLE),
    "administration": Feature(DISKS),
    "key_rotation": Feature(
        BODIES | RIGHTS | ORIGIN, 0.3, {"encryption": {"rotation_grace_s": REQUEST_S + 1}}, wants=("encryption",)
    ),
    "disk_backups": Feature(DISKS, 0.25, excludes=("archive",), shape=DURABLE),
    "wrong_clocks": Feature(VERSIONS, 0.2, nodes_min=3),
    "repairs": Feature(BODIES | DISKS, nodes_min=3),
    "membership": Feature(BODIES | ORIGIN | CACHE | DISKS, nodes_min=3),
    "several_disks": Feature(DISKS, 0.15, shape={**DURABLE, "disks_per_node": 2}),
    "files_engine": Feature(DISKS, 0.15, shape={"engine": "files"}),
    "small_limits": Feature(NOTHING, 0.6),
    "collection": Feature(
        BODIES | VERSIONS | DISKS | VOLUMES,
        0.3,
        shape={"parts_grace_s": 2.0, "tombstone_grace_s": 2.0},
        wants=("eager_collection",),
    ),
    "eager_collection": Feature(
        BODIES | VERSIONS | DISKS, 0.7, NO_MEMORY_CACHES, needs=("collection",), wants=("large_bodies",)
    ),
    "erasure": Feature(
        BODIES | DISKS, 0.5, needs=("large_bodies",), excludes=("eviction",), nodes_min=3, shape={"code": "rs 2+1"}
    ),
    "disk_changes": Feature(
        DISKS,
        0.2,
        excludes=("eviction", "log_tier"),
        shape={**DURABLE, "disks_per_node": DISKS_PER_NODE, "code": "rs 2+1"},
        wants=("large_bodies",),
    ),
    # -- exclusive origins; with the features that they exclude, there is only `origin_cycles`
    "origin_cycles": Feature(
        OBJECTS | ORIGIN,
        0.25,
        wants=("write_through", "write_back"),
        companions=(*OF_OBJECTS, "versioning", "site_loss"),
    ),
    "exclusive_origins": Feature(
        OBJECTS | ORIGIN,
        0.9,
        {"archive": {"request_lifetime_s": ORIGIN_REQUEST_S}},
        excludes=("archive", "backups", "disk_backups"),
        prepare=("operator:AttachExclusive", "s3:GetObject", "operator:ManageExclusive"),
        companions=(*OF_OBJECTS, "foreign_writers", "origin_outages", "forgotten_registers"),
    ),
    "origin_faults": Feature(ORIGIN, needs=("exclusive_origins",), excludes=("origins",)),
    "origin_outages": Feature(
        ORIGIN | CACHE,
        # With a small value, the index cannot order concurrent responses, and forgets their keys.
        sections={"advanced": {"cache_generations_max": ADVANCED_DEFAULTS.cache_generations_max}},
        wants=("origins", "exclusive_origins"),
    ),
    # the origin's clock does not pass days, so its locks would outlast the cluster's
    "native_versions": Feature(
        OBJECTS | ORIGIN, 0.9, needs=("exclusive_origins", "versioning"), excludes=("origins", "days")
    ),
    # exclusive origins are in the same bucket of the simulated store, whose versioning would change under them
    "versioned_origins": Feature(OBJECTS | CACHE, 0.7, needs=("origins",), excludes=("exclusive_origins",)),
    "foreign_writers": Feature(PROPERTIES | ORIGIN, 0.6, needs=("exclusive_origins",)),
    "evicted_bodies": Feature(BODIES | ORIGIN, 0.6, {"cache": {"size_bytes": 1}}, needs=("exclusive_origins",)),
    "forgotten_registers": Feature(
        OBJECTS | ORIGIN,
        0.8,
        {"advanced": {"cache_metadata_bytes_min": 1}},
        needs=("evicted_bodies",),
        excludes=("days",),
        shape={"tombstone_grace_s": 2.0},  # A register stays for as long after a write with an id.
        prepare=("s3:ListObjectsV2",),
    ),
    # after the origins, so that a narrow run fills a bucket that is already attached
    "long_lists": Feature(
        VERSIONS | ORIGIN | CACHE, 0.25, SHORT_PAGES, prepare=("operator:FillBucket", "s3:ListObjectsV2")
    ),
    # a cache with space for the index of a filled bucket, but only for a few of its registers
    "partial_eviction": Feature(
        VERSIONS | ORIGIN, 0.6, {"cache": {"size_bytes": 20_000}}, needs=("forgotten_registers", "long_lists")
    ),
    # -- the loss of the site, which needs a default origin with a mode, or a bucket's exclusive origin
    "site_loss": Feature(
        OBJECTS | BUCKETS | RIGHTS | ORIGIN | TABLES | VOLUMES,
        0.5,
        {"recovery": {"volumes_every_s": 20}},  # within the time for which LoseSite waits until all is saved
        excludes=("disk_backups",),
        shape=DURABLE,
        wants=("write_through", "write_back", "exclusive_origins"),
        companions=(*OF_OBJECTS, "versioning", "object_lock", "acls", "users", "rate_limits", "volumes", "sudden_loss"),
    ),
    "returning_site": Feature(ORIGIN, 0.5, needs=("site_loss",)),
    "sudden_loss": Feature(VERSIONS | ORIGIN, 0.6, needs=("site_loss",)),
    "resizing": Feature(ORIGIN | DISKS, 0.6, needs=("site_loss",), nodes_min=3),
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
