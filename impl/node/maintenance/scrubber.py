"""Scrubbing: reads everything on this node's disk at a bounded rate, and repairs what is corrupt.

Parts are checked against their digests. A corrupt part is quarantined (parts.py) and fetched from another replica. Rows
are checked against their checksums, from the first path to the last. A register whose row is corrupt is rewritten from
memory, or is lost and recovered from others (recoverer.py). Then all pages of the databases are checked: indexes, small
tables, free pages. Parts and rows are scrubbed concurrently, each at its own rate: after each read, the scrubber
sleeps for as long as that many bytes may take, and it pauses after each pass.

The position in the parts is stored with the registers, slot by slot, so that a pass continues after a restart, at the
beginning of a slot.
"""

from collections.abc import Iterator
from typing import Final

import msgspec
import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError, ChecksumMismatch, InternalError
from impl.base.model import PartRef
from impl.node.context import NodeContext
from impl.node.parts.uploads import Uploads
from impl.storage.sqlite.pages import PAGE_BYTES

ROW_BYTES_MIN: Final = 1024
"""The minimum size that a row counts for in the rate limit, because even a small row must be decoded."""
PAGE_CONCURRENCY: Final = 256

log = structlog.get_logger(__name__)


class Scrubbed(msgspec.Struct):
    """The counts of a part scrubber since the process started. `parts` and `size_bytes` count intact parts."""

    passes: int = 0
    parts: int = 0
    size_bytes: int = 0
    corrupt: int = 0
    repaired: int = 0


class Scrubber(Job):
    """The background job that verifies this node's parts, and replaces corrupt ones from other replicas.

    The job makes endless passes, and reads at most `bytes_per_s`.
    """

    position_key = "scrubbed_slots"
    """The name of the durable counter of the slots that the current pass has finished."""

    def __init__(self, context: NodeContext, uploads: Uploads, *, bytes_per_s: int) -> None:
        self._advanced = context.settings.advanced
        self._groups = context.topology.groups
        self._slots = context.topology.slots
        self._store = context.store
        self._parts = context.parts
        self._uploads = uploads
        self._clock = context.clock
        self._bytes_per_s = bytes_per_s
        self._position = 0
        self.total = Scrubbed()
        self.tasks = (
            BackgroundTask(
                "scrubbing", self.scrub, every(context.clock, context.settings.healing.parts_every_s), waits_first=False
            ),
        )

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of scrubbing parts."""
        total = self.total
        yield metrics.SCRUB_PASSES.of(total.passes)
        yield metrics.SCRUB_PARTS.of(total.parts)
        yield metrics.SCRUB_BYTES.of(total.size_bytes)
        yield metrics.SCRUB_CORRUPT.of(total.corrupt)
        yield metrics.SCRUB_REPAIRED.of(total.repaired)
        yield metrics.SCRUB_POSITION.of(self._position)

    async def scrub(self) -> None:
        """Verify and repair parts from the stored position to the end of the current pass.

        Raises InternalError if the disk fails.
        """
        self._position = await self._store.records.counter(self.position_key)
        remembered_s = self._clock.monotonic_s()
        for first in range(self._position, len(self._slots), self._advanced.local_slots_batch):
            names = await self._parts.names(self._slots[first : first + self._advanced.local_slots_batch])
            for position, slot in enumerate(self._slots[first : first + self._advanced.local_slots_batch], start=first):
                for _, digest in (each for each in names if each[0] == slot and self._parts.is_name(each[1])):
                    await self._check_part(slot, digest)
                self._position = position + 1
                if self._clock.monotonic_s() - remembered_s >= self._advanced.scrub_checkpoint_s:
                    await self._store.records.set_counter(self.position_key, self._position)
                    remembered_s = self._clock.monotonic_s()
        await self._store.records.set_counter(self.position_key, 0)
        self._position = 0
        self.total.passes += 1

    async def _check_part(self, slot: int, digest: str) -> None:
        try:
            size_bytes = await self._parts.check(slot, digest)
        except (ChecksumMismatch, InternalError):  # corrupt, or on a sector that cannot be read
            self.total.corrupt += 1
            await self._repair_part(slot, digest)
            # a disk that fails must not flood other nodes
            await self._clock.sleep(self._advanced.part_bytes / self._bytes_per_s)
            return
        if size_bytes is not None:
            self.total.parts += 1
            await self._pay(size_bytes)

    async def _repair_part(self, slot: int, digest: str) -> None:
        try:
            await self._uploads.have(slot, self._groups[slot], [PartRef(digest, 0)])
        except AmberioError as error:
            # if a head refers to it, the garbage collector tries again; otherwise nothing is lost
            log.error("corrupt part has no other replica", slot=slot, digest=digest, reason=str(error))
        else:
            self.total.repaired += 1

    async def _pay(self, size_bytes: int) -> None:
        self.total.size_bytes += size_bytes
        await self._clock.sleep(size_bytes / self._bytes_per_s)


class RowScrubber(Job):
    """The background job that checks this node's databases for corruption, reading at most `bytes_per_s`."""

    def __init__(self, context: NodeContext, bytes_per_s: int) -> None:
        self._advanced = context.settings.advanced
        self._store = context.store
        self._clock = context.clock
        self._bytes_per_s = bytes_per_s
        self._passes = 0
        self._rows = 0
        self._corrupt = 0
        self.tasks = (
            BackgroundTask(
                "scrubbing rows",
                self.scrub,
                every(context.clock, context.settings.healing.parts_every_s),
                waits_first=False,
            ),
        )

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of scrubbing rows."""
        yield metrics.SCRUB_ROW_PASSES.of(self._passes)
        yield metrics.SCRUB_ROWS.of(self._rows)
        yield metrics.SCRUB_CORRUPT_ROWS.of(self._corrupt)

    async def scrub(self) -> None:
        """Verify the checksums of all register rows once, and then all pages of the database files.

        Corrupt rows are counted, and the store has them recovered. Raises InternalError if the disk fails.
        """
        after: str | None = ""
        while after is not None:
            checked = await self._store.queries.check_page(after, self._advanced.verify_page_rows)
            self._rows += checked.rows
            self._corrupt += len(checked.corrupt)
            after = checked.next_after
            await self._clock.sleep(max(checked.size_bytes, checked.rows * ROW_BYTES_MIN) / self._bytes_per_s)
        first = 0
        while read := await self._store.queries.check_file(first, PAGE_CONCURRENCY):
            first += read
            await self._clock.sleep(read * PAGE_BYTES / self._bytes_per_s)
        self._passes += 1
