"""Imports the objects that were in the archive's bucket before this cluster: page by page, bodies only when read.

Each object becomes a head that refers to its body in the archive. It is written only if its path was never written, so
it does no harm if two nodes import, or one imports twice. Progress is kept in a register of the cluster, so any node
can continue. Until the import is done, a path that is not found is looked up in the archive.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec
import structlog

from impl.archive import labels
from impl.archive.interface import ArchivedObject, ArchiveEntry
from impl.background import BackgroundTask, Job
from impl.config.tiers import ScanSettings
from impl.errors import AmberioError, NotInArchive
from impl.model import LOGS_START, SYSTEM_START, Head, PathError, normalise_path
from impl.node.cache.tier import ArchiveTier
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.node.interface import SkippedKey
from impl.protocol.change import Change, Condition

PROGRESS_PATH: Final = SYSTEM_START + "import"
AGAIN_S: Final = 2.0
NAMED_MAX: Final = 20
"""Skipped keys that are listed for operators; their list must fit into a register."""
NEVER_WRITTEN: Final = Condition("generation_is", generation=0)

log = structlog.get_logger(__name__)


class ImportProgress(msgspec.Struct, frozen=True):
    """Progress of the import: the archive's token for the next page, and the objects imported and skipped so far.

    `named` lists the first skipped keys, with reasons; the log has them all.
    """

    token: str | None = None
    imported: int = 0
    left_out: int = 0
    is_done: bool = False
    named: tuple[SkippedKey, ...] = ()


OnBucket = Callable[[str], Awaitable[bool]]
"""Called with the first segment of a path before anything below it is imported. Returns whether that names a bucket,
which exists from then on; if so, the rest may be any key that S3 allows."""


async def no_bucket(name: str) -> bool:
    """Without S3: no buckets are created yet, but they may be later, so their objects are imported."""
    return True


class Importer(Job):
    """The import, as one node runs it or waits for it."""

    def __init__(
        self,
        context: NodeContext,
        tier: ArchiveTier,
        reader: Reader,
        coordinator: Coordinator,
        *,
        scan: ScanSettings,
        on_bucket: OnBucket,
    ) -> None:
        self._advanced = context.settings.advanced
        log_tier = context.settings.log
        self._reserved = () if log_tier.backend == "none" else (log_tier.prefix,)  # its files are not objects
        self._log_record = LOGS_START + log_tier.name
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._settings = tier.settings
        self._scan = scan
        self._tier = tier
        self._archive = tier.archive
        self._reader = reader
        self._coordinator = coordinator
        self._liveness = context.liveness
        self._clock = context.clock
        self._limit = asyncio.Semaphore(self._advanced.job_concurrency)
        self._buckets: dict[str, bool] = {}
        self.progress = ImportProgress(is_done=not scan.enabled)
        self.trouble: str | None = None
        """Why the last attempt of this node to import a page failed."""
        self._on_bucket = on_bucket
        self.tasks = (BackgroundTask("import", self._run_pass, self._wait, waits_first=False),)

    def start(self) -> None:
        """Start importing, or waiting until another node has done it. The import resumes from the last page."""
        if not self.progress.is_done:
            super().start()

    async def head_or_import(self, path: str) -> Head | None:
        """The head of a path, imported now if the import has not reached it yet. Raises what Archive does."""
        was_done = self.progress.is_done  # before the read, which may miss what the last page imports
        head = await self._reader.head(path)
        if head is not None or was_done or path.startswith(SYSTEM_START):
            return head
        if not self._tier.can_hold(path):
            return None
        try:
            about = await self._archive.head(self._tier.key_of(path))
        except NotInArchive:
            pass  # it may have been imported and deleted since the read
        else:
            await self._import(path, about)
        return await self._reader.head(path)

    async def may_import(self, prefix: str) -> bool:
        """Whether the import is unfinished, and the archive has an object with this prefix. Raises ArchiveError."""
        if self.progress.is_done:
            return False
        return bool((await self._archive.list(self._tier.key_of(prefix), None, 1)).objects)

    async def _run_pass(self) -> None:
        """Import page after page while this node is responsible, from the recorded progress. Raises AmberioError."""
        while not self.progress.is_done:
            head = await self._reader.head(PROGRESS_PATH)
            if head is not None and head.body is not None:
                self.progress = msgspec.json.decode(head.body, type=ImportProgress)
            group = self._locate(PROGRESS_PATH)[1]
            if self.progress.is_done:
                break
            if self._liveness.first_live(group.nodes) != self._node_id:
                self.trouble = None
                return
            try:
                await self._import_page(0 if head is None else head.generation)
            except AmberioError as error:
                self.trouble = str(error)
                raise
            self.trouble = None
        log.info("imported", objects=self.progress.imported, left_out=self.progress.left_out)

    async def _wait(self) -> None:
        if self.progress.is_done:
            await asyncio.get_running_loop().create_future()  # forever: there is nothing left to import
        await self._clock.sleep(AGAIN_S)

    async def _import_page(self, generation: int) -> None:
        """Import the next page, then record the progress. If two nodes do so concurrently, its objects count once."""
        page = await self._archive.list(self._settings.key_prefix, self.progress.token, self._scan.page_size)
        if any(each.key.removeprefix(self._settings.key_prefix).startswith(self._reserved) for each in page.objects):
            await self._record_log()
        imported, left_out = 0, list[SkippedKey]()
        for done in await asyncio.gather(*map(self._import_listed, page.objects), return_exceptions=True):
            if isinstance(done, BaseException):
                raise done
            if isinstance(done, SkippedKey):
                left_out.append(done)
            imported += done is True
        progress = ImportProgress(
            page.next_token,
            self.progress.imported + imported,
            self.progress.left_out + len(left_out),
            page.next_token is None,
            (*self.progress.named, *left_out)[:NAMED_MAX],
        )
        body = msgspec.json.encode(progress)
        change = Change(
            operation="put",
            write_id=f"import-{self._node_id}-{generation}",
            condition=Condition("generation_is", generation=generation),
            etag=f"{progress.imported}",
            size_bytes=len(body),
            content_type="application/json",
            updated_at_ms=self._clock.now_ms(),
            body=body,
        )
        chosen = await self._coordinator.run(PROGRESS_PATH, change)
        if chosen.outcome == "applied":
            self.progress = progress
            log.info("imported a page", objects=progress.imported, left_out=progress.left_out)

    async def _record_log(self) -> None:
        """The log is older than this cluster, which must miss it if it is ever taken out (impl/services/stores.py)."""
        change = Change(
            operation="put",
            write_id=f"import-{self._node_id}",
            condition=Condition("absent"),
            etag="imported",
            updated_at_ms=self._clock.now_ms(),
            body=b"",
        )
        await self._coordinator.run(self._log_record, change)

    async def _import_listed(self, listed: ArchiveEntry) -> bool | SkippedKey:
        """Import one listed object; False if it no longer exists, or is reserved."""
        path = listed.key.removeprefix(self._settings.key_prefix)
        if path.startswith(self._reserved):
            return False
        reason = await self._why_not(path)
        if reason is not None:
            log.warning("not imported", key=listed.key, reason=reason)
            return SkippedKey(listed.key, reason)
        async with self._limit:
            try:
                about = await self._archive.head(listed.key)
            except NotInArchive:
                return False
            await self._import(path, about)
        return True

    async def _why_not(self, path: str) -> str | None:
        """Why no client could address an object at this path; None if S3 or the native API can."""
        bucket, _, key = path.partition("/")
        if bucket and key and await self._is_bucket(bucket):
            return None
        try:
            usual = normalise_path(path)
        except PathError as error:
            return f"{bucket!r} is not a bucket name, and {error}"
        return None if usual == path else f"{bucket!r} is not a bucket name, and the native API spells it {usual!r}"

    async def _is_bucket(self, name: str) -> bool:
        if name not in self._buckets:
            self._buckets[name] = await self._on_bucket(name)
        return self._buckets[name]

    async def _import(self, path: str, about: ArchivedObject) -> None:
        """Write the head of an object, if its path was never written."""
        bucket, slash, _ = path.partition("/")
        if slash:
            await self._is_bucket(bucket)
        seen = await labels.imported(self._archive, self._tier.key_of(path), about)
        change = Change(
            operation="put",
            write_id=f"import-{about.etag}",
            condition=NEVER_WRITTEN,
            etag=seen.etag,
            size_bytes=seen.size_bytes,
            content_type=about.content_type,
            updated_at_ms=about.modified_at_ms,
            attributes=(*labels.attributes(about), *seen.attributes),
            is_imported=True,
            origin=self._tier.id,
        )
        await self._coordinator.run(path, change)
