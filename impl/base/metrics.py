"""The metric families that a node serves at `/_metrics`, one row each, in the order of `docs/reference/metrics.md`.

A family's unit is the last word of its name; without one, it counts things. Prometheus adds `_total` to the names of
counters. The code that counts does so in plain integers, and turns them into families only when they are scraped.
"""

from bisect import bisect_left
from collections.abc import Mapping
from itertools import accumulate
from typing import ClassVar, Final, Literal, TypeVar

import msgspec
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

Labels = tuple[str, ...]
Each = TypeVar("Each", bound=Labels)
UNITS: Final = ("seconds", "bytes")


class Family(msgspec.Struct, frozen=True):
    """A metric family: its name, its meaning, and the labels that tell its series apart."""

    type: ClassVar[Literal["counter", "gauge", "histogram"]]
    name: str
    meaning: str
    labels: Labels = ()

    @property
    def unit(self) -> str:
        """The unit at the end of the name, "seconds" or "bytes", or "" for a plain count."""
        last_word = self.name.rpartition("_")[2]
        return last_word if last_word in UNITS else ""


class Value(Family, frozen=True):
    """A metric family in which each series is a single number: a counter or a gauge."""

    exposed_as: ClassVar[type[CounterMetricFamily | GaugeMetricFamily]]

    def of(self, value: float) -> Metric:
        """Return a Prometheus metric with a single value and no labels."""
        return self.by({(): value})

    def by(self, values: Mapping[Each, float]) -> Metric:
        """Return a Prometheus metric with a series for each key, which has label values in the order of `labels`."""
        family = self.exposed_as(self.name, self.meaning, labels=self.labels)
        for labels, value in values.items():
            family.add_metric(labels, value)
        return family


class Counter(Value, frozen=True):
    """A metric family whose values only increase while the process runs."""

    type, exposed_as = "counter", CounterMetricFamily


class Gauge(Value, frozen=True):
    """A metric family whose values describe the current state, and may rise or fall."""

    type, exposed_as = "gauge", GaugeMetricFamily


class Distribution:
    """A single histogram series, which counts values in buckets with the inclusive upper limits `bounds`."""

    __slots__ = ("bounds", "buckets", "total")

    def __init__(self, bounds: tuple[float, ...]) -> None:
        self.bounds = bounds
        self.buckets = [0] * (len(bounds) + 1)
        self.total = 0.0

    def add(self, value: float) -> None:
        """Count one value."""
        self.buckets[bisect_left(self.bounds, value)] += 1
        self.total += value


class Histogram(Family, frozen=True, kw_only=True):
    """A metric family that counts observations in buckets. `bounds` are their upper limits, in the family's unit."""

    type = "histogram"
    bounds: tuple[float, ...]

    def series(self) -> Distribution:
        """Return an empty series with this histogram's buckets."""
        return Distribution(self.bounds)

    def by(self, series: Mapping[Each, Distribution]) -> Metric:
        """Return a Prometheus histogram of the given series, whose keys are label values in the order of `labels`."""
        family = HistogramMetricFamily(self.name, self.meaning, labels=self.labels)
        bounds = (*map(str, self.bounds), "+Inf")
        for labels, counted in series.items():
            totals = map(float, accumulate(counted.buckets))
            family.add_metric(labels, list(zip(bounds, totals, strict=True)), counted.total)
        return family


# -- requests of clients

