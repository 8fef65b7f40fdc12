"""Stages the body of a chosen head as a multipart upload at its origin. Spec: Stage of Tiering.tla.

An upload is no object, so its parts may take any time, and come from any node. Only its completion is a shipment
(`shipper.py`). The body is also on the disks: an upload that is lost, or does not fit its head, is made again.
"""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.base.budget import Budget
from impl.base.errors import (
    AmberioError,
    NotAtOrigin,
    OriginChanged,
    OriginRefused,
    OriginUnavailable,
    OriginUnusable,
    ReplacedMeanwhile,
    WithoutTracebacks,
)
from impl.base.model import Head, is_version, object_of, part_sizes, version_path
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.node.parts.uploads import Uploads
from impl.origin.exclusive.reading.fetcher import Fetcher, body_of
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.staging.records import (
    PART_BYTES_MIN,
    Part,
    StagedUpload,
    StagingRecords,
    equal_parts,
)
from impl.origin.exclusive.shipping.staging.window import PartWindow
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.interface import ObjectLabel, OriginCondition, UploadedPart
from impl.protocol import events
from impl.protocol.lineage import COMPLETE, own_operations
from impl.protocol.order import due
from impl.protocol.tiering import write_of
from impl.protocol.versions import position_in, position_of

MEMORY_BYTES: Final = 128 * 1024 * 1024
"""The memory for all parts that a node is sending. If it is used up, each shipment still sends one part at a time."""
PUT_S_MAX: Final = 120.0
"""The expected time of a PUT beyond which its body is staged. It is about a quarter of the default deadline."""
HEARTBEAT_S: Final = 1.0
HEARTBEATS_MISSED_MAX: Final = 4
"""The number of missed heartbeats after which another node takes an upload over. At worst, parts are sent twice."""
FAILURES_MAX: Final = 5
"""The number of failed shipments after which an upload is given up.

Some stores answer 500 for an upload that they no longer have, or always report a conflict.
"""
IDLE_MS_MAX: Final = 7 * 24 * 3600 * 1000
"""The time without a change to its record after which an upload is aborted."""

SendPart = Callable[[int, range], Coroutine[None, None, UploadedPart]]
"""A function that uploads one part, given its number and its range of bytes in the body."""


