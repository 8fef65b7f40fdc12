"""What a node's tier counts, in plain numbers; `service.py` turns them into metrics."""

from collections import Counter
from dataclasses import dataclass, field

from impl import metrics
from impl.metrics import Distribution


@dataclass
class Meter:
    """`failing_since_s` is when shipping began to fail, on the monotonic clock; `drilled_s` is on the wall clock."""

    appends: Counter[str] = field(default_factory=Counter)
    hot_reads: int = 0
    cold_reads: int = 0
    rehydrated_bytes: int = 0
    rebuilds: int = 0
    shipped_segments: int = 0
    shipping_errors: int = 0
    failing_since_s: float = float("inf")
    compactions: int = 0
    drill_problems: int = 0
    drilled_s: float = 0.0
    recovery_s: float = 0.0
    wal_write: Distribution = field(default_factory=metrics.LOG_WAL_WRITE_SECONDS.series)
    checkpoint: Distribution = field(default_factory=metrics.LOG_CHECKPOINT_SECONDS.series)

    def drilled(self, problems: int, now_s: float) -> None:
        self.drill_problems = problems
        if not problems:
            self.drilled_s = now_s