HTTP_REQUEST_SECONDS: Final = Histogram(
    "amberio_http_request_seconds",
    "Time from a request to its response.",
    ("operation", "status"),
    bounds=(0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0),
)
HTTP_RECEIVED_BYTES: Final = Counter("amberio_http_received_bytes", "Bytes of request bodies.", ("operation",))
HTTP_SENT_BYTES: Final = Counter("amberio_http_sent_bytes", "Bytes of response bodies.", ("operation",))
S3_ERRORS: Final = Counter("amberio_s3_errors", "S3 requests answered with an error.", ("operation", "code"))
SIGV4_STAGE_SECONDS: Final = Histogram(
    "amberio_sigv4_stage_seconds",
    "Time of each stage of SigV4 that was passed, for a sample of one request in 61: `parse`, `validate` (date, scope "
    "and headers), `credential` (the lookup, which may ask other nodes) and `signature`.",
    ("stage",),
    bounds=(0.000005, 0.00001, 0.000025, 0.00005, 0.0001, 0.00025, 0.001, 0.005, 0.025, 0.1, 1.0),
)
UPLOADS_ACTIVE: Final = Gauge(
    "amberio_uploads_active", "Unfinished multipart uploads. Each is counted by one live node, so sum over all."
)
UPLOADS_OLDEST_SECONDS: Final = Gauge(
    "amberio_uploads_oldest_seconds", "Age of the oldest unfinished multipart upload."
)
UPLOAD_PART_BYTES: Final = Histogram(
    "amberio_upload_part_bytes",
    "Size of each part that was uploaded or copied into a multipart upload.",
    bounds=tuple(mib * 1024**2 for mib in (1, 5, 8, 16, 32, 64, 128, 512, 1024, 5120)),
)
UPLOAD_SECONDS: Final = Histogram(
    "amberio_upload_seconds",
    "Time from the creation of a multipart upload to its completion.",
    bounds=(0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0, 86400.0),
)
RATE_LIMITED: Final = Counter("amberio_rate_limited", "Requests refused by the rate limit of a key or an account.")
AUDIT_EVENTS: Final = Counter("amberio_audit_events", "Events recorded in the audit log.", ("kind",))
AUDIT_LOST: Final = Counter("amberio_audit_lost", "Audit events dropped because the write queue was full.")
HTTP_IN_FLIGHT: Final = Gauge("amberio_http_in_flight", "Requests in progress.")
HTTP_UNREAD_BYTES: Final = Gauge("amberio_http_unread_bytes", "Memory for buffered request bodies.")
DOCUMENT_BYTES: Final = Gauge("amberio_document_bytes", "Memory that requests have reserved for documents.")
WORKERS_BUSY: Final = Gauge("amberio_workers_busy", "Worker processes that are running a job.")
HTTP_CONNECTIONS: Final = Gauge("amberio_http_connections", "Open client connections.")
HTTP_WORKERS: Final = Gauge("amberio_http_workers", "HTTP workers that take connections (`--workers`).")
HTTP_WORKER_RESTARTS: Final = Counter("amberio_http_worker_restarts", "HTTP workers that have died or hung.")
HTTP_WORKER_CPU_SECONDS: Final = Counter(
    "amberio_http_worker_cpu_seconds", "The part of `process_cpu_seconds` that HTTP workers have taken."
)
HTTP_FORWARDED: Final = Counter("amberio_http_forwarded", "Requests that HTTP workers forwarded to the main process.")
GRPC_CALL_SECONDS: Final = Histogram(
    "amberio_grpc_call_seconds",
    "Time from a gRPC call to its status. The S3 requests that it makes are counted above, too.",
    ("method", "code"),
    bounds=HTTP_REQUEST_SECONDS.bounds,
)
GRPC_IN_FLIGHT: Final = Gauge("amberio_grpc_in_flight", "gRPC calls in progress.")
GRPC_CONNECTIONS: Final = Gauge("amberio_grpc_connections", "Open client connections that speak gRPC.")

# -- the process

RESIDENT_BYTES: Final = Gauge("process_resident_memory_bytes", "Memory in use.")
RESIDENT_PEAK_BYTES: Final = Gauge("process_resident_memory_peak_bytes", "Peak memory use.")
CPU_SECONDS: Final = Counter("process_cpu_seconds", "CPU time of the process, user and system.")
START_TIME_SECONDS: Final = Gauge("process_start_time_seconds", "When the node began to serve, since 1970.")
OPEN_FDS: Final = Gauge("process_open_fds", "Open files and sockets.")
MAX_FDS: Final = Gauge("process_max_fds", "The limit on open files and sockets.")
PYTHON_GC: Final = Counter("python_gc_collections", "Runs of Python's garbage collector.", ("generation",))
LOOP_DELAY_SECONDS: Final = Histogram(
    "amberio_loop_delay_seconds",
    "How late the event loop runs a timer; each step of a request waits as long.",
    bounds=(0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0),
)
CHECK_FAILING: Final = Gauge("amberio_check_failing", "1 if this check of `/_ready` fails, else 0.", ("check",))
CERTIFICATE_EXPIRY: Final = Gauge(
    "amberio_certificate_expiry_time_seconds",
    "When a certificate in use, its chain or its authority expires, since 1970.",
    ("section",),
)
RELOADS: Final = Counter("amberio_reloads", "Reloads of a part of the configuration.", ("part", "result"))
BACKGROUND_PASSES: Final = Counter("amberio_background_passes", "Finished passes of each background task.", ("task",))
BACKGROUND_ERRORS: Final = Counter("amberio_background_errors", "Failed passes of each background task.", ("task",))

