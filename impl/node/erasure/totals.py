"""What striping has done on this node since its start."""

from collections import Counter
from collections.abc import Iterator

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics


class Totals(Collector):
    """`shards` counts by what happened to them here, `stripes` by what this node did with them."""

    def __init__(self) -> None:
        self.shards = Counter(dict.fromkeys(("stored", "read", "scrubbed", "corrupt", "collected", "retired"), 0))
        self.stripes = Counter(
            dict.fromkeys(("written", "replicated", "read", "decoded", "hedged", "repaired", "converted"), 0)
        )
        self.stored_bytes = 0
        self.repair_read_bytes = 0
        self.repaired_bytes = 0
        self.damaged = 0

    def collect(self) -> Iterator[Metric]:
        """The metrics of striping, for Prometheus."""
        yield metrics.SHARDS.by({(what,): count for what, count in self.shards.items()})
        yield metrics.SHARDS_STORED_BYTES.of(self.stored_bytes)
        yield metrics.STRIPES.by({(what,): count for what, count in self.stripes.items()})
        yield metrics.STRIPES_DAMAGED.of(self.damaged)
        yield metrics.REPAIR_READ_BYTES.of(self.repair_read_bytes)
        yield metrics.REPAIR_WRITTEN_BYTES.of(self.repaired_bytes)
