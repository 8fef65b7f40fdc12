"""The sections for what a node reports about itself: health, metrics, spans, logs, the audit log and the trace."""

from pathlib import Path
from typing import Annotated, Final, Literal, Self

from impl.config.schema import Derived, Match, Range, Section
from impl.config.source import Source

HEALTH: Final = "healthz"
METRICS: Final = "metrics"
CONTINUOUS_SHARE: Final = 0.01


class MonitoringSettings(Section, frozen=True):
    """Access to the health check and the metrics."""

    anonymous: tuple[Literal["healthz", "metrics"], ...] = (HEALTH,)
    """The endpoints that need no root key. `healthz` includes `/_health` and `/_ready`."""


class OpenTelemetrySettings(Section, frozen=True):
    """Spans of requests (docs/operate/monitoring.md#spans)."""

    endpoint: Annotated[str, Match("https?://.*", "use the URL of a collector, such as http://127.0.0.1:4318")] = ""
    """The URL of an OTLP/HTTP collector. Without it, there are no spans."""
    sample_ratio: Annotated[float, Range(0, 1)] = 1.0
    """The share of requests that get a span. A client's `traceparent` overrides it."""


class LoggingSettings(Section, frozen=True):
    """The node's log."""

    format: Literal["human", "json"] = "human"
    """Aligned text, or one JSON object per line."""
    level: Literal["debug", "info", "warning", "error"] = "info"
    """The lowest level that is logged."""
    access_every: Annotated[int, Range(0, 2**31)] = 0
    """Log every n-th request. 0: only those that fail."""


class AuditSettings(Section, frozen=True):
    """The audit log (docs/operate/admin.md#audit-log)."""

    objects: bool = False
    """Record writes and deletes of objects, too."""
    events_max: Annotated[int, Range(10, 1_000_000)] = 100_000
    """How many events of each kind a node keeps. Each takes about 400 bytes."""
    directory: Annotated[Path | None, Derived("`audit` on its first disk")] = None
    """Where the node keeps them. No two nodes may share it."""


class TraceSettings(Section, frozen=True):
    """The trace of protocol events."""

    enabled: bool = False
    """Write a trace that `checker` can verify."""
    directory: Path | None = None
    """Where traces are written. Required with `enabled`."""
    verify_every_s: Annotated[float, Range(0, 1800)] = 0.0
    """How often the cluster verifies its traces and deletes them (docs/verify/continuous.md). 0: never."""
    share: Annotated[float | None, Range(0, 1), Derived("0.01 with `verify_every_s`, else 1")] = None
    """The share of paths that are traced. Use the same on all nodes."""
    bytes_max: Annotated[int, Range(2**16, 2**40)] = 128 * 2**20
    """With `verify_every_s`, the most that a node keeps. Beyond it, the oldest traces are deleted unverified."""

    @property
    def is_continuous(self) -> bool:
        """Does the cluster verify itself?"""
        return self.enabled and self.verify_every_s > 0

    @property
    def traced_share(self) -> float:
        """`share`, or its default."""
        return self.share if self.share is not None else CONTINUOUS_SHARE if self.is_continuous else 1.0

    def validated(self, source: Source) -> Self:
        if self.is_continuous and self.share == 0:
            source.error("share", 0, "nothing would be verified; use more, or remove verify_every_s")
        if self.enabled and not self.directory:
            source.error("directory", "missing", "tracing is on; give the directory to write traces into")
        return self