# -- the database of registers

COMMIT_SECONDS: Final = Histogram(
    "amberio_commit_seconds",
    "Time of each commit to the registers' database, with its fsync.",
    bounds=(0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 1.0),
)
STEPS: Final = Counter("amberio_steps", "Register updates written to disk. Many share one commit.")
STEPS_QUEUED: Final = Gauge("amberio_steps_queued", "Register updates waiting for the disk.")
STEPS_QUEUED_BYTES: Final = Gauge(
    "amberio_steps_queued_bytes", "Bytes of bodies in register updates waiting for the disk."
)
CACHE_REGISTERS: Final = Gauge("amberio_cache_registers", "Registers in memory.")
CACHE_BYTES: Final = Gauge("amberio_cache_bytes", "Size of the registers in memory, estimated.")
CORRUPT_ROWS: Final = Counter("amberio_corrupt_rows", "Corrupt rows that were read; each loses a register.")
REGISTERS_LOST: Final = Gauge("amberio_registers_lost", "Registers lost here and not recovered yet.")
REGISTERS_RECOVERED: Final = Counter("amberio_registers_recovered", "Lost registers recovered from other replicas.")

# -- disks, and the parts of large bodies

DISK_UP: Final = Gauge("amberio_disk_up", "1 if the disk is in service, 0 if it has failed.", ("disk",))
DISK_FULL: Final = Gauge("amberio_disk_full", "1 if the disk has no space for writes, else 0.", ("disk",))
DISK_SIZE_BYTES: Final = Gauge("amberio_disk_size_bytes", "Size of the disk's file system.", ("disk",))
DISK_FREE_BYTES: Final = Gauge("amberio_disk_free_bytes", "Free space on the disk's file system.", ("disk",))
DISK_SLOTS: Final = Gauge("amberio_disk_slots", "Slots whose data the disk holds.", ("disk",))
PARTS_STORED: Final = Counter("amberio_parts_stored", "Parts written.")
PARTS_STORED_BYTES: Final = Counter("amberio_parts_stored_bytes", "Bytes of parts written.")
PARTS_READ: Final = Counter("amberio_parts_read", "Parts read with a valid digest.")
PARTS_HOT_READ_BYTES: Final = Counter("amberio_parts_hot_read_bytes", "Bytes of parts that were read from memory.")
PARTS_CORRUPT: Final = Counter("amberio_parts_corrupt", "Parts read with a digest mismatch.")
PARTS_COLLECTED: Final = Counter("amberio_parts_collected", "Parts deleted because no object uses them.")
PARTS_COLLECTED_BYTES: Final = Counter(
    "amberio_parts_collected_bytes", "Bytes of parts deleted because no object uses them."
)
GC_PASSES: Final = Counter("amberio_gc_passes", "Finished passes of garbage collection on this node.")
GC_MISSING: Final = Counter("amberio_gc_missing", "Parts that an object needs but this node lacked.")
GC_FETCHED: Final = Counter("amberio_gc_fetched", "Missing parts fetched from another replica.")
GC_SLOTS_UNREADABLE: Final = Gauge(
    "amberio_gc_slots_unreadable", "Slots that garbage collection skips, because a corrupt object may use their parts."
)

IN_USE: Final = Gauge(
    "amberio_in_use",
    "What requests hold of the node's limited resources: bytes, parts or requests. It returns to 0 when they end.",
    ("resource",),
)

# -- between nodes

