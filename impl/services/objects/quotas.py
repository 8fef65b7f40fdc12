"""Measurement of the usage of buckets, and enforcement of their quotas. Spec: Quota.tla.

There is no shared counter on which all writes would have to agree. A node measures a bucket by listing it, and adds the
writes that it has admitted since. Writes through a single node therefore never exceed a quota. Writes through several
nodes may exceed it by the amount that the other nodes admit between two measurements. A node that has not yet measured
a large bucket counts only its own writes.

Writes to a bucket without a quota incur none of this work.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, Final

import msgspec

from impl.base.environment import Clock
from impl.base.errors import AmberioError, QuotaExceeded
from impl.base.model import NULL_VERSION, UPLOAD_PARTS_START, UPLOADS_START, Applied
from impl.node.interface import BodySource, Node
from impl.node.versions.reading import head_with, versions_of
from impl.services.objects.spool import spooled
from impl.services.registers import walk
from impl.services.rules.bucket import Bucket, Quota

FRESH_S: Final = 5.0
"""The time for which a measurement is reused. For a large bucket, it is at least `WAIT_FACTOR` times its duration."""
WAIT_FACTOR: Final = 20
WAIT_S: Final = 3.0
"""The longest time for which a write waits for a measurement of its bucket."""
PAGE: Final = 250
LEDGERS_MAX: Final = 10_000

Repeats = Callable[[Applied], bool]
"""A predicate that returns whether the request is a retry of the given earlier write, and so needs no more quota."""


class Usage(msgspec.Struct):
    """The amount of data that a bucket held at `measured_ms`, not counting the copies on several nodes.

    `objects` counts the current objects. `versions` counts all versions, including current ones but excluding delete
    markers. `size_bytes` is the size of all versions plus `upload_bytes`, the size of unfinished multipart uploads.
    """

    measured_ms: int = 0
    objects: int = 0
    versions: int = 0
    size_bytes: int = 0
    upload_bytes: int = 0


class _Amount(msgspec.Struct, frozen=True):
    size_bytes: int = 0
    versions: int = 0

    def __add__(self, other: "_Amount") -> "_Amount":
        return _Amount(self.size_bytes + other.size_bytes, self.versions + other.versions)

    def __sub__(self, other: "_Amount") -> "_Amount":
        return _Amount(max(0, self.size_bytes - other.size_bytes), max(0, self.versions - other.versions))


class _Ledger:
    """This node's accounting of one bucket's usage.

    `usage` is the last measurement, and `admitted` is the sum of the writes that it may not include. `running` holds
    the reservations of unfinished requests, by task.
    """

    def __init__(self, quota: Quota | None) -> None:
        self.quota = quota
        """The quota that has applied to every write that this ledger has counted. A new quota needs a new ledger."""
        self.usage = Usage()
        self.admitted = _Amount()
        self.running: dict[asyncio.Task[Any], _Amount] = {}
        self.measuring: asyncio.Task[AmberioError | None] | None = None
        self.began_s = self.ended_s = -inf
        self.took_s = 0.0

    def excess(self, quota: Quota, more: _Amount) -> str | None:
        """Return a description of the limit that adding `more` would exceed, or None if it fits.

        A write that adds nothing always fits, even if the bucket is over its quota.
        """
        total = _Amount(self.usage.size_bytes, self.usage.versions) + self.admitted + more
        if more.size_bytes and quota.bytes_max is not None and total.size_bytes > quota.bytes_max:
            return f"{total.size_bytes:,} bytes, and its quota is {quota.bytes_max:,}"
        if more.versions and quota.objects_max is not None and total.versions > quota.objects_max:
            return f"{total.versions:,} objects, and its quota is {quota.objects_max:,}"
        return None

    def can_afford_measuring(self, now_s: float) -> bool:
        """Return whether the bucket is small enough, or its last measurement old enough, to measure it again."""
        return self.usage.versions <= PAGE or now_s - self.ended_s > WAIT_FACTOR * self.took_s


class Quotas:
    """The service that measures the usage of buckets, and refuses writes that would exceed a bucket's quota.

    Bodies of unknown length are held in `spool_directory`, or in the system's temporary directory if that is None.
    """

    def __init__(self, node: Node, clock: Clock, spool_directory: Path | None = None) -> None:
        self.spool_directory = spool_directory
        self._node = node
        self._clock = clock
        self._ledgers: dict[tuple[str, str], _Ledger] = {}

    @property
    def has_ledgers(self) -> bool:
        """Whether this node tracks the usage of any bucket.

        If it does not, `reserve` has no effect for a bucket without a quota.
        """
        return bool(self._ledgers)

    async def usage(self, bucket: Bucket, fresh: bool) -> Usage:
        """Return a bucket's usage, which is measured by listing the bucket.

        For a large bucket, an earlier measurement may be returned unless `fresh` is true. Listing errors propagate.
        """
        ledger = self._ledger(bucket)
        is_due = fresh or ledger.can_afford_measuring(self._clock.monotonic_s())
        if is_due and (error := await asyncio.shield(self._measuring(bucket, ledger))):
            raise error
        return ledger.usage

    async def reserve(self, bucket: Bucket, path: str, size_bytes: int, repeats: Repeats | None = None) -> None:
        """Reserve quota for writing an object, or a part of an upload, of `size_bytes`.

        A reservation belongs to the current task, which serves one request. A second call from that task adds only what
        the first did not cover. Whether or not the write succeeds, the reservation counts until it is replaced by a
        measurement that began after the task ended.

        Args:
            repeats: Returns whether this request retries a given earlier write. A retry needs no further quota.

        Raises:
            QuotaExceeded: The write would exceed the bucket's limit on bytes or objects.
        """
        if (quota := bucket.documents.quota) is None:
            if self._ledgers and (known := self._ledgers.get((bucket.name, bucket.creation_id))):
                known.quota = None
            return
        ledger, task = self._ledger(bucket), asyncio.current_task()
        assert task is not None
        more = await self._growth(bucket, path, size_bytes, repeats) - ledger.running.get(task, _Amount())
        now_s = self._clock.monotonic_s()
        if (now_s - ledger.ended_s > FRESH_S or ledger.excess(quota, more)) and ledger.can_afford_measuring(now_s):
            measuring = self._measuring(bucket, ledger)
            await asyncio.wait((measuring,), timeout=max(0.0, ledger.began_s + WAIT_S - now_s))
        if (excess := ledger.excess(quota, more)) is not None:
            raise QuotaExceeded(f"the bucket {bucket.name} would have {excess}; delete objects or old versions")
        if task not in ledger.running:
            task.add_done_callback(ledger.running.pop)
        ledger.running[task] = ledger.running.get(task, _Amount()) + more
        ledger.admitted += more

    async def admit(self, bucket: Bucket | None, path: str, body: BodySource, repeats: Repeats) -> BodySource:
        """Reserve quota for a whole request body, and return the body that the caller should store.

        Under a limit on bytes, a body of unknown length is first read into a temporary file. Storing it directly would
        leave the parts of a refused body on disk until garbage collection. Errors from reading the body propagate.

        Raises:
            QuotaExceeded: The body would exceed the bucket's quota.
            DiskFull: There is no space for the temporary file.
        """
        if bucket is None or (quota := bucket.documents.quota) is None:
            return body
        await self.reserve(bucket, path, body.size_bytes or 0, repeats)
        if body.size_bytes is not None or quota.bytes_max is None:
            return body
        return await spooled(body, self.spool_directory, partial(self.reserve, bucket, path, repeats=repeats))

    async def _growth(self, bucket: Bucket, path: str, size_bytes: int, repeats: Repeats | None) -> _Amount:
        is_part = path.startswith(UPLOAD_PARTS_START)
        replaces = is_part or not bucket.is_versioned
        head = await head_with(self._node, path, NULL_VERSION if replaces else None) if replaces or repeats else None
        if head and repeats and any(repeats(each) and size_bytes <= each.size_bytes for each in head.recent):
            return _Amount()
        replaced = head.at(NULL_VERSION) if head and replaces else None
        if replaced is None or replaced.deleted:
            return _Amount(size_bytes, 0 if is_part else 1)
        return _Amount(max(0, size_bytes - replaced.size_bytes))

    def _ledger(self, bucket: Bucket) -> _Ledger:
        key = bucket.name, bucket.creation_id
        known, quota = self._ledgers.pop(key, None), bucket.documents.quota
        ledger = self._ledgers[key] = known if known and known.quota == quota else _Ledger(quota)
        if len(self._ledgers) > LEDGERS_MAX:
            del self._ledgers[next(iter(self._ledgers))]
        return ledger

    def _measuring(self, bucket: Bucket, ledger: _Ledger) -> asyncio.Task[AmberioError | None]:
        if ledger.measuring is None or ledger.measuring.done():
            ledger.began_s = self._clock.monotonic_s()
            ledger.measuring = asyncio.create_task(self._measure(bucket.name, ledger))
        return ledger.measuring

    async def _measure(self, name: str, ledger: _Ledger) -> AmberioError | None:
        over = ledger.admitted - sum(ledger.running.values(), _Amount())  # a list sees all that ended before it began
        try:
            ledger.usage = await self._count(name)
        except AmberioError as error:
            return error
        ledger.admitted -= over
        ledger.ended_s = self._clock.monotonic_s()
        ledger.took_s = ledger.ended_s - ledger.began_s
        return None

    async def _count(self, name: str) -> Usage:
        """Measure a bucket's usage by listing its uploads and then its versions.

        In this order, an upload that is completed in the meantime is counted at least once.
        """
        usage = Usage(self._clock.now_ms())
        async for upload, _ in walk(self._node, f"{UPLOADS_START}{name}/"):
            async for _, part in walk(self._node, f"{UPLOAD_PARTS_START}{upload.rpartition('/')[2]}/"):
                usage.upload_bytes += part.size_bytes
        usage.size_bytes = usage.upload_bytes
        async for path, head in walk(self._node, f"{name}/", PAGE, with_older=True, is_abridged=True):
            usage.objects += not head.deleted
            async for version in versions_of(self._node, path, head):
                usage.versions += not version.marker
                usage.size_bytes += version.size_bytes
        return usage
