"""The usage of buckets, and their quotas. Buckets without a quota pay nothing for this.

There is no counter that all writes would have to agree on. A node measures a bucket by listing it, and adds the writes
that it has admitted since. So writes through one node never exceed a quota, and those through several may, by what the
others admit between two measurements. A node that has not measured a large bucket yet counts only its own writes.
Spec: Quota.tla.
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
"""A measurement is used for this long, or for WAIT_FACTOR times as long as it took."""
WAIT_FACTOR: Final = 20
WAIT_S: Final = 3.0
"""How long a write waits for a measurement."""
PAGE: Final = 250
LEDGERS_MAX: Final = 10_000

Repeats = Callable[[Applied], bool]
"""Is a request the retry of this earlier write to its path? Then it adds nothing."""


class Usage(msgspec.Struct):
    """What a bucket held at `measured_ms`, before replication.

    `versions` includes the current `objects`, but no delete markers. `size_bytes` is of all versions, and includes the
    `upload_bytes` of unfinished uploads.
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
    """One bucket on this node. `admitted` has the writes that `usage` may lack; `running`, those not over yet."""

    def __init__(self, quota: Quota | None) -> None:
        self.quota = quota
        """The quota under which it has counted every write."""
        self.usage = Usage()
        self.admitted = _Amount()
        self.running: dict[asyncio.Task[Any], _Amount] = {}
        self.measuring: asyncio.Task[AmberioError | None] | None = None
        self.began_s = self.ended_s = -inf
        self.took_s = 0.0

    def excess(self, quota: Quota, more: _Amount) -> str | None:
        """The limit that a write would exceed. One that adds nothing exceeds none."""
        total = _Amount(self.usage.size_bytes, self.usage.versions) + self.admitted + more
        if more.size_bytes and quota.bytes_max is not None and total.size_bytes > quota.bytes_max:
            return f"{total.size_bytes:,} bytes, and its quota is {quota.bytes_max:,}"
        if more.versions and quota.objects_max is not None and total.versions > quota.objects_max:
            return f"{total.versions:,} objects, and its quota is {quota.objects_max:,}"
        return None

    def can_afford_measuring(self, now_s: float) -> bool:
        """Is the bucket small, or the last measurement long enough ago?"""
        return self.usage.versions <= PAGE or now_s - self.ended_s > WAIT_FACTOR * self.took_s


class Quotas:
    """Measures buckets, and admits writes to them. Without a `spool_directory`, the system's temporary one is used."""

    def __init__(self, node: Node, clock: Clock, spool_directory: Path | None = None) -> None:
        self.spool_directory = spool_directory
        self._node = node
        self._clock = clock
        self._ledgers: dict[tuple[str, str], _Ledger] = {}

    @property
    def has_ledgers(self) -> bool:
        """Has any bucket been measured? Otherwise `reserve` does nothing for a bucket without a quota."""
        return bool(self._ledgers)

    async def usage(self, bucket: Bucket, fresh: bool) -> Usage:
        """A bucket's usage; that of a large one may be an earlier one, unless `fresh`. Raises the errors of lists."""
        ledger = self._ledger(bucket)
        is_due = fresh or ledger.can_afford_measuring(self._clock.monotonic_s())
        if is_due and (error := await asyncio.shield(self._measuring(bucket, ledger))):
            raise error
        return ledger.usage

    async def reserve(self, bucket: Bucket, path: str, size_bytes: int, repeats: Repeats | None = None) -> None:
        """Reserve quota for an object, or for a part of an upload. Raises QuotaExceeded.

        A reservation belongs to the current task, which serves one request; a second call only adds what the first did
        not cover. It counts until a measurement has begun after the task's end, whether the write succeeded or not.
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
        """The body to store, once the quota allows all of it. Raises QuotaExceeded, DiskFull, and the body's errors.

        Stored parts stay until they are collected, so a body of unknown length is spooled until its length is known.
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
        """Uploads come first, so one that is completed meanwhile is counted at least once."""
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