SLOTS_WITHOUT_QUORUM: Final = Gauge(
    "amberio_slots_without_quorum",
    "Slots that this node cannot serve, as it reaches no write quorum for them.",
)
QUORUM_ROUNDS: Final = Counter("amberio_quorum_rounds", "Prepare and Accept rounds of this coordinator.", ("phase",))
QUORUM_LOST: Final = Counter("amberio_quorum_lost", "Attempts that got no quorum: preempted, or replicas were down.")
PATH_WAITS: Final = Counter("amberio_path_waits", "Operations that queued behind another one on the same path.")
CLOCK_BEHIND: Final = Gauge(
    "amberio_clock_behind_seconds",
    "How far this node's clock is behind those of most nodes; negative if it is ahead.",
)
LINK_FRAMES: Final = Counter("amberio_link_frames", "Messages between nodes.", ("direction", "kind"))
LINK_SENT_BYTES: Final = Counter("amberio_link_sent_bytes", "Bytes sent to other nodes.")
LINK_RECEIVED_BYTES: Final = Counter("amberio_link_received_bytes", "Bytes received from other nodes.")
LINK_REFUSALS: Final = Counter(
    "amberio_link_refusals",
    "Links to other nodes that either side refused, or that were cut. See docs/operate/security.md.",
    ("reason",),
)

# -- healing

HEALING_BEHIND: Final = Counter("amberio_healing_behind", "Paths on which another replica had a newer head.")
HEALING_HEALED: Final = Counter("amberio_healing_healed", "Stale paths that healing has brought up to date.")
HEALING_ERRORS: Final = Counter("amberio_healing_errors", "Stale paths that healing failed to update, and will retry.")
READ_REPAIR_FOUND: Final = Counter("amberio_read_repair_found", "Stale replicas noticed by this node's reads.")
READ_REPAIR_NOTICES: Final = Counter("amberio_read_repair_notices", "Stale-replica notices sent to other nodes.")
READ_REPAIR_STALE: Final = Counter("amberio_read_repair_stale_paths", "Paths of this node found stale by a read.")
READ_REPAIR_DROPPED: Final = Counter(
    "amberio_read_repair_dropped", "Stale-replica notices dropped under load. Healing repairs their paths later."
)
TOMBSTONES_WATCHED: Final = Gauge("amberio_tombstones_watched", "Records of deleted paths that this node keeps.")
TOMBSTONES_COLLECTED: Final = Counter("amberio_tombstones_collected", "Tombstones forgotten, as all replicas had them.")
TOMBSTONES_KEPT: Final = Counter(
    "amberio_tombstones_kept", "Failed attempts to remove a tombstone, because a replica was down or disagreed."
)
REJOIN_SLOTS_BEHIND: Final = Gauge(
    "amberio_rejoin_slots_behind", "Slots lost with a disk and not caught up yet; the node does not vote there."
)
REJOIN_PATHS: Final = Counter("amberio_rejoin_paths", "Paths recovered from other replicas after a lost disk.")
MEMBERSHIP_EPOCH: Final = Gauge("amberio_membership_epoch", "The node's epoch; each change of membership raises it.")
CLUSTER_VERSION: Final = Gauge("amberio_cluster_version", "The cluster version whose formats the node uses.")
CLUSTER_VERSION_SUPPORTED: Final = Gauge(
    "amberio_cluster_version_supported", "The newest cluster version of the node's release; higher until finalized."
)
SLOTS_MOVING: Final = Gauge("amberio_slots_moving", "Slots that are moving to other replicas.")
OBJECTS_SHORT: Final = Gauge(
    "amberio_objects_short_of_copies", "Objects with too few verified copies in this node's last count of durability."
)
SHARDS: Final = Counter(
    "amberio_shards", "Shards on this node that were stored, read, scrubbed, corrupt, collected or retired.", ("what",)
)
SHARDS_STORED_BYTES: Final = Counter("amberio_shards_stored_bytes", "Bytes of shards written to this node's disks.")
STRIPES: Final = Counter(
    "amberio_stripes",
    "Stripes that this node has written, replicated for lack of nodes, read, decoded, hedged, repaired or converted.",
    ("what",),
)
STRIPES_DAMAGED: Final = Gauge(
    "amberio_stripes_damaged", "Stripes with missing or misplaced shards, in slots that this node repairs."
)
STRIPES_UNCHECKED: Final = Gauge(
    "amberio_stripes_unchecked", "1 if this node has not checked its stripes since a node went up or down, else 0."
)
REPAIR_READ_BYTES: Final = Counter("amberio_repair_read_bytes", "Bytes of shards fetched to rebuild or move others.")
REPAIR_WRITTEN_BYTES: Final = Counter("amberio_repair_written_bytes", "Bytes of shards that were rebuilt or moved.")
SCRUB_PASSES: Final = Counter("amberio_scrub_passes", "Finished scrubs of all parts of this node.")
SCRUB_POSITION: Final = Gauge("amberio_scrub_position", "Slots that the current scrub of parts has finished.")
SCRUB_PARTS: Final = Counter("amberio_scrub_parts", "Parts scrubbed: read and compared with their digest.")
SCRUB_BYTES: Final = Counter("amberio_scrub_bytes", "Bytes of parts scrubbed.")
SCRUB_CORRUPT: Final = Counter("amberio_scrub_corrupt", "Corrupt parts found by scrubs.")
SCRUB_REPAIRED: Final = Counter("amberio_scrub_repaired", "Corrupt parts replaced by an intact copy.")
SCRUB_ROW_PASSES: Final = Counter("amberio_scrub_row_passes", "Finished scrubs of all rows of the database.")
SCRUB_ROWS: Final = Counter("amberio_scrub_rows", "Rows scrubbed: read and compared with their checksum.")
SCRUB_CORRUPT_ROWS: Final = Counter("amberio_scrub_corrupt_rows", "Corrupt rows found by scrubs.")

