"""docs/reference/metrics.md: all metric families, from their rows in `impl/base/metrics.py`."""

from typing import Final

from impl.base import metrics

SECTIONS: Final = {
    metrics.HTTP_REQUEST_SECONDS: "Requests of clients",
    metrics.RESIDENT_BYTES: "The process",
    metrics.COMMIT_SECONDS: "Registers: the database of heads",
    metrics.DISK_UP: "Disks, and the parts of large bodies",
    metrics.SLOTS_WITHOUT_QUORUM: "Between nodes",
    metrics.HEALING_BEHIND: "Healing",
    metrics.LIFECYCLE_STEPS: "The rules of buckets",
    metrics.CACHE_READS: "The cache",
    metrics.ORIGIN_UP: "Requests to origins",
    metrics.SHIPPING_UP: "Exclusive origins",
    metrics.ICEBERG_CHANGES: "Tables and sharing",
    metrics.CHECKPOINTS: "The loss of the site",
    metrics.MASTER_KEYS_MISSING: "Encryption",
}
"""Each title, by the first family below it."""
_HEADER: Final = ("| metric | type | labels | unit | meaning |", "|---|---|---|---|---|")
_BEGIN: Final = """\
# Metrics

<!-- written by `make reference` -->

Each node serves its metrics at `/_metrics`, in the text format of Prometheus. That needs a root key, or
`monitoring: {anonymous: [healthz, metrics]}` on a trusted network
([access](../operate/access.md)). Counters begin at 0 when the
process starts. A metric without a unit counts things.
"""


def document() -> str:
    """The page."""
    lines = [_BEGIN.rstrip()]
    for family in metrics.FAMILIES:
        if family in SECTIONS:
            lines += ["", f"## {SECTIONS[family]}", "", *_HEADER]
        name = f"{family.name}_total" if family.type == "counter" else family.name
        labels = ", ".join(f"`{label}`" for label in family.labels)
        lines.append(f"| `{name}` | {family.type} | {labels} | {family.unit} | {family.meaning} |")
    return "\n".join(lines) + "\n"
