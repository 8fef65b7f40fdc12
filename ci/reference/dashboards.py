"""The definitions from which the Grafana dashboards in examples/deploy/monitoring/dashboards are generated.

`integration/admin/test_monitoring.py` runs each query on a Prometheus that has scraped a cluster.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from ci.reference.grafana import PER_NODE, Dashboard, Panel, quantile, rate, series, value
from impl.base import metrics as m

_P50, _P99 = partial(quantile, 0.5), partial(quantile, 0.99)
_S3: Final = 'operation=~"s3_.*"'
_SERVED: Final = _S3 + ',status!~"5.."'
_MULTIPART: Final = 'operation=~"s3_.*(multipart_upload|upload_part.*)"'
_PER_DISK: Final = "instance,disk"


def _stat(title: str, unit: str, query: str) -> Panel:
    return Panel(title, unit, {title: query}, "stat")


def _by(labels: str, query: Callable[[Any, str, str], str], family: m.Family, where: str = "") -> dict[str, str]:
    """Return a panel's {legend: PromQL} that draws a line for each combination of the comma-separated `labels`."""
    return {" ".join("{{" + label + "}}" for label in labels.split(",")): query(family, labels, where)}


def _most(family: m.Family, by: str = "", where: str = "") -> str:
    """Return PromQL for the maximum of a gauge, which also suits a cluster-wide gauge that every node reports."""
    return f"max by ({by}) ({series(family.name, where)})"


def _rates(**families: m.Counter | m.Histogram) -> dict[str, str]:
    """Return a panel's {legend: PromQL} with the rate of each metric, using the argument names as legends."""
    return {legend.replace("_", " "): rate(family) for legend, family in families.items()}