# -- the rules of buckets

LIFECYCLE_STEPS: Final = Counter("amberio_lifecycle_steps", "Actions taken by lifecycle rules.", ("action",))
LIFECYCLE_ERRORS: Final = Counter(
    "amberio_lifecycle_errors", "Keys and buckets that an error deferred to the next lifecycle pass."
)
DELIVERIES: Final = Counter(
    "amberio_deliveries",
    "Notifications and replicated changes: `delivered`, `retried`, `refused` (final), or `dropped` with their rule.",
    ("target", "outcome"),
)
UNDELIVERED: Final = Gauge("amberio_undelivered", "Changes pending for a target, in the whole cluster.", ("target",))
UNDELIVERED_OLDEST_SECONDS: Final = Gauge(
    "amberio_undelivered_oldest_seconds", "The age of the oldest change that is pending for a target.", ("target",)
)
REPLICATED_BYTES: Final = Counter("amberio_replicated_bytes", "Bytes of bodies copied to other stores.", ("target",))
ACCESS_LOG_RECORDS: Final = Counter(
    "amberio_access_log_records", "Records of access logs, `written` or `dropped`.", ("outcome",)
)

# -- the cache

CACHE_READS: Final = Counter("amberio_cache_reads", "Reads of objects in attached buckets.", ("bucket",))
CACHE_READ_BYTES: Final = Counter(
    "amberio_cache_read_bytes", "Bytes that clients requested from attached buckets.", ("bucket",)
)
CACHE_MISSES: Final = Counter("amberio_cache_misses", "Reads that had to wait for the origin.", ("bucket",))
CACHE_MISSED_BYTES: Final = Counter(
    "amberio_cache_missed_bytes", "Bytes requested by reads that waited for the origin.", ("bucket",)
)
CACHE_STALE_READS: Final = Counter("amberio_cache_stale_reads", "Reads served beyond their TTL.", ("bucket",))
CACHE_FETCHES: Final = Counter("amberio_cache_fetches", "Reads of objects that went to the origin.", ("bucket",))
CACHE_FETCHED_BYTES: Final = Counter(
    "amberio_cache_fetched_bytes", "Bytes of objects fetched from the origin.", ("bucket",)
)
CACHE_USED_BYTES: Final = Gauge("amberio_cache_used_bytes", "Bytes of clean pages and entries on this node.")
CACHE_EVICTED_BYTES: Final = Counter("amberio_cache_evicted_bytes", "Bytes of pages and entries evicted.")
PINS_NOT_READY: Final = Gauge(
    "amberio_pins_not_ready", "Pins that are not ready for an outage. Each pin is counted by one node.", ("bucket",)
)
PINS_MISSING_BYTES: Final = Gauge(
    "amberio_pins_missing_bytes",
    "Size of the pinned objects that lack a copy. Each pin is counted by one node.",
    ("bucket",),
)

