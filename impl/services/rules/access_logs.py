"""Where the records of requests to a bucket go ("Logging requests with server access logging", S3 User Guide)."""

from datetime import datetime
from typing import Literal

from impl.services.rules.elements import Element


class PartitionedPrefix(Element, frozen=True):
    """Keys have folders for the source and the day: that of the requests, or that on which the log is written."""

    partition_date_source: Literal["EventTime", "DeliveryTime"] | None = None


class KeyFormat(Element, frozen=True):
    """One of the two forms of keys."""

    simple_prefix: Element | None = None
    partitioned_prefix: PartitionedPrefix | None = None


class LoggingEnabled(Element, frozen=True):
    """The bucket that gets the logs, and how their keys begin."""

    target_bucket: str
    target_prefix: str = ""
    target_object_key_format: KeyFormat | None = None

    def key_start(self, source: str, day: datetime, now: datetime) -> str:
        """The key of a log of this day's requests, without its unique end. `source` is ACCOUNT/REGION/BUCKET."""
        partitioned = (self.target_object_key_format or KeyFormat()).partitioned_prefix
        at = day if partitioned and partitioned.partition_date_source == "EventTime" else now
        folders = f"{source}/{at:%Y/%m/%d}/" if partitioned else ""
        return f"{self.target_prefix}{folders}{at:%Y-%m-%d-%H-%M-%S}-"


class BucketLoggingStatus(Element, frozen=True):
    """An empty one switches logging off."""

    logging_enabled: LoggingEnabled | None = None