class Stager:
    """The component that sends large bodies to origins as multipart uploads, which any node can continue."""

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        records: StagingRecords,
        reader: Reader,
        uploads: Uploads,
        fetcher: Fetcher,
    ) -> None:
        self._context = context
        self._node_id = context.topology.node_id
        self._site = context.site_name
        self._resolver = resolver
        self.records = records
        self._reader = reader
        self._uploads = uploads
        self._fetcher = fetcher
        self._memory = Budget(MEMORY_BYTES, "bytes for parts on their way to origins")

    async def find(self, tier: OriginTier, path: str, head: Head) -> StagedUpload | None:
        """Return the multipart upload that has been begun for a head, or None if there is no usable one.

        An upload of the same write is aborted if it does not match the head, or has failed too often. A record that
        cannot be read counts as missing.
        """
        try:
            upload = await self.records.find(path, write_of(head.recent[-1]))
        except AmberioError:
            return None
        if upload is None:
            return None
        if upload.is_of(head) and upload.failures < FAILURES_MAX:
            return upload
        await self.abort(upload)
        return None

    async def stage(self, tier: OriginTier, path: str, head: Head, begun: StagedUpload | None) -> StagedUpload | None:
        """Upload all parts of a head's body, and return the upload without completing it (Stage in Tiering.tla).

        `begun` is the upload to continue, from `find`, or None to begin one. Returns None if the upload has ended
        meanwhile, or if another node has just begun one. Raises OriginError, and the errors of `read`.
        """
        if begun is not None:
            upload = await self._after_other_sender(begun)
            if upload is None or upload.is_whole:
                return upload
            return await self._fill(tier, upload, head)
        plan = StagedUpload(
            path=path,
            origin=tier.id,
            generation=head.generation,
            write=write_of(head.recent[-1]),
            etag=head.etag,
            body_key=tier.body_key(path, head) if is_version(path) else "",
            sender=self._node_id,
            parts=_parts_of(tier, head),
        )
        upload = await self._begin(tier, plan, head)
        return upload and await self._fill(tier, upload, head)

    async def _begin(self, tier: OriginTier, plan: StagedUpload, head: Head) -> StagedUpload | None:
        """Create and record an upload. Returns None if its write has one already."""
        sha256 = None if is_version(plan.path) else await self._sha256(plan, head)  # a version's record has its digests
        event = self._context.tracer.emit(events.Stage(path=plan.path, generation=plan.generation))
        self._context.tracer.flush()
        label = await self._label(tier, plan.path, head, event)
        created = await tier.origin_bucket.create_upload(_key_of(tier, plan), label, sha256)
        upload = replace(plan, id=created, event=event)
        with suppress(AmberioError):  # shipping must go on without records: it is what frees a full disk
            if not await self.records.create(upload):
                await self.abort(upload)
                return None
        return upload

    async def _sha256(self, plan: StagedUpload, head: Head) -> str:
        """Return the digest of the whole object. That takes a separate pass, as S3 wants metadata before any part."""
        digest = hashlib.sha256()
        for _, span in plan.missing():
            await asyncio.to_thread(digest.update, await self.read(plan.path, head, span))
        return digest.hexdigest()

    async def complete(self, tier: OriginTier, upload: StagedUpload, condition: OriginCondition) -> str:
        """Complete an upload whose parts are all sent, and return the ETag of the new object at the origin.

        Raises UploadLost if the origin no longer has the upload, and otherwise the errors of `OriginBucket.put`.
        """
        parts = [part.sent for part in upload.parts if part.sent]
        assert len(parts) == len(upload.parts), "only a whole body is shipped"
        try:
            return await tier.origin_bucket.complete_upload(_key_of(tier, upload), upload.id, parts, condition)
        except (OriginUnavailable, OriginChanged):
            failed = replace(upload, failures=upload.failures + 1)
            await (self._try_to_save(failed) if failed.failures < FAILURES_MAX else self.abort(failed))
            raise
        except (NotAtOrigin, OriginRefused) as error:
            if _ends_upload(error):
                await self.abort(upload)
            if isinstance(error, OriginRefused):
                raise
            raise UploadLost(f"the upload of {upload.path!r} cannot be completed: {error}") from error

    async def forget(self, upload: StagedUpload) -> None:
        """Delete the record of an upload that has ended. Errors are ignored, as `abort_abandoned` cleans up later."""
        with suppress(AmberioError):
            await self.records.delete(upload)

    async def abort(self, upload: StagedUpload) -> None:
        """Abort an upload at its origin, and delete its record. After an error, leave that to `abort_abandoned`."""
        with suppress(AmberioError):
            tiers = (*(await self._resolver.route(upload.path)).tiers, self._resolver.default)
            if tier := next((each for each in tiers if each and each.id == upload.origin), None):
                with suppress(OriginRefused):  # aborting needs a permission of its own
                    await tier.origin_bucket.abort_upload(_key_of(tier, upload), upload.id)
            await self.records.delete(upload)

    async def abort_abandoned(self) -> None:
        """Abort the outdated and the long idle uploads of the paths whose first live replica is this node.

        Raises NoQuorum if the records of uploads cannot be listed.
        """
        context = self._context
        if not self._resolver.tiers():
            return
        async for upload in self.records.all():
            is_ours = context.liveness.first_live(context.topology.locate(upload.path)[1].nodes) == self._node_id
            idle_ms = context.clock.now_ms() - upload.saved_at_ms
            if not is_ours or idle_ms < 1000 * context.settings.shipping.request_lifetime_s:
                continue
            with suppress(AmberioError):  # a failure of one path must not block the others
                head = await self._reader.head(upload.path)
                if idle_ms > IDLE_MS_MAX or await self._is_outdated(upload, head and due(head)):
                    await self.abort(upload)

    async def _is_outdated(self, upload: StagedUpload, head: Head | None) -> bool:
        if head is None or head.is_imported or not upload.is_of(head) or upload.write != write_of(head.recent[-1]):
            return True
        return (await self._context.store.registers.read_or_bypass(upload.path)).archived >= head.generation

    async def _after_other_sender(self, upload: StagedUpload) -> StagedUpload | None:
        """Wait until no other node is sending an upload's parts. Return its latest record, or None if it has ended."""
        missed = 0
        while upload.sender not in ("", self._node_id) and missed < HEARTBEATS_MISSED_MAX:
            await self._context.clock.sleep(HEARTBEAT_S)
            now = await self.records.find(upload.path, upload.write)
            if now is None or (now.id, now.etag) != (upload.id, upload.etag):
                return None
            upload, missed = now, missed + 1 if now == upload else 0
        return upload

    async def _fill(self, tier: OriginTier, upload: StagedUpload, head: Head) -> StagedUpload | None:
        """Send the missing parts and record the progress. Return the upload, or None if the origin has lost it."""
        window, send = PartWindow(tier.monitor.link.uploads), partial(self._send_part, tier, upload, head)
        sending = asyncio.get_running_loop().create_task(self._send_missing(upload, send, window))
        is_over = is_saved = False
        try:
            while not is_over:
                await asyncio.wait([sending], timeout=HEARTBEAT_S)
                is_over = sending.done()
                sender = "" if is_over and window.failure else self._node_id
                failures = 0 if window.sent else upload.failures + isinstance(window.failure, OriginUnavailable)
                progress = replace(upload.with_sent(window.sent), sender=sender, failures=failures)
                is_saved = await self._try_to_save(progress)
        finally:
            sending.cancel()
            window.cancel()
        if window.failure is None:
            return progress
        if not is_saved or _ends_upload(window.failure):
            await self.abort(upload)
        if isinstance(window.failure, NotAtOrigin):
            return None
        raise window.failure

    async def _send_missing(self, upload: StagedUpload, send: SendPart, window: PartWindow) -> None:
        loan = self._memory.loan(lambda: False)
        for number, span in upload.missing():
            await window.reserve(loan, len(span))
            if window.failure is not None:
                loan.give_back()
                break
            window.start(send(number, span), loan)
        await window.drain()

    async def _try_to_save(self, upload: StagedUpload) -> bool:
        try:
            return await self.records.save(upload)
        except AmberioError:
            return False

    async def _send_part(
        self, tier: OriginTier, upload: StagedUpload, head: Head, number: int, span: range
    ) -> UploadedPart:
        with WithoutTracebacks():
            body = await self.read(upload.path, head, span)
            async with tier.sending(len(body)):
                return await tier.origin_bucket.upload_part(_key_of(tier, upload), upload.id, number, body)

    async def read(self, path: str, head: Head, span: range) -> bytes:
        """Return a range of the bytes that are shipped for a head: its stored body, followed by any envelope.

        Raises ReplacedMeanwhile if a version's register no longer has the body, and the errors of `Uploads.read`.
        """
        trailer = labels.trailer(head)
        if head.is_indexed:
            register = await self._reader.head(path := version_path(path, head.version))
            if register is None or position_in(register) != position_of(head, head.version):
                raise ReplacedMeanwhile(f"{object_of(path)!r} was replaced while it was shipped; try again")
            head = register
        if head.body is not None:
            return (head.body + trailer)[span.start : span.stop]
        start, stop = min(span.start, head.stored_bytes), min(span.stop, head.stored_bytes)
        async with aclosing(await self._pieces(path, head, start, stop)) as body:
            pieces = [piece async for piece in body]
        return b"".join((*pieces, trailer[span.start - start : span.stop - stop]))

    async def _pieces(self, path: str, head: Head, start: int, stop: int) -> AsyncGenerator[bytes | memoryview, None]:
        if head.is_imported and start < stop:
            return self._fetcher.fetch_range(body_of(await self._resolver.holding(path, head), path, head), start, stop)
        source = self._fetcher.source(path, head)  # an amended head is shipped again, and its parts may be evicted
        return self._uploads.read(*self._context.topology.locate(path), head, start, stop, source)

    async def _label(self, tier: OriginTier, path: str, head: Head, event: str) -> ObjectLabel:
        if is_version(path):
            return labels.body_label(head)
        key, signature = tier.key_of(path), await self._resolver.site.sign(path, head)
        return labels.label(head, self._site, event, with_checksum=bool(tier.bucket), key=key, signature=signature)


