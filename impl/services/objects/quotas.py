"""Measurement of the usage of buckets, and enforcement of their quotas. Spec: Quota.tla.

A node measures a bucket by listing it, and adds the writes that it has admitted since. It refuses a write that does not
fit beside that sum. A write that fits must also be covered by the node's share of the free quota (quota_shares.py),
which accounts for the writes through the other nodes. HTTP workers pass these writes on to their node.

An overwrite needs quota only for what it adds to the object that it replaces. It is therefore committed only if that
object is unchanged, so that a concurrent delete cannot give the same space to another write.

Writes to a bucket without a quota incur none of this work.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, Final

import msgspec

from impl.base.environment import Clock
from impl.base.errors import AmberioError, Overloaded, QuotaExceeded
from impl.base.model import NULL_VERSION, UPLOAD_PARTS_START, UPLOADS_START, Applied, Head
from impl.node.interface import BodySource, ObjectNode, Written
from impl.node.versions.reading import head_with, versions_of
from impl.protocol.change import holds
from impl.protocol.operations import Condition, Put
from impl.services.objects.quota_shares import NOTHING, Amount, Share, excess_of
from impl.services.objects.spool import spooled
from impl.services.registers import walk
from impl.services.rules.bucket import Bucket, Quota

FRESH_S: Final = 5.0
"""The time for which a measurement is reused. For a large bucket, it is at least `WAIT_FACTOR` times its duration."""
WAIT_FACTOR: Final = 20
WAIT_S: Final = 3.0
"""The longest time for which a write waits for a measurement of its bucket."""
POLL_S: Final = 0.25
POLLS_MAX: Final = 20
"""The number of times that a write tries again, at intervals of `POLL_S`, if the node cannot claim enough for it."""
PAGE: Final = 250
LEDGERS_MAX: Final = 10_000
ATTEMPTS_MAX: Final = 64
"""The maximum number of attempts to commit an overwrite while other requests change the same object."""
_NEVER: Final = Condition("etag_is", "no object has this")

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


class _Ledger:
    """This node's accounting of one bucket's usage.

    `usage` is the last measurement, and `admitted` is the sum of the writes that it may not include. `running` holds
    the reservations of unfinished requests, by task.
    """

    def __init__(self, quota: Quota | None, share: Share | None) -> None:
        self.share = share
        self.quota = quota
        """The quota under which this ledger was begun. A new quota gets a new ledger, and so a new measurement."""
        self.usage = Usage()
        self.admitted = NOTHING
        self.running: dict[asyncio.Task[Any], Amount] = {}
        self.measuring: asyncio.Task[AmberioError | None] | None = None
        self.began_s = self.ended_s = -inf
        self.took_s = 0.0

    def excess(self, quota: Quota, more: Amount) -> str | None:
        """Return a description of the limit that adding `more` would exceed, or None if it fits."""
        return excess_of(quota, Amount(self.usage.size_bytes, self.usage.versions) + self.admitted, more)

    def can_afford_measuring(self, now_s: float) -> bool:
        """Return whether the bucket is small enough, or its last measurement old enough, to measure it again."""
        return self.usage.versions <= PAGE or now_s - self.ended_s > WAIT_FACTOR * self.took_s


class Quotas:
    """The service that measures the usage of buckets, and refuses writes that would exceed a bucket's quota.

    Bodies of unknown length are held in `spool_directory`, or in the system's temporary directory if that is None.
    If `is_alone` is true, no other node writes, and the service claims no shares.
    """

    def __init__(
        self, node: ObjectNode, clock: Clock, spool_directory: Path | None = None, *, is_alone: bool = False
    ) -> None:
        self._is_alone = is_alone
        self.spool_directory = spool_directory
        self._node = node
        self._clock = clock
        self._ledgers: dict[tuple[str, str], _Ledger] = {}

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
            Overloaded: The quota is new, and no node has finished measuring the bucket.
            NoQuorum: The node could not claim a share of the quota.
        """
        if (quota := bucket.documents.quota) is not None:
            wanted, _ = await self._growth(bucket, path, size_bytes, repeats)
            await self._reserve(bucket, quota, wanted)

    async def commit(
        self,
        bucket: Bucket,
        path: str,
        size_bytes: int,
        condition: Condition,
        write: Callable[[Condition], Awaitable[Written]],
        repeats: Repeats | None = None,
    ) -> Written:
        """Reserve quota as `reserve` does, execute a write with the precondition `condition`, and return its result.

        The errors are those of `reserve` and of `write`, and Overloaded if other writes of the path keep coming first.

        Args:
            write: Writes the path under the given condition. It is called again only after it has been refused.
        """
        if (quota := bucket.documents.quota) is None:
            return await write(condition)
        whole = _whole(path, size_bytes)
        for attempt in range(ATTEMPTS_MAX):
            wanted, head = await self._growth(bucket, path, size_bytes, repeats)
            await self._reserve(bucket, quota, wanted)
            # A condition would count as a client's use of another writer's object, and so permit replacing it.
            if head is None or wanted == whole or head.is_unread:
                return await write(condition)
            may_apply = holds(Put(condition=condition), head)
            written = await write(Condition("generation_is", generation=head.generation) if may_apply else _NEVER)
            is_decided = not may_apply and written.generation == head.generation
            if written.outcome != "refused" or written.is_id_taken or is_decided:
                return written
            if attempt == 0 and await self._try_to_reserve(bucket, quota, whole):  # Then it need not compete again.
                return await write(condition)
        raise Overloaded(f"{path!r} is being overwritten too often for a bucket that is full; try again")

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

    async def _reserve(self, bucket: Bucket, quota: Quota, wanted: Amount) -> None:
        ledger, task = self._ledger(bucket), asyncio.current_task()
        assert task is not None
        more = wanted - ledger.running.get(task, NOTHING)
        await self._await_space(bucket, quota, ledger, wanted, more)
        if task not in ledger.running:
            task.add_done_callback(ledger.running.pop)
        ledger.running[task] = ledger.running.get(task, NOTHING) + more
        ledger.admitted += more

    async def _try_to_reserve(self, bucket: Bucket, quota: Quota, wanted: Amount) -> bool:
        try:
            await self._reserve(bucket, quota, wanted)
        except QuotaExceeded:
            return False
        return True

    async def _await_space(self, bucket: Bucket, quota: Quota, ledger: _Ledger, wanted: Amount, more: Amount) -> None:
        """Return once the current task may write `wanted`, of which the ledger lacks `more`, or raise as `reserve`."""
        shortage = None
        for poll in range(POLLS_MAX + 1):
            now_s = self._clock.monotonic_s()
            is_due = shortage or now_s - ledger.ended_s > FRESH_S or ledger.excess(quota, more)
            if (is_due and ledger.can_afford_measuring(now_s)) or (shortage and shortage.excess is None):
                measuring = self._measuring(bucket, ledger)
                await asyncio.wait((measuring,), timeout=max(0.0, ledger.began_s + WAIT_S - now_s))
            if (excess := ledger.excess(quota, more)) is not None:
                break
            if ledger.share is None or (shortage := await ledger.share.take(bucket, wanted)) is None:
                return
            if (excess := shortage.excess) and not (shortage.is_contended or ledger.can_afford_measuring(now_s)):
                break
            if poll:
                await self._clock.sleep(POLL_S)
        if excess is None:
            raise Overloaded(f"the bucket {bucket.name} has a new quota, and is still being measured; try again")
        raise QuotaExceeded(f"the bucket {bucket.name} would have {excess}; delete objects or old versions")

    async def _growth(
        self, bucket: Bucket, path: str, size_bytes: int, repeats: Repeats | None
    ) -> tuple[Amount, Head | None]:
        """Return what a write would add to its bucket, and the head of its path for which that is true, if any."""
        replaces = path.startswith(UPLOAD_PARTS_START) or not bucket.is_versioned
        head = await head_with(self._node, path, NULL_VERSION if replaces else None) if replaces or repeats else None
        if head and repeats and any(repeats(each) and size_bytes <= each.size_bytes for each in head.recent):
            return NOTHING, head
        replaced = head.at(NULL_VERSION) if head and replaces else None
        if replaced is None or replaced.deleted:
            return _whole(path, size_bytes), head
        return Amount(max(0, size_bytes - replaced.size_bytes)), head

    def _ledger(self, bucket: Bucket) -> _Ledger:
        key = bucket.name, bucket.creation_id
        known, quota = self._ledgers.pop(key, None), bucket.documents.quota
        share = known.share if known else None if self._is_alone else Share(self._node, self._clock, bucket)
        ledger = self._ledgers[key] = known if known and known.quota == quota else _Ledger(quota, share)
        if len(self._ledgers) > LEDGERS_MAX:
            del self._ledgers[next(iter(self._ledgers))]
        return ledger

    def _measuring(self, bucket: Bucket, ledger: _Ledger) -> asyncio.Task[AmberioError | None]:
        if ledger.measuring is None or ledger.measuring.done():
            ledger.began_s = self._clock.monotonic_s()
            ledger.measuring = asyncio.create_task(self._measure(bucket, ledger))
        return ledger.measuring

    async def _measure(self, bucket: Bucket, ledger: _Ledger) -> AmberioError | None:
        over = ledger.admitted - sum(ledger.running.values(), NOTHING)  # a list sees all that ended before it began
        share = ledger.share if ledger.quota else None
        begun = None
        with suppress(AmberioError):  # The usage can be shown even if the tally cannot be written.
            begun = await share.begin_measurement(bucket) if share else None
        try:
            ledger.usage = usage = await self._count(bucket.name)
        except AmberioError as error:
            return error
        if share and begun:
            share.end_measurement(begun, Amount(usage.size_bytes, usage.versions))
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


def _whole(path: str, size_bytes: int) -> Amount:
    """Return what a write adds to its bucket if it replaces nothing. A part of an upload is not a version."""
    return Amount(size_bytes, 0 if path.startswith(UPLOAD_PARTS_START) else 1)
