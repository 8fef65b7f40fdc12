"""How the archive affects client requests: which writes wait for it, and which bodies may come from it.

A node without an archive has none of this.
"""

import asyncio
from collections.abc import AsyncIterator, Coroutine, Iterator
from typing import Final

import structlog
from prometheus_client import Metric

from impl import metrics
from impl.archive import labels
from impl.background import BackgroundTask, Job, every
from impl.config.tiers import no_key
from impl.errors import (
    AmberioError,
    ArchiveChanged,
    ArchiveCorrupted,
    ArchiveRefused,
    ChecksumMismatch,
    InvalidArgument,
    KeyTooLong,
    NotArchived,
    NotInArchive,
    OutcomeUnknown,
    RangeNotSatisfiable,
    ReplacedMeanwhile,
)
from impl.model import ENVELOPE, SYSTEM_START, Head, attribute, present
from impl.node.cache.evictor import Evictor
from impl.node.cache.fetcher import Fetcher
from impl.node.cache.importer import Importer
from impl.node.cache.refusals import ArchiveQuarantine
from impl.node.cache.shipper import Shipper
from impl.node.cache.tier import PROBE_EVERY_S, ArchiveMonitor
from impl.node.cache.write_back import WriteBackScheduler
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Chosen
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.reader import ChosenHead
from impl.node.interface import ArchiveRecord, Lag
from impl.node.parts.uploads import Source
from impl.node.replica.records import ArchiveRecords
from impl.protocol.change import Change

THROUGH_S: Final = 30.0
"""How long a client waits for the archive."""


CLOSE_S: Final = 5.0
"""How long a closing node waits for the archive."""

log = structlog.get_logger(__name__)