class UploadLost(OriginChanged):
    """The origin will not complete an upload. The shipment must probe again, and stage another."""


def needs_staging(tier: OriginTier, head: Head) -> bool:
    """Return whether a head's body is too large for a single PUT, and so is shipped as a multipart upload.

    A PUT has a deadline, and the parts of an upload have none. So the result also depends on the link's speed.
    """
    size_bytes = labels.object_bytes(head)
    is_too_slow = COMPLETE in own_operations(head) and tier.monitor.link.uploads.expected_s(size_bytes) > PUT_S_MAX
    return is_too_slow or size_bytes > tier.origin_bucket.part_bytes(0)


def _ends_upload(error: BaseException) -> bool:
    """Return whether an error means that the upload must be aborted. An expired or rejected access key does not."""
    return isinstance(error, OriginRefused | NotAtOrigin) and not isinstance(error, OriginUnusable)


def _key_of(tier: OriginTier, upload: StagedUpload) -> str:
    return upload.body_key or tier.key_of(upload.path)


def _part_bytes_max(tier: OriginTier, head: Head) -> int:
    """Return the largest part size that an upload may use. A larger part might never get through a slow link."""
    return 2 * tier.origin_bucket.part_bytes(labels.object_bytes(head))


def _parts_of(tier: OriginTier, head: Head) -> tuple[Part, ...]:
    """Plan the parts of a head's upload. The client's part sizes are kept if they suit, which preserves the ETag."""
    size_bytes, sizes = labels.object_bytes(head), part_sizes(head.attributes)
    is_regular = len(set(sizes[:-1])) <= 1 and sum(sizes) == size_bytes and 0 < sizes[-1] <= sizes[0]
    suits = is_regular and PART_BYTES_MIN <= sizes[0] <= _part_bytes_max(tier, head)
    return equal_parts(size_bytes, sizes[0] if suits else tier.origin_bucket.part_bytes(size_bytes))
