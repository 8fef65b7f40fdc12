"""The archive as a tier of this cluster's storage, and whether it is reachable.

A node starts and serves without its archive. Writes wait on disk, and only bodies that no disk has cannot be read. It
probes the archive at the start until that responds, and again after a failure.
"""

from dataclasses import dataclass
from typing import Final

import structlog

from impl.archive.interface import Archive
from impl.config.tiers import ArchiveSettings
from impl.errors import ArchiveError
from impl.node.context import NodeContext
from impl.storage.records import NodeRecords

PROBE_EVERY_S: Final = 5.0

log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class ArchiveTier:
    """An archive, and the settings that say which paths go there, how soon, and under which keys."""

    archive: Archive
    settings: ArchiveSettings


def key_of(settings: ArchiveSettings) -> str:
    """The key under which a node remembers that this archive has answered before."""
    return f"archive {settings.directory or ''}"


class ArchiveMonitor:
    """Whether the archive is reachable; `trouble` says why it does not answer, None if it does."""

    def __init__(self, tier: ArchiveTier, records: NodeRecords, was_there: bool) -> None:
        self.tier = tier
        self._settings = tier.settings
        self._archive = tier.archive
        self._records = records
        self._was_there = was_there
        self._has_responded = False
        self.trouble: str | None = None

    async def run_pass(self) -> None:
        """Probe the archive, unless it has answered and nothing failed since. Raises DiskFull, InternalError."""
        if self._has_responded and self.trouble is None:
            return
        try:
            await self._archive.list(self._settings.key_prefix, None, 1)
        except ArchiveError as error:
            self.failed(error)
            return
        if self.trouble is not None:
            log.info("the archive is reachable again")
        self._has_responded, self.trouble = True, None
        if not self._was_there:
            await self._records.set_counter(key_of(self._settings), 1)
            self._was_there = True

    def failed(self, error: ArchiveError) -> None:
        """Record that a request got no response, or that the archive refuses all requests."""
        if self.trouble is None:
            log.error("the archive does not answer; writes wait for it on the disks", reason=str(error))
        self.trouble = str(error)


async def open_tier(context: NodeContext) -> ArchiveMonitor:
    """Open the configured archive. Raises ConfigError."""
    wanted, store, topology = context.settings.archive, context.store, context.topology
    was_there = bool(await store.records.counter(key_of(wanted)))
    is_added = context.settings.node(topology.node_id).is_added
    is_joining = not topology.is_serving or (is_added and store.records.incarnation == 1)
    if not was_there and (store.disks.behind or is_joining):  # only a founding node begins an archive
        await store.records.set_counter(key_of(wanted), 1)
        was_there = True
    return ArchiveMonitor(
        ArchiveTier(await context.environment.open_archive(wanted, was_there), wanted), store.records, was_there
    )