# -- requests to origins

ORIGIN_UP: Final = Gauge(
    "amberio_origin_up",
    "0 if the origin fails, or refuses all requests or shipments, else 1. The default origin's bucket is `*`.",
    ("bucket",),
)
ORIGIN_REQUESTS: Final = Counter(
    "amberio_origin_requests",
    "Requests to the origin, by outcome: `answer`, `refusal`, `outage`, `unknown`, or `abandoned` by the node.",
    ("bucket", "operation", "outcome"),
)
ORIGIN_EVENTS: Final = Counter(
    "amberio_origin_events",
    "Event notifications from a shared origin, by outcome: `applied`, `ignored` or `malformed`.",
    ("bucket", "outcome"),
)
ORIGIN_SECONDS: Final = Histogram(
    "amberio_origin_seconds",
    "Time until the origin's response to a request, without the body of an object.",
    ("bucket", "operation"),
    bounds=(0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0),
)
ORIGIN_SENT_BYTES: Final = Counter("amberio_origin_sent_bytes", "Bytes of bodies sent to the origin.", ("bucket",))
ORIGIN_RETRIES: Final = Counter("amberio_origin_retries", "Requests that were sent again.", ("bucket",))
ORIGIN_CORRUPTED: Final = Counter(
    "amberio_origin_corrupted", "Bodies whose digest was wrong, in either direction.", ("bucket",)
)
ORIGIN_UPLOADS_LEFT: Final = Counter(
    "amberio_origin_uploads_left", "Multipart uploads that could not be aborted.", ("bucket",)
)
ORIGIN_IN_FLIGHT: Final = Gauge("amberio_origin_in_flight", "Requests that wait for a response.", ("bucket",))
ORIGIN_WAITING: Final = Gauge("amberio_origin_waiting", "Requests that wait to be sent.", ("bucket",))
ORIGIN_CIRCUIT_OPEN: Final = Gauge(
    "amberio_origin_circuit_open",
    "1 while the origin's circuit breaker is open because it does not respond, else 0.",
    ("bucket",),
)

# -- exclusive origins

SHIPPING_UP: Final = Gauge("amberio_shipping_up", "1 if all exclusive origins accept shipments, else 0.")
UNSHIPPED: Final = Gauge("amberio_unshipped", "Changes waiting to be shipped.")
UNSHIPPED_BYTES: Final = Gauge("amberio_unshipped_bytes", "Bytes of bodies waiting to be shipped.")
UNSHIPPED_OLDEST_SECONDS: Final = Gauge("amberio_unshipped_oldest_seconds", "Age of the oldest waiting change.")
QUARANTINED: Final = Gauge("amberio_quarantined", "Objects that the origin refuses, or that an operator has dropped.")
SHIPPED: Final = Counter("amberio_shipped", "Objects shipped to the origin by this node.")
SHIPPED_BYTES: Final = Counter("amberio_shipped_bytes", "Bytes of objects shipped.")
SHIPPING_FAILURES: Final = Counter("amberio_shipping_failures", "Shipments that failed; they are tried again.")
FINALIZED: Final = Counter(
    "amberio_finalized", "Shipped objects confirmed after all older requests to the origin had expired."
)
INVALIDATED: Final = Counter(
    "amberio_invalidated", "Shipped objects that the origin no longer had; they are shipped again."
)
PARTS_BYTES: Final = Gauge("amberio_parts_bytes", "Bytes of parts on this node, or 0 until eviction measures them.")
EVICTED_PARTS: Final = Counter("amberio_evicted_parts", "Parts evicted from this node, as the origin has them.")
EVICTED_BYTES: Final = Counter("amberio_evicted_bytes", "Bytes of parts and inline bodies evicted.")
EVICTED_REGISTERS: Final = Counter("amberio_evicted_registers", "Registers of clean objects that this node evicted.")
DIRTY_BYTES: Final = Gauge("amberio_dirty_bytes", "Bytes of cached objects here that cannot be evicted yet.")
FETCHED_PARTS: Final = Counter("amberio_fetched_parts", "Parts, or runs of pages, read from the origin.")
FETCHED_BYTES: Final = Counter("amberio_fetched_bytes", "Bytes of parts and pages read from the origin.")
FETCHES_SHARED: Final = Counter("amberio_fetches_shared", "Reads served by a fetch that another read had begun.")

