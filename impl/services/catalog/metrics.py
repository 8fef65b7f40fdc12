"""What a node counts of the catalog and of Delta Sharing. Requests and their times are among the HTTP metrics."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl import metrics

TABLES_MAX: Final = 200
"""Only the tables that were changed last have series of their own."""


class LakehouseMetrics(Collector):
    """Counters by the one label of each family. `changes` is the store's."""

    def __init__(self, changes: Counter[str]) -> None:
        changes.update(committed=0)
        self.changes = changes
        self.decisions = Counter(allowed=0, denied=0)
        self.maintenance = Counter(compacted_files=0, expired_snapshots=0, removed_orphans=0, failures=0)
        self.reports = Counter[str]()
        self.shared_bytes = 0
        self._tables: dict[str, dict[str, int]] = {}

    def observe(self, table: str, totals: dict[str, int]) -> None:
        """Note the size of a table; without totals, that it is gone."""
        self._tables.pop(table, None)
        self._tables[table] = totals
        if len(self._tables) > TABLES_MAX:
            del self._tables[next(iter(self._tables))]

    def collect(self) -> Iterator[Metric]:
        """The families."""
        for family, counts in (
            (metrics.ICEBERG_CHANGES, self.changes),
            (metrics.ICEBERG_DECISIONS, self.decisions),
            (metrics.ICEBERG_MAINTENANCE, self.maintenance),
            (metrics.ICEBERG_REPORTS, self.reports),
        ):
            yield family.by({(label,): count for label, count in counts.items()})
        yield metrics.ICEBERG_TABLE_SIZE.by(
            {(table, unit): total for table, totals in self._tables.items() for unit, total in totals.items()}
        )
        yield metrics.SHARED_BYTES.of(self.shared_bytes)
