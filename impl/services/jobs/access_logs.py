"""S3 server access logging: buffering the records of requests, and writing them as objects.

As in S3, delivery is best effort. Records wait in memory, so a node that is killed loses some. No record is written
twice.
"""

import asyncio
import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, NamedTuple

import structlog
from prometheus_client import Metric

from impl.access.acl import LOG_SERVICE
from impl.access.authorizer import Authorizer
from impl.access.credentials import Identity
from impl.access.names import resource_of
from impl.access.policy_conditions import BACKGROUND, RequestProperties
from impl.access.principal import of_service
from impl.base import metrics
from impl.base.background import CLOSE_S, BackgroundTask, Job
from impl.base.errors import AmberioError
from impl.base.s3_errors import AccessDenied
from impl.services.buckets.service import Buckets
from impl.services.outbox import Origin
from impl.services.rules.access_logs import LoggingEnabled
from impl.services.rules.bucket import Bucket
from impl.services.rules.elements import DAY_MS

BUFFER_BYTES_MAX: Final = 32 * 1024 * 1024
"""The size of the buffer for unwritten records, which all accounts share.

An account's new records are dropped once the account occupies more of the buffer than is still free.
"""
FLUSH_BYTES: Final = 4 * 1024 * 1024
"""The total size of new records that triggers a flush before the regular interval has passed."""

log = structlog.get_logger(__name__)


class _Stream(NamedTuple):
    """The key that groups records into one log object: their source bucket, their target and their day."""

    owner: str
    bucket: str
    source: str
    to: LoggingEnabled
    day: int


class AccessLogs(Job):
    """The job that buffers one node's S3 access log records, and writes them to their target buckets.

    `records` counts the records by outcome, "written" or "dropped".
    """

    def __init__(self, buckets: Buckets) -> None:
        self._buckets = buckets
        self._clock = buckets.clock
        self._open: defaultdict[_Stream, bytearray] = defaultdict(bytearray)
        self._closed: dict[str, tuple[_Stream, bytes]] = {}
        self._held_bytes = 0
        self._held_by_owner: Counter[str] = Counter()
        self._new_bytes = 0
        self._is_full = asyncio.Event()
        self.records: Counter[tuple[str]] = Counter()
        self.tasks = (BackgroundTask("access logs", self.flush, self._wait, waits_first=True),)

    async def close(self) -> None:
        """Stop the job, and try for at most `CLOSE_S` to write the remaining records."""
        await super().close()
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                await self.flush()

    def collect(self) -> Iterator[Metric]:
        yield metrics.ACCESS_LOG_RECORDS.by(self.records)

    async def _wait(self) -> None:
        """Wait until it is time to flush."""
        with suppress(TimeoutError):
            async with asyncio.timeout(self._buckets.writers.settings.access_logs_every_s):
                await self._is_full.wait()

    def add(self, bucket: Bucket, line: bytes) -> None:
        """Buffer the log line of a request, if logging is enabled for its bucket.

        The line must end with a newline. It is dropped if the bucket's owner has used up its share of the buffer.
        """
        if (to := bucket.documents.logging) is None:
            return
        if self._held_by_owner[bucket.owner] > BUFFER_BYTES_MAX - self._held_bytes:
            self.records["dropped",] += 1
            return
        now_ms = self._clock.now_ms()
        source = f"{bucket.owner or 'anonymous'}/{bucket.region}/{bucket.name}"
        self._open[_Stream(bucket.owner, bucket.name, source, to, now_ms // DAY_MS)] += line
        self._held_bytes += len(line)
        self._held_by_owner[bucket.owner] += len(line)
        self._new_bytes += len(line)
        if self._new_bytes >= FLUSH_BYTES:
            self._is_full.set()

    async def flush(self) -> None:
        """Write all buffered records to their target buckets, as log objects.

        After a server error (5xx), a log object is retried under the same key by the next flush. After any other error,
        its records are dropped.
        """
        self._close_all()
        for path, (stream, body) in list(self._closed.items()):
            outcome = "written"
            try:
                await self._write(path, stream, body)
            except AmberioError as error:
                log.warning("access log not written", path=path, reason=str(error))
                if error.status >= 500:
                    continue
                outcome = "dropped"
            del self._closed[path]
            self._held_bytes -= len(body)
            self._held_by_owner[stream.owner] -= len(body)
            self.records[outcome,] += body.count(b"\n")

    def _close_all(self) -> None:
        now = datetime.fromtimestamp(self._clock.now_ms() // 1000, UTC)
        for stream, lines in self._open.items():
            start = stream.to.key_start(stream.source, datetime.fromtimestamp(stream.day * DAY_MS // 1000, UTC), now)
            unique = hashlib.sha256(lines).hexdigest()[:16].upper()
            self._closed[f"{stream.to.target_bucket}/{start}{unique}"] = stream, bytes(lines)
        self._open.clear()
        self._new_bytes = 0
        self._is_full.clear()

    async def _write(self, path: str, stream: _Stream, body: bytes) -> None:
        bucket = await self._buckets.require(stream.to.target_bucket)
        if bucket.owner != stream.owner:
            raise AccessDenied(f"the bucket {bucket.name} has another owner now")
        self._authorize(bucket, path.partition("/")[2], stream)
        origin, etag = Origin("access_log", account=stream.owner), hashlib.md5(body, usedforsecurity=False).hexdigest()
        await self._buckets.create_object(bucket, origin, path, body, "text/plain", etag=etag)

    def _authorize(self, bucket: Bucket, key: str, stream: _Stream) -> None:
        """Raise `AccessDenied` if the target bucket's policy forbids the log service to write this key.

        A policy forbids the write by denying it, or by naming the service without allowing this write. A policy need
        not mention the service, because PutBucketLogging has checked that its caller may write to the bucket.
        """
        service = Identity("", LOG_SERVICE, issued=of_service(LOG_SERVICE, resource_of(stream.bucket), stream.owner))
        parameters = {"s3:if-none-match": "*", "s3:x-amz-acl": "bucket-owner-full-control"}
        properties = RequestProperties(self._clock.now_ms(), bucket.region, BACKGROUND, parameters=parameters)
        authorizer = Authorizer(service, bucket, properties, may_all=False)
        verdict = authorizer.decide("s3:PutObject", key)
        if verdict.outcome == "explicitDeny" or (not verdict and authorizer.is_named_by_policy):
            raise AccessDenied(f"{LOG_SERVICE} may not write to the bucket {bucket.name}: {verdict.reason}")