ICEBERG_CHANGES: Final = Counter(
    "amberio_iceberg_changes",
    "Attempts to change the catalog: committed, refused, retried, replayed or aborted.",
    ("outcome",),
)
ICEBERG_DECISIONS: Final = Counter("amberio_iceberg_decisions", "Permission checks in the catalog.", ("decision",))
ICEBERG_MAINTENANCE: Final = Counter(
    "amberio_iceberg_maintenance", "Table maintenance actions, and scheduled runs that failed.", ("what",)
)
ICEBERG_REPORTS: Final = Counter("amberio_iceberg_reports", "Scans and commits that engines have reported.", ("type",))
ICEBERG_TABLE_SIZE: Final = Gauge(
    "amberio_iceberg_table_size",
    "Snapshots, files, rows and bytes of the last 200 tables that this node committed to, as of that commit.",
    ("table", "unit"),
)
SHARED_BYTES: Final = Counter("amberio_shared_bytes", "Bytes of files that recipients of Delta Sharing have requested.")

TRACE_BYTES: Final = Gauge("amberio_trace_bytes", "Traces that this node keeps for continuous verification.")
UNVERIFIED_SECONDS: Final = Gauge(
    "amberio_unverified_seconds",
    "Time since the node started or its trace was last verified. 0 if verification is off.",
)
VERIFICATION_EVENTS: Final = Counter(
    "amberio_verification_events", "Events `checked`, and `skipped` as their path's past is unknown.", ("outcome",)
)
VERIFICATION_REFUSALS: Final = Gauge(
    "amberio_verification_refusals", "Refused traces that this node keeps until an operator removes them."
)
VERIFICATION_RESTARTS: Final = Counter(
    "amberio_verification_restarts", "Times that verification has given up its checkpoint and unverified traces."
)
CHECKPOINTS: Final = Counter("amberio_checkpoints", "Checkpoints of the cluster's state that this node has published.")
CHECKPOINT_FAILING: Final = Gauge(
    "amberio_checkpoint_failing", "Sections of the cluster's checkpoint that this node repeatedly fails to save."
)
RECOVERY_PROBLEMS: Final = Gauge(
    "amberio_recovery_problems", "Reasons why a recovery would fail, as the cluster's last dry run has found them."
)
RECOVERY_VERIFIED_SECONDS: Final = Gauge(
    "amberio_recovery_verified_timestamp_seconds", "When the last dry run of a recovery took place, since 1970."
)

MASTER_KEYS_MISSING: Final = Gauge(
    "amberio_master_keys_missing", "Master keys that the cluster uses and this node lacked at its start or last reload."
)
RESEALED: Final = Counter("amberio_resealed", "Versions, uploads and accounts that key rotation has resealed.")

# -- block volumes

VOLUME_REQUEST_SECONDS: Final = Histogram(
    "amberio_volume_request_seconds",
    "Time of each successful request to a volume, with any wait for its limits.",
    ("volume", "operation"),
    bounds=(0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 2.5, 10.0),
)
VOLUME_BYTES: Final = Counter(
    "amberio_volume_bytes", "Bytes read from and written to volumes.", ("volume", "operation")
)
VOLUME_ERRORS: Final = Counter("amberio_volume_errors", "Requests to a volume that failed.", ("volume",))
VOLUME_THROTTLED_SECONDS: Final = Counter(
    "amberio_volume_throttled_seconds", "Time during which a volume's limits held requests back.", ("volume",)
)
VOLUMES_ATTACHED: Final = Gauge("amberio_volumes_attached", "Volumes that this node writes to.")
VOLUME_CACHE_BYTES: Final = Gauge("amberio_volume_cache_bytes", "Extents and maps of volumes in memory.")
VOLUME_CACHE_READS: Final = Counter("amberio_volume_cache_reads", "Look-ups of extents: `hit` or `miss`.", ("result",))
VOLUME_COLLECTED_BYTES: Final = Counter(
    "amberio_volume_collected_bytes", "Unneeded extents and maps that were deleted."
)