class Tiering(Job):
    """The archive's part in the requests of one node."""

    def __init__(
        self,
        context: NodeContext,
        reach: ArchiveMonitor,
        fetcher: Fetcher,
        shipper: Shipper,
        importer: Importer,
        lister: Lister,
    ) -> None:
        tier, settings, clock = reach.tier, reach.tier.settings, context.clock
        self._settings = settings
        self._archive = tier.archive
        self._shipper = shipper
        self._reach = reach
        self._fetcher = fetcher
        self.importer = importer
        self.refusals = refusals = ArchiveQuarantine(context, tier, shipper)
        self._write_back = write_back = WriteBackScheduler(
            context, settings, shipper, refusals, ArchiveRecords(context), reach=reach
        )
        self._evictor = Evictor(context, lister, above_bytes=settings.evict_above_bytes, is_held=shipper.is_held)
        self._queries = context.store.queries
        self._parts = context.parts
        self._locate = context.topology.locate
        self._waiting: set[asyncio.Task[object]] = set()
        self.tasks = (
            BackgroundTask("shipping", write_back.ship_due, write_back.until_more, waits_first=False),
            BackgroundTask("reaching the archive", reach.run_pass, every(clock, PROBE_EVERY_S), waits_first=False),
            BackgroundTask("refused", refusals.retry_due, every(clock, settings.quarantine_retry_s), waits_first=True),
            BackgroundTask(
                "finalizing", write_back.finalize_due, every(clock, write_back.finalize_every_s), waits_first=True
            ),
            *(self._evictor.tasks if self.evicts else ()),
        )

    def ships(self) -> int:
        """Shipments in progress."""
        return self._write_back.ships

    async def close(self) -> None:
        """Stop the background tasks, and close the archive."""
        await self.importer.close()
        await super().close()
        await self._write_back.close()
        for waiting in self._waiting:
            waiting.cancel()
        await asyncio.gather(*self._waiting, return_exceptions=True)
        await self._fetcher.close()
        try:
            async with asyncio.timeout(CLOSE_S):
                await self._archive.close()
        except TimeoutError:
            log.warning("the archive does not respond; abandoning requests in progress", waited_s=CLOSE_S)

    def check_free_space(self, path: str) -> None:
        """Raises KeyTooLong if the path can never be archived, Overloaded while the backlog is too large."""
        mode = self._settings.mode_of(path)
        if mode != "none" and self._settings.excess_bytes(path) > 0:
            raise KeyTooLong(f"{no_key(self._settings, path)}; nothing was written")
        if mode != "none" and self._settings.escapes(path):
            raise InvalidArgument(f"{no_key(self._settings, path)}; nothing was written")
        self.check_backlog(path)

    def check_backlog(self, path: str) -> None:
        """Raises Overloaded if the path is written back, and the backlog is too large."""
        if self._settings.mode_of(path) == "write_back":
            self._write_back.check_free_space()

    def may_be_elsewhere(self, path: str) -> bool:
        """May a body be in the archive and on no disk?"""
        return self._settings.kind != "none" and not path.startswith(SYSTEM_START)

    def source(self, path: str, head: Head) -> Source | None:
        """A source for those parts of a path's current version that no replica has."""
        return self._fetcher.source(path, head)

    async def imported(self, path: str, slot: int, head: Head, start: int, end: int) -> AsyncIterator[memoryview]:
        """The bytes [start, end) of an imported body.

        Raises ReplacedMeanwhile if the archive no longer has it because of a newer write of this cluster, and
        ChecksumMismatch if for any other reason.
        """
        try:
            async for piece in self._fetcher.imported(path, slot, head, start, end):
                yield piece
        except (ArchiveChanged, NotInArchive, RangeNotSatisfiable) as error:
            now = await self.head_or_import(path)
            if now is not None and now.is_imported:
                # a client would take the archive's 404 or 412 for the response to its own request
                raise ChecksumMismatch(
                    f"{path!r} was replaced or deleted in the archive after its import ({error}); write it again"
                ) from error
            raise ReplacedMeanwhile(f"{path!r} was replaced while its body was read; try again") from None

    async def head_or_import(self, path: str) -> Head | None:
        """The head of a path, imported now if the import has not reached it yet."""
        return await self.importer.head_or_import(path)

    async def before_change(self, path: str, change: Change) -> None:
        """Import the path's object first, if it has one: a precondition or a delete may depend on it."""
        if not self.importer.progress.is_done and not path.startswith(SYSTEM_START):
            await self.importer.head_or_import(path)

    async def through(self, path: str, change: Change, chosen: Chosen, began_s: float) -> None:
        """If the path's mode is write-through, return once the archive has what was written, or something newer.

        `began_s` is when the write began. Raises OutcomeUnknown if the archive takes too long or fails: then the write
        is chosen, and shipped later. Raises NotArchived if it refuses this object; the write is chosen, and
        quarantined.
        """
        head = present(chosen.result.head)  # a deletion is forgotten only once it is finalized in the archive
        # a change of an imported object's tags stays here, as its body is only in the archive
        if self._settings.mode_of(path) != "write_through" or head is None or head.is_imported:
            return
        # a retried delete may find that the first attempt, whose outcome was unknown, did delete
        is_again = chosen.outcome == "unchanged" and change.operation in ("delete", "mark")
        if chosen.outcome not in ("applied", "replayed") and not is_again:
            return
        known = ChosenHead(head, chosen.ballot, chosen.event, began_s)
        await self._await_shipment(path, head, self._shipper.through(path, known))

    async def through_again(self, path: str, head: Head) -> None:
        """Like `through`, for a retry that is answered from a head that was read."""
        if self._settings.mode_of(path) == "write_through":
            await self._await_shipment(path, head, self._shipper.ship(path))

    async def _await_shipment(self, path: str, head: Head, shipment: Coroutine[None, None, object]) -> None:
        shipping = asyncio.get_running_loop().create_task(shipment)
        self._waiting.add(shipping)
        shipping.add_done_callback(self._ended)
        try:
            # a client that disconnects or times out must not cancel the shipment
            async with asyncio.timeout(THROUGH_S):
                await asyncio.shield(shipping)
        except (AmberioError, TimeoutError) as error:  # of any kind: the write is chosen
            if isinstance(error, ArchiveRefused) and await self._is_refused(path, head.generation, error):
                raise NotArchived(
                    f"{path!r} is written, but the archive refuses this particular object: {error}"
                ) from error
            reason = str(error) or f"it did not answer within {THROUGH_S:g} s"
            raise OutcomeUnknown(
                f"{path!r} is written, but not yet in the archive: {reason}; it is shipped as soon as possible: "
                "retry with the same x-amberio-write-id to find out"
            ) from error

    async def _is_refused(self, path: str, generation: int, error: ArchiveRefused) -> bool:
        """Does the archive refuse this object, and take others? Then it is quarantined, now or in a later pass."""
        try:
            return await self.refusals.refused(path, generation, error)
        except AmberioError:
            return False

    def _ended(self, task: asyncio.Task[object]) -> None:
        self._waiting.discard(task)
        if not task.cancelled():
            task.exception()  # mark it as retrieved: the caller got it, and the write-back scheduler retries

    async def archive(self, path: str) -> tuple[int, str]:
        """Ship a path's head now; returns its generation and key. Raises NeverWritten, and what Shipper does."""
        shipped = await self.refusals.retry(path)
        return shipped.generation, self._settings.key_of(path)

    async def is_held(self, path: str, head: Head) -> bool:
        """Whether the archive's copy of a path is labelled as this head's. Raises ArchiveError."""
        return await self._shipper.is_held(path, head)

    async def verify(self, path: str, generation: int) -> bool:
        """Read the archive's copy of this generation of a path. False if the path has been changed or deleted since.

        Raises ChecksumMismatch if the copy is missing or damaged, and ArchiveError or NoQuorum if that is unknown.
        """
        head = await self.head_or_import(path)
        if head is None or head.deleted or head.generation != generation:
            return False
        try:
            await self._fetcher.verify(path, head)
        except (NotInArchive, ArchiveChanged, ArchiveCorrupted) as error:
            if await self.head_or_import(path) != head:
                return False
            raise ChecksumMismatch(f"the archive has no intact copy: {error}") from error
        return True

    async def envelope(self, path: str) -> str:
        """The envelope of the archive's copy of a path; "" unless there is an encrypted one. Raises ArchiveError."""
        if not self.may_be_elsewhere(path) or not self._settings.can_hold(path):
            return ""
        key = self._settings.key_of(path)
        try:
            found = await labels.imported(self._archive, key, await self._archive.head(key))
        except NotInArchive:
            return ""
        return attribute(found.attributes, ENVELOPE)

    @property
    def evicts(self) -> bool:
        """Has the operator allowed bodies to be in the archive alone?"""
        return self._settings.evict_above_bytes > 0

    def evict_transitioned(self) -> None:
        """Soon evict this node's parts of what lifecycle rules have transitioned, as far as that is finalized."""
        self._evictor.evicts_transitioned = True

    async def index(self, prefix: str, after: str | None, limit: int) -> tuple[list[ArchiveRecord], str | None]:
        """What this node has recorded for the next paths, and the last path scanned if there are more."""
        rows = await self._queries.scan(prefix, after, limit)
        found = []
        for path, register in rows.registers:
            head = register.head
            if head is None or path.startswith(SYSTEM_START):
                continue
            digests = [ref.digest for ref in head.parts]
            missing = await self._parts.missing(self._locate(path)[0], digests) if digests else ()
            here = frozenset(digests) - frozenset(missing)
            target = self._settings.key_of(path)
            found.append(ArchiveRecord(path, head, register.archived, register.is_finalized, target, here))
        return found, _cursor_after(rows.registers[-1][0]) if rows.has_more and rows.registers else None

    def lag(self) -> Lag:
        """The backlog and the import's progress on this node."""
        registers, size_bytes = self._write_back.pending
        progress = self.importer.progress
        return Lag(
            pending=registers,
            pending_bytes=size_bytes,
            oldest_s=self._write_back.oldest_s,
            quarantined=self._write_back.quarantined,
            shipping_failures=self._write_back.failures,
            circuit=self._circuit(),
            trouble=self._reach.trouble,
            mode=self._settings.mode,
            is_import_done=progress.is_done,
            imported=progress.imported,
            left_out=progress.left_out,
            not_imported=progress.named,
            import_trouble=None if progress.is_done else self.importer.trouble,
        )

    def _circuit(self) -> str:
        metrics = getattr(self._archive, "metrics", None)
        return "closed" if metrics is None else str(metrics.source.circuit)

    def collect(self) -> Iterator[Metric]:
        """The metrics of tiering, for Prometheus."""
        lag = self.lag()
        yield metrics.ARCHIVE_UP.of(float(lag.trouble is None))
        yield metrics.UNSHIPPED.of(lag.pending)
        yield metrics.UNSHIPPED_BYTES.of(lag.pending_bytes)
        yield metrics.UNSHIPPED_OLDEST_SECONDS.of(lag.oldest_s)
        yield metrics.QUARANTINED.of(lag.quarantined)
        yield metrics.SHIPPED.of(self._shipper.objects)
        yield metrics.SHIPPED_BYTES.of(self._shipper.size_bytes)
        yield metrics.SHIPPING_FAILURES.of(lag.shipping_failures)
        yield metrics.FINALIZED.of(self._write_back.finalized)
        yield metrics.INVALIDATED.of(self._write_back.invalidated)
        for each in filter(None, (self._fetcher, self._evictor, getattr(self._archive, "metrics", None))):
            yield from each.collect()


def _cursor_after(path: str) -> str:
    """A system path may be too long for a client's cursor. The index shows none, so it continues after all of them."""
    return SYSTEM_START + "\U0010ffff" if path.startswith(SYSTEM_START) else path
