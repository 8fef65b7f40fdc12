"""The generator of docs/reference/metrics.md, from the metric families in `impl/base/metrics.py`."""

from typing import Final

from impl.base import metrics

SECTIONS: Final = {
    metrics.HTTP_REQUEST_SECONDS: "Requests of clients",
    metrics.RESIDENT_BYTES: "The process",
    metrics.COMMIT_SECONDS: "Registers: the database of heads",
    metrics.DISK_UP: "Disks, and the parts of large bodies",
    metrics.SLOTS_WITHOUT_QUORUM: "Between nodes",
    metrics.HEALING_BEHIND: "Healing, membership and erasure coding",
    metrics.LIFECYCLE_STEPS: "Lifecycle rules, notifications, replication and access logs",
    metrics.CACHE_READS: "The cache",
    metrics.ORIGIN_UP: "Requests to origins",
    metrics.SHIPPING_UP: "Exclusive origins",
    metrics.ICEBERG_CHANGES: "Tables and sharing",
    metrics.TRACE_BYTES: "Continuous verification",
    metrics.CHECKPOINTS: "Recovery of a lost site",
    metrics.MASTER_KEYS_MISSING: "Encryption",
    metrics.VOLUME_REQUEST_SECONDS: "Block volumes",
    metrics.LOG_LWM: "The log tier",
}
"""The titles of the metrics page's sections, each keyed by the first metric family in its section."""
_HEADER: Final = ("| Metric | Type | Labels | Unit | Meaning |", "|---|---|---|---|---|")
_BEGIN: Final = """\
# Metrics

<!-- written by `make reference` -->

This page lists every metric, for operators who write queries, dashboards or alerts.
[Monitoring](../operate/admin.md#metrics-and-alerts) explains the setup, and the [glossary](glossary.md) defines terms
such as head, part, register and slot.

Each node serves its own metrics at `/_metrics`, in the text format of Prometheus. Reading them needs a
[root key](../operate/security.md#accounts-and-keys). On a trusted network, you can open them to everybody with
`monitoring: {anonymous: [healthz, metrics]}`.

Counters begin at 0 when the process starts. A metric without a unit is a count, unless its row says otherwise.
"""


def document() -> str:
    """Return the Markdown page that lists each metric with its type, labels, unit and meaning."""
    lines = [_BEGIN.rstrip()]
    for family in metrics.FAMILIES:
        if family in SECTIONS:
            lines += ["", f"## {SECTIONS[family]}", "", *_HEADER]
        name = f"{family.name}_total" if family.type == "counter" else family.name
        labels = ", ".join(f"`{label}`" for label in family.labels)
        lines.append(f"| `{name}` | {family.type} | {labels} | {family.unit} | {family.meaning} |")
    return "\n".join(lines) + "\n"