# -- the log-authoritative tier

_LOG_BOUNDS: Final = (0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 2.5)
LOG_LWM: Final = Gauge("amberio_storage_orchestrator_lwm", "The log's low-water mark: entries up to it may be shipped.")
LOG_HWM: Final = Gauge("amberio_storage_s3_hwm", "The origin's high-water mark: it has all entries up to it.")
LOG_CURRENT_SEQ: Final = Gauge("amberio_storage_current_seq", "The last log entry that this node has applied.")
LOG_TERM: Final = Gauge(
    "amberio_storage_shipper_term", "The term in which this node ships the log; 0 if another node does."
)
LOG_APPENDS: Final = Counter(
    "amberio_storage_log_appends", "Entries proposed to the log: `appended`, `conflict` or `full`.", ("outcome",)
)
LOG_READS: Final = Counter(
    "amberio_storage_log_reads",
    "Reads of a key in the log tier, by source: `hot` or `origin`.",
    ("tier",),
)
LOG_LAG_BYTES: Final = Gauge(
    "amberio_storage_s3_shipping_lag_bytes", "Size of the applied log entries that the origin lacks."
)
LOG_LAG_SECONDS: Final = Gauge(
    "amberio_storage_s3_shipping_lag_seconds", "How long this node has known the oldest entry that the origin lacks."
)
LOG_SHIPPED_SEGMENTS: Final = Counter(
    "amberio_storage_s3_shipped_segments", "Segments of the log that this node has added to the origin."
)
LOG_SHIPPING_ERRORS: Final = Counter(
    "amberio_storage_s3_shipping_errors", "Attempts to ship or trim the log that failed."
)
LOG_COMPACTIONS: Final = Counter(
    "amberio_storage_compactions", "Merges of runs in the origin, and expiries of its history."
)
LOG_REHYDRATED_BYTES: Final = Counter(
    "amberio_storage_rehydrated_bytes", "Bytes rehydrated from the origin into the hot tier."
)
LOG_REBUILDS: Final = Counter(
    "amberio_storage_hot_tier_rebuilds",
    "How often the hot tier was erased: corrupt, on a failing disk, or too far behind.",
)
LOG_DRILL_PROBLEMS: Final = Gauge(
    "amberio_storage_restore_drill_problems", "Missing or corrupt items in this node's last restore drill."
)
LOG_DRILL_PASSED_SECONDS: Final = Gauge(
    "amberio_storage_restore_drill_passed_timestamp_seconds",
    "When a restore drill last passed on this node, since 1970.",
)
LOG_HOT_BYTES: Final = Gauge("amberio_storage_hot_tier_size_bytes", "Size of the versions in the hot tier.")
LOG_POOL_HIT_RATE: Final = Gauge(
    "amberio_storage_buffer_pool_hit_rate",
    "The share of page accesses that were served from memory, since the hot tier was opened.",
)
LOG_POOL_BYTES: Final = Gauge("amberio_storage_buffer_pool_size_bytes", "Pages of the hot tier in memory.")
LOG_POOL_EVICTIONS: Final = Counter(
    "amberio_storage_buffer_pool_evictions", "Pages of the hot tier evicted from memory."
)
LOG_WAL_SEGMENTS: Final = Gauge("amberio_storage_wal_segments", "Segment files of the hot tier's write-ahead log.")
LOG_WAL_BYTES: Final = Gauge("amberio_storage_wal_size_bytes", "The size of the hot tier's write-ahead log.")
LOG_RECOVERY_SECONDS: Final = Gauge(
    "amberio_storage_recovery_duration_seconds", "How long the hot tier's last recovery took."
)
LOG_WAL_WRITE_SECONDS: Final = Histogram(
    "amberio_storage_wal_write_duration_seconds", "Time to apply and commit a batch of entries.", bounds=_LOG_BOUNDS
)
LOG_CHECKPOINT_SECONDS: Final = Histogram(
    "amberio_storage_checkpoint_creation_duration_seconds", "Time of a checkpoint of the hot tier.", bounds=_LOG_BOUNDS
)

FAMILIES: Final = tuple(family for family in vars().copy().values() if isinstance(family, Family))
"""All metric families that this module declares, in order."""