_CLUSTER: Final = (
    _stat("Nodes up", "none", f"sum({series('up')})"),
    _stat("Slots without a quorum", "none", _most(m.SLOTS_WITHOUT_QUORUM)),
    _stat("Failing checks", "none", value(m.CHECK_FAILING)),
    _stat("Since the last start", "s", f"time() - max({series(m.START_TIME_SECONDS.name)})"),
    Panel("Requests", "reqps", _by(PER_NODE, rate, m.HTTP_REQUEST_SECONDS)),
    Panel("Nodes with a failing check", "none", _by("check", value, m.CHECK_FAILING)),
    Panel("Quorum rounds", "ops", _by("phase", rate, m.QUORUM_ROUNDS)),
    Panel("Contention", "ops", _rates(lost_attempts=m.QUORUM_LOST, waits_for_a_path=m.PATH_WAITS)),
    Panel("Healing", "ops", _rates(healed=m.HEALING_HEALED, failed=m.HEALING_ERRORS, rebuilt=m.REJOIN_PATHS)),
    Panel("Sent to other nodes", "Bps", _by(PER_NODE, rate, m.LINK_SENT_BYTES)),
    Panel("CPU, of one core", "percentunit", _by(PER_NODE, rate, m.CPU_SECONDS)),
    Panel("Memory", "bytes", _by(PER_NODE, value, m.RESIDENT_BYTES)),
    Panel("Event loop delay, p99", "s", _by(PER_NODE, _P99, m.LOOP_DELAY_SECONDS)),
    Panel("Open files", "none", _by(PER_NODE, value, m.OPEN_FDS)),
    Panel("Clock behind the others", "s", _by(PER_NODE, value, m.CLOCK_BEHIND)),
    Panel("Errors of background tasks", "ops", _by(PER_NODE, rate, m.BACKGROUND_ERRORS)),
)
_S3_RATE: Final = rate(m.HTTP_REQUEST_SECONDS, where=_S3)
_REQUESTS: Final = (
    _stat("Requests", "reqps", _S3_RATE),
    _stat("Without a server error", "percentunit", f"{rate(m.HTTP_REQUEST_SECONDS, where=_SERVED)} / {_S3_RATE}"),
    _stat("Latency, p99", "s", _P99(m.HTTP_REQUEST_SECONDS, where=_S3)),
    _stat("Connections", "none", value(m.HTTP_CONNECTIONS)),
    Panel("Requests by operation", "reqps", _by("operation", rate, m.HTTP_REQUEST_SECONDS, _S3)),
    Panel("Requests by status", "reqps", _by("status", rate, m.HTTP_REQUEST_SECONDS, _S3)),
    Panel("Errors by code", "reqps", _by("code", rate, m.S3_ERRORS)),
    Panel("Latency, median", "s", _by("operation", _P50, m.HTTP_REQUEST_SECONDS, _S3)),
    Panel("Latency, p99", "s", _by("operation", _P99, m.HTTP_REQUEST_SECONDS, _S3)),
    Panel("Traffic", "Bps", {"in": rate(m.HTTP_RECEIVED_BYTES, where=_S3), "out": rate(m.HTTP_SENT_BYTES, where=_S3)}),
    Panel("In progress", "none", {"HTTP": value(m.HTTP_IN_FLIGHT), "gRPC": value(m.GRPC_IN_FLIGHT)}),
    Panel("Limited resources in use", "short", _by("resource", value, m.IN_USE)),
    Panel("Multipart uploads", "reqps", _by("operation", rate, m.HTTP_REQUEST_SECONDS, _MULTIPART)),
    Panel("Unfinished uploads", "short", {"uploads": value(m.UPLOADS_ACTIVE)}),
    Panel("Size of parts", "bytes", {"median": _P50(m.UPLOAD_PART_BYTES), "p99": _P99(m.UPLOAD_PART_BYTES)}),
    Panel(
        "Age of uploads", "s", {"at completion, p99": _P99(m.UPLOAD_SECONDS), "oldest": _most(m.UPLOADS_OLDEST_SECONDS)}
    ),
    Panel("gRPC calls", "reqps", _by("method,code", rate, m.GRPC_CALL_SECONDS)),
    Panel("gRPC latency, p99", "s", _by("method", _P99, m.GRPC_CALL_SECONDS, 'method=~".*(Object|Bucket).*"')),
    Panel("gRPC connections", "none", _by(PER_NODE, value, m.GRPC_CONNECTIONS)),
)
_IAM: Final = 'operation=~"(iam|sts)_.*"'
_DENIED: Final = 'status="403"'
_REFUSED: Final = 'code=~"AccessDenied|InvalidAccessKeyId|SignatureDoesNotMatch|RequestTimeTooSkewed|.*Token"'
_ACCESS: Final = (
    _stat("Denied", "reqps", rate(m.HTTP_REQUEST_SECONDS, where=_DENIED)),
    _stat("Rate limited", "reqps", rate(m.RATE_LIMITED)),
    _stat("Audit events lost", "ops", rate(m.AUDIT_LOST)),
    _stat("Master keys missing", "none", _most(m.MASTER_KEYS_MISSING)),
    Panel("IAM and STS calls", "reqps", _by("operation,status", rate, m.HTTP_REQUEST_SECONDS, _IAM)),
    Panel("IAM and STS latency, p99", "s", _by("operation", _P99, m.HTTP_REQUEST_SECONDS, _IAM)),
    Panel("Stages of SigV4, p99", "s", _by("stage", _P99, m.SIGV4_STAGE_SECONDS)),
    Panel("Denials by operation", "reqps", _by("operation", rate, m.HTTP_REQUEST_SECONDS, _DENIED)),
    Panel("Denials by code", "reqps", _by("code", rate, m.S3_ERRORS, _REFUSED)),
    Panel("Audit events", "ops", _by("kind", rate, m.AUDIT_EVENTS)),
)
_PASSES: Final = series(f"{m.BACKGROUND_PASSES.name}_total", 'task="lifecycle"')
_RULES: Final = (
    _stat("Largest backlog of a target", "short", _most(m.UNDELIVERED)),
    _stat("Longest lag of a target", "s", _most(m.UNDELIVERED_OLDEST_SECONDS)),
    _stat("Replicated", "Bps", rate(m.REPLICATED_BYTES)),
    _stat("Fewest lifecycle passes of a node in 24 h", "none", f"round(min(increase({_PASSES}[1d])))"),
    Panel("Pending deliveries", "short", _by("target", _most, m.UNDELIVERED)),
    Panel("Lag of replication and notifications", "s", _by("target", _most, m.UNDELIVERED_OLDEST_SECONDS)),
    Panel("Deliveries", "ops", _by("target,outcome", rate, m.DELIVERIES)),
    Panel("Replication traffic", "Bps", _by("target", rate, m.REPLICATED_BYTES)),
    Panel("Lifecycle steps", "ops", _by("action", rate, m.LIFECYCLE_STEPS)),
    Panel("Lifecycle steps deferred", "ops", _by(PER_NODE, rate, m.LIFECYCLE_ERRORS)),
)
_USED: Final = f"1 - {series(m.DISK_FREE_BYTES.name)} / {series(m.DISK_SIZE_BYTES.name)}"
_DISKS: Final = (
    _stat("Fullest disk", "percentunit", f"max({_USED})"),
    _stat("Full disks", "none", value(m.DISK_FULL)),
    _stat("Registers to recover", "none", value(m.REGISTERS_LOST)),
    _stat("Slots to rebuild", "none", value(m.REJOIN_SLOTS_BEHIND)),
    Panel("Free space", "bytes", _by(_PER_DISK, value, m.DISK_FREE_BYTES)),
    Panel("Nodes with a failed or full disk", "none", _by(PER_NODE, value, m.CHECK_FAILING, 'check="disks"')),
    Panel("Commit with fsync, p99", "s", _by(PER_NODE, _P99, m.COMMIT_SECONDS)),
    Panel("Group commit", "ops", _rates(steps=m.STEPS, commits=m.COMMIT_SECONDS)),
    Panel("Steps that wait for a disk", "none", _by(PER_NODE, value, m.STEPS_QUEUED)),
    Panel("Cache", "bytes", _by(PER_NODE, value, m.CACHE_BYTES)),
    Panel("Parts", "Bps", _rates(written=m.PARTS_STORED_BYTES, freed=m.PARTS_COLLECTED_BYTES, scrubbed=m.SCRUB_BYTES)),
    Panel("Corruption", "ops", _rates(parts=m.PARTS_CORRUPT, rows=m.CORRUPT_ROWS, parts_repaired=m.SCRUB_REPAIRED)),
    Panel("Tombstones", "short", _by(PER_NODE, value, m.TOMBSTONES_WATCHED)),
    Panel("Stripes", "ops", _by("what", rate, m.STRIPES)),
    Panel("Stripes that are not whole", "short", _by(PER_NODE, value, m.STRIPES_DAMAGED)),
    Panel("Repair of stripes", "Bps", _rates(read=m.REPAIR_READ_BYTES, written=m.REPAIR_WRITTEN_BYTES)),
)
_SHIPPING: Final = (
    _stat("Nodes that reach it", "none", value(m.SHIPPING_UP)),
    _stat("Lag", "s", _most(m.UNSHIPPED_OLDEST_SECONDS)),
    _stat("Largest backlog", "bytes", _most(m.UNSHIPPED_BYTES)),
    _stat("Most objects quarantined", "none", _most(m.QUARANTINED)),
    Panel("Lag", "s", _by(PER_NODE, value, m.UNSHIPPED_OLDEST_SECONDS)),
    Panel("Backlog", "bytes", _by(PER_NODE, value, m.UNSHIPPED_BYTES)),
    Panel("Checkpoints of the cluster's state", "ops", _rates(published=m.CHECKPOINTS)),
    Panel("Problems that a recovery would have", "none", _by(PER_NODE, value, m.RECOVERY_PROBLEMS)),
    Panel("Sections of the state that are not saved", "none", _by(PER_NODE, value, m.CHECKPOINT_FAILING)),
    Panel("Shipments", "ops", _rates(shipped=m.SHIPPED, finalized=m.FINALIZED, failed=m.SHIPPING_FAILURES)),
    Panel("Requests", "reqps", _by("operation,outcome", rate, m.ORIGIN_REQUESTS)),
    Panel("Latency, p99", "s", _by("operation", _P99, m.ORIGIN_SECONDS)),
    Panel("Traffic", "Bps", _rates(sent=m.ORIGIN_SENT_BYTES, received=m.CACHE_FETCHED_BYTES)),
    Panel("Eviction", "Bps", _rates(evicted=m.EVICTED_BYTES, fetched_again=m.FETCHED_BYTES)),
    Panel("Open circuits", "none", _by("bucket", value, m.ORIGIN_CIRCUIT_OPEN)),
    Panel("Open requests", "none", {"sent": value(m.ORIGIN_IN_FLIGHT), "waiting": value(m.ORIGIN_WAITING)}),
)
_CACHE: Final = (
    _stat("Hit ratio", "percentunit", f"clamp_min(1 - {rate(m.CACHE_MISSES)} / {rate(m.CACHE_READS)}, 0)"),
    _stat("Saved", "Bps", f"clamp_min({rate(m.CACHE_READ_BYTES)} - {rate(m.CACHE_FETCHED_BYTES)}, 0)"),
    _stat("Cached", "bytes", value(m.CACHE_USED_BYTES)),
    _stat("Stale reads", "reqps", rate(m.CACHE_STALE_READS)),
    Panel("Reads", "reqps", _by("bucket", rate, m.CACHE_READS)),
    Panel("Requests to origins", "reqps", _by("bucket", rate, m.ORIGIN_REQUESTS)),
    Panel("Traffic", "Bps", _rates(read=m.CACHE_READ_BYTES, fetched=m.CACHE_FETCHED_BYTES, sent=m.ORIGIN_SENT_BYTES)),
    Panel("Nodes that reach the origin", "none", _by("bucket", value, m.ORIGIN_UP)),
    Panel("Cached", "bytes", _by(PER_NODE, value, m.CACHE_USED_BYTES)),
    Panel("Eviction", "Bps", _by(PER_NODE, rate, m.CACHE_EVICTED_BYTES)),
    Panel("Pins that are not ready", "none", _by("bucket", value, m.PINS_NOT_READY)),
    Panel("Missing below pins", "bytes", _by("bucket", value, m.PINS_MISSING_BYTES)),
)
_BLOCK: Final = (
    Panel("Requests", "iops", _by("volume,operation", rate, m.VOLUME_REQUEST_SECONDS)),
    Panel("Latency, p99", "s", _by("volume,operation", _P99, m.VOLUME_REQUEST_SECONDS)),
    Panel("Traffic", "Bps", _by("volume,operation", rate, m.VOLUME_BYTES)),
    Panel("Errors", "iops", _by("volume", rate, m.VOLUME_ERRORS)),
    Panel("Time at the limits", "percentunit", _by("volume", rate, m.VOLUME_THROTTLED_SECONDS)),
    Panel("Attached volumes", "none", _by("instance", value, m.VOLUMES_ATTACHED)),
    Panel("Read cache", "ops", _by("result", rate, m.VOLUME_CACHE_READS)),
    Panel("Garbage", "Bps", _rates(collected=m.VOLUME_COLLECTED_BYTES)),
)
_LOG: Final = (
    _stat("Term of the shipper", "none", _most(m.LOG_TERM)),
    _stat("Lag of the origin", "s", _most(m.LOG_LAG_SECONDS)),
    _stat("Problems in the last drill", "none", _most(m.LOG_DRILL_PROBLEMS)),
    _stat("Since a drill passed", "s", f"time() - {_most(m.LOG_DRILL_PASSED_SECONDS)}"),
    Panel("Marks", "none", {"applied": _most(m.LOG_CURRENT_SEQ), "LWM": _most(m.LOG_LWM), "HWM": _most(m.LOG_HWM)}),
    Panel("Appends", "ops", _by("outcome", rate, m.LOG_APPENDS)),
    Panel("Not shipped yet", "bytes", _by(PER_NODE, value, m.LOG_LAG_BYTES)),
    Panel(
        "Shipping",
        "ops",
        _rates(segments=m.LOG_SHIPPED_SEGMENTS, errors=m.LOG_SHIPPING_ERRORS, compactions=m.LOG_COMPACTIONS),
    ),
    Panel("Reads", "ops", _by("tier", rate, m.LOG_READS)),
    Panel("Rehydration", "Bps", _by(PER_NODE, rate, m.LOG_REHYDRATED_BYTES)),
    Panel("Hot tier", "bytes", _by(PER_NODE, value, m.LOG_HOT_BYTES)),
    Panel("Write-ahead log", "bytes", _by(PER_NODE, value, m.LOG_WAL_BYTES)),
    Panel("Buffer pool hits", "percentunit", _by(PER_NODE, value, m.LOG_POOL_HIT_RATE)),
    Panel("Evictions and rebuilds", "ops", _rates(pages=m.LOG_POOL_EVICTIONS, hot_tiers=m.LOG_REBUILDS)),
    Panel("Applying a batch, p99", "s", _by(PER_NODE, _P99, m.LOG_WAL_WRITE_SECONDS)),
    Panel("Last recovery", "s", _by(PER_NODE, value, m.LOG_RECOVERY_SECONDS)),
)
_CATALOG: Final = 'operation=~"iceberg_.*"'
_SHARING: Final = 'operation=~"sharing_.*"'
_SNAPSHOTS: Final = series(m.ICEBERG_TABLE_SIZE.name, 'unit="snapshots"')
_TABLES: Final = (
    Panel("Catalog requests", "reqps", _by("operation", rate, m.HTTP_REQUEST_SECONDS, _CATALOG)),
    Panel("Catalog latency, p99", "s", _by("operation", _P99, m.HTTP_REQUEST_SECONDS, _CATALOG)),
    Panel("Changes", "ops", _by("outcome", rate, m.ICEBERG_CHANGES)),
    Panel("Access decisions", "ops", _by("decision", rate, m.ICEBERG_DECISIONS)),
    Panel("Tables with the most snapshots", "none", {"{{table}}": f"topk(10, max by (table) ({_SNAPSHOTS}))"}),
    Panel("Maintenance", "ops", _by("what", rate, m.ICEBERG_MAINTENANCE)),
    Panel("Sharing requests", "reqps", _by("operation,status", rate, m.HTTP_REQUEST_SECONDS, _SHARING)),
    Panel("Shared files", "Bps", _rates(requested=m.SHARED_BYTES)),
)
_RUNS: Final = "tracegen_runs_total"
_RUN_TIMES: Final = f"sum by (le) (rate({series('tracegen_run_seconds_bucket')}[30m]))"
_SCENARIOS: Final = series("tracegen_scenario_runs_total")
_HARNESS: Final = (
    _stat("Accepted runs", "none", "sum(" + series(_RUNS, 'result="accepted"') + ")"),
    _stat("Refused runs", "none", "sum(" + series(_RUNS, 'result="refused"') + ")"),
    _stat("Scenarios tried", "none", f"count(sum by (scenario) ({_SCENARIOS}))"),
    _stat("Since the last run", "s", f"time() - max({series('tracegen_last_run_time_seconds')})"),
    Panel("Runs in the last hour", "none", {"{{result}}": f"sum by (result) (increase({series(_RUNS)}[1h]))"}),
    Panel("Time to execute and check a run", "s", {"median": f"histogram_quantile(0.5, {_RUN_TIMES})"}),
    Panel("Runs by scenario", "none", {"{{scenario}}: {{result}}": f"sum by (scenario,result) ({_SCENARIOS})"}),
)

DASHBOARDS: Final = {
    "cluster": Dashboard("cluster", m.CHECK_FAILING.name, _CLUSTER),
    "s3": Dashboard("S3 and gRPC", m.CHECK_FAILING.name, _REQUESTS),
    "access": Dashboard("IAM and access", m.CHECK_FAILING.name, _ACCESS),
    "rules": Dashboard("lifecycle and replication", m.CHECK_FAILING.name, _RULES),
    "disks": Dashboard("disks", m.CHECK_FAILING.name, _DISKS),
    "cache": Dashboard("cache", m.CHECK_FAILING.name, _CACHE),
    "shipping": Dashboard("shipping", m.SHIPPING_UP.name, _SHIPPING),
    "log": Dashboard("log tier", m.LOG_CURRENT_SEQ.name, _LOG),
    "block": Dashboard("block volumes", m.VOLUMES_ATTACHED.name, _BLOCK),
    "tables": Dashboard("tables and sharing", m.CHECK_FAILING.name, _TABLES),
    "harness": Dashboard("harness", _RUNS, _HARNESS),
}
