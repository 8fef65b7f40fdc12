"""The sections for what a node reports about itself: health, metrics, spans, logs, the audit log and the trace."""

from pathlib import Path
from typing import Annotated, Final, Literal, Self

from impl.config.schema import Confidential, Derived, Match, Range, Section
from impl.config.source import Source

HEALTH: Final = "healthz"
METRICS: Final = "metrics"
CONTINUOUS_SHARE: Final = 0.01
_COLLECTOR: Final = Match("https?://.*", "use the URL of a collector, such as http://127.0.0.1:4318")


class MonitoringSettings(Section, frozen=True):
    """The access rules for the health check and the Prometheus metrics."""

    anonymous: tuple[Literal["healthz", "metrics"], ...] = (HEALTH,)
    """The monitoring endpoints that anyone may read without a root key.

    `healthz` also covers `/_health` and `/_ready`.
    """


class OpenTelemetrySettings(Section, frozen=True):
    """The export of a span for each request to an OpenTelemetry collector (docs/operate/admin.md#follow-a-request)."""

    endpoint: Annotated[str, _COLLECTOR, Confidential()] = ""
    """The URL of the OTLP/HTTP collector that receives spans. If it is not set, no spans are recorded."""
    sample_ratio: Annotated[float, Range(0, 1)] = 1.0
    """The fraction of requests that get a span. A client's `traceparent` header overrides the sampling decision."""


class LoggingSettings(Section, frozen=True):
    """The format and detail of the log that a node writes to standard error."""

    format: Literal["human", "json"] = "human"
    """The format of the log: `human` for aligned text, or `json` for one JSON object per line."""
    level: Literal["debug", "info", "warning", "error"] = "info"
    """The lowest severity of the messages that are logged."""
    access_every: Annotated[int, Range(0, 2**31)] = 0
    """The sampling interval for logging requests: 100 logs every hundredth request, and 0 turns sampling off.

    Slow requests and those with a 5xx status are logged regardless of this setting.
    """


class AuditSettings(Section, frozen=True):
    """The scope, size and location of the audit log (docs/operate/admin.md#audit-log)."""

    objects: bool = False
    """Whether the audit log also records writes and deletions of objects."""
    events_max: Annotated[int, Range(10, 1_000_000)] = 100_000
    """The maximum number of audit events of each kind that a node keeps. Each event takes about 400 bytes."""
    directory: Annotated[Path | None, Derived("`audit` on its first disk")] = None
    """The directory in which the node stores its audit log. Two nodes must not share the same directory."""


class TraceSettings(Section, frozen=True):
    """The recording of protocol events, so that they can be verified against the TLA+ specifications."""

    enabled: bool = False
    """Whether the node writes a trace of its protocol events, which `checker` can verify."""
    directory: Path | None = None
    """The directory into which traces are written. It is required if `enabled` is true."""
    verify_every_s: Annotated[float, Range(0, 1800)] = 0.0
    """The interval at which the cluster verifies its own traces and then deletes them (docs/operate/admin.md).

    With 0, the cluster does neither.
    """
    share: Annotated[float | None, Range(0, 1), Derived("0.01 with `verify_every_s`, else 1")] = None
    """The fraction of object paths whose events are traced. Use the same value on all nodes."""
    bytes_max: Annotated[int, Range(2**16, 2**40)] = 128 * 2**20
    """The maximum size of the traces that a node keeps if `verify_every_s` is set.

    Above this limit, the oldest traces are deleted without being verified.
    """

    @property
    def is_continuous(self) -> bool:
        """Whether the cluster periodically verifies its own traces."""
        return self.enabled and self.verify_every_s > 0

    @property
    def traced_share(self) -> float:
        """The fraction of paths that are traced: `share` if set, or else 0.01 with continuous verification, or 1."""
        return self.share if self.share is not None else CONTINUOUS_SHARE if self.is_continuous else 1.0

    def validated(self, source: Source) -> Self:
        if self.is_continuous and self.share == 0:
            source.error("share", 0, "nothing would be verified; use more, or remove verify_every_s")
        if self.enabled and not self.directory:
            source.error("directory", "missing", "tracing is on; give the directory to write traces into")
        return self
