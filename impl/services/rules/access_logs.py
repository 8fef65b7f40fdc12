"""The configuration of a bucket's access logs ("Logging requests with server access logging", S3 User Guide)."""

from datetime import datetime
from typing import Literal

from impl.services.rules.elements import Element


class PartitionedPrefix(Element, frozen=True):
    """The format of log keys that contains the folders ACCOUNT/REGION/BUCKET/YYYY/MM/DD/.

    With "EventTime", the date is that of the requests. Otherwise it is the date on which the log is written.
    """

    partition_date_source: Literal["EventTime", "DeliveryTime"] | None = None


class KeyFormat(Element, frozen=True):
    """The format of the keys of access log objects: either simple, or partitioned by source bucket and date."""

    simple_prefix: Element | None = None
    partitioned_prefix: PartitionedPrefix | None = None


class LoggingEnabled(Element, frozen=True):
    """The destination of a bucket's access logs: the target bucket, and the prefix and format of the keys."""

    target_bucket: str
    target_prefix: str = ""
    target_object_key_format: KeyFormat | None = None

    def key_start(self, source: str, day: datetime, now: datetime) -> str:
        """Return the key of a log object without its unique suffix, such as "logs/2025-01-31-12-00-00-".

        Args:
            source: The logged bucket, as ACCOUNT/REGION/BUCKET.
            day: The start of the day on which the requests were made.
            now: The time at which the log is written.
        """
        partitioned = (self.target_object_key_format or KeyFormat()).partitioned_prefix
        at = day if partitioned and partitioned.partition_date_source == "EventTime" else now
        folders = f"{source}/{at:%Y/%m/%d}/" if partitioned else ""
        return f"{self.target_prefix}{folders}{at:%Y-%m-%d-%H-%M-%S}-"


class BucketLoggingStatus(Element, frozen=True):
    """The document of PutBucketLogging and GetBucketLogging. Logging is off if `logging_enabled` is None."""

    logging_enabled: LoggingEnabled | None = None
