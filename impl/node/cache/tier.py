"""An exclusive origin as a tier of this cluster's storage: its keys, its modes, and whether it is reachable.

A node starts and serves without its origin. Writes wait on disk, and only bodies that no disk has cannot be read. It
probes the origin at the start until that responds, and again after a failure.
"""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from zlib import crc32

import structlog

from impl.archive import labels
from impl.archive.interface import Archive, ArchivedObject
from impl.config.tiers import DEFAULT_START, KEY_BYTES_MAX, ArchiveSettings, Mode
from impl.errors import ArchiveChanged, ArchiveError, ArchiveRefused
from impl.model import stays_in_bucket
from impl.node.context import NodeContext
from impl.origin import probe
from impl.origin.definition import Origin
from impl.protocol.lineage import PUT
from impl.storage.records import NodeRecords

PROBE_EVERY_S: Final = 5.0
PROBE_KEY: Final = ".amberio-probe"
_EMPTY_MD5: Final = "d41d8cd98f00b204e9800998ecf8427e"

log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class OriginTier:
    """An origin, and the settings that say which paths go there, how soon, and under which keys.

    `origin` is that of `bucket`. The default origin has neither, and its keys begin with the names of their buckets.
    """

    id: str
    archive: Archive
    settings: ArchiveSettings
    monitor: "OriginMonitor"
    bucket: str = ""
    origin: Origin | None = None

    def mode_of(self, path: str) -> Mode:
        """When a write to this path is shipped."""
        return self.settings.mode_of(path)

    def checks_conditions(self, operations: set[str]) -> bool:
        """Does it check the conditions of these S3 operations? The default origin is tested only with PutObject."""
        if self.origin is None:
            return self.settings.kind != "s3" or operations <= ({PUT} if self.monitor.checks_puts else set())
        return operations.isdisjoint(name.split()[0] for name in self.origin.ignored_conditions)

    def key_of(self, path: str) -> str:
        """The key of a path at the origin."""
        return self.settings.key_prefix + (path.partition("/")[2] if self.bucket else path)

    def escapes(self, path: str) -> bool:
        """Could an S3 store that normalises URLs take this path's key for another, even outside its bucket?"""
        key = path.partition("/")[2]
        if self.origin and self.origin.merges_slashes and self.origin.may_mistake(key):
            return True
        return (self.settings.kind == "s3" and ".." in key and not stays_in_bucket(key)) or not self.key_of(path)

    def is_foreign(self, about: ArchivedObject, cluster_id: str) -> bool:
        """Has someone else written this object since the origin is exclusive?"""
        since_ms = self.origin.exclusive_since_ms if self.origin else 0
        return 0 < since_ms < about.modified_at_ms and not labels.seen(about, cluster_id).generation

    def is_probe(self, path: str) -> bool:
        """May this be the temporary object of a test of the origin, as when its key is changed? Lists leave it out."""
        return path.startswith(f"{self.bucket}/{probe.KEY_START}")

    def may_be_directory(self, path: str) -> bool:
        """May the store keep this key as a directory? It then drops a body, or stores it under another key."""
        return bool(self.origin and self.origin.merges_slashes) and path.endswith("/")

    def is_folder(self, path: str, etag: str | None) -> bool:
        """Is this object an empty folder marker, in a store that may keep it as a directory and drop its label?"""
        return self.may_be_directory(path) and etag == _EMPTY_MD5

    def excess_bytes(self, path: str) -> int:
        """By how many bytes a path's key exceeds the limit of every origin; 0 or less if it fits."""
        return len(self.key_of(path).encode()) - KEY_BYTES_MAX

    def can_hold(self, path: str) -> bool:
        """Does the path have a key at the origin? If not, no request is sent for it, and `no_key` says why."""
        return self.excess_bytes(path) <= 0 and not self.escapes(path)

    def no_key(self, path: str) -> str:
        """The error message for a path that the origin cannot hold."""
        if self.escapes(path):
            return "this path goes to an S3 origin, where '..', '//' or '\\' could lead elsewhere: use another key"
        return (
            f"this path goes to an origin, whose keys have at most {KEY_BYTES_MAX} bytes; with its prefix, the key has "
            f"{len(self.key_of(path).encode())}: shorten the key by {self.excess_bytes(path)} bytes"
        )


def default_id(settings: ArchiveSettings) -> str:
    """The id of the default origin. It leaves out the endpoint, which may differ between nodes."""
    place = settings.s3.bucket if settings.s3 else os.path.normpath(Path(settings.directory or "/").absolute())
    return f"{DEFAULT_START}{crc32(f'{place} {settings.key_prefix}'.encode()):08x}"


def key_of(settings: ArchiveSettings) -> str:
    """The key under which a node remembers that this origin has answered before."""
    return f"archive {settings.directory or ''}"


class OriginMonitor:
    """Whether the origin is reachable; `trouble` says why it does not answer, None if it does."""

    def __init__(self, archive: Archive, settings: ArchiveSettings, records: NodeRecords, was_there: bool) -> None:
        self._settings = settings
        self._archive = archive
        self._records = records
        self._was_there = was_there
        self._has_responded = False
        self.trouble: str | None = None
        self.checks_puts: bool | None = None
        """Whether `try_write` has failed on its condition; None until that is known."""

    async def run_pass(self) -> None:
        """Probe the origin, unless it has answered and nothing failed since. Raises DiskFull, InternalError."""
        if not self._has_responded or self.trouble is not None:
            await self._try_list()
        if self._settings.s3 and self._settings.evict and self.checks_puts is None and self.trouble is None:
            try:
                await self.try_write()
            except ArchiveError as error:
                self.checks_puts = False if isinstance(error, ArchiveRefused) else None

    async def try_write(self) -> None:
        """Write with a condition that never holds. Raises ArchiveError unless the origin takes writes."""
        key = self._settings.key_prefix + PROBE_KEY
        try:
            await self._archive.put(key, b"", if_match="no object has this etag")
        except ArchiveChanged:
            self.checks_puts = True
            return
        self.checks_puts = False
        with suppress(ArchiveError):
            await self._archive.delete(key)

    async def _try_list(self) -> None:
        try:
            await self._archive.list(self._settings.key_prefix, None, 1)
        except ArchiveError as error:
            self.failed(error)
            return
        if self.trouble is not None:
            log.info("the origin is reachable again")
        self._has_responded, self.trouble = True, None
        if not self._was_there:
            await self._records.set_counter(key_of(self._settings), 1)
            self._was_there = True

    def failed(self, error: ArchiveError) -> None:
        """Record that a request got no response, or that the origin refuses all requests."""
        if self.trouble is None:
            log.error("the origin does not answer; writes wait for it on the disks", reason=str(error))
        self.trouble = str(error)


async def open_tier(context: NodeContext) -> OriginTier:
    """Open the default origin. Raises ConfigError."""
    wanted, store, topology = context.settings.archive, context.store, context.topology
    was_there = bool(await store.records.counter(key_of(wanted)))
    is_added = context.settings.node(topology.node_id).is_added
    is_joining = not topology.is_serving or (is_added and store.records.incarnation == 1)
    if not was_there and (store.disks.behind or is_joining):  # only a founding node begins an origin
        await store.records.set_counter(key_of(wanted), 1)
        was_there = True
    archive = await context.environment.open_archive(wanted, was_there)
    return OriginTier(default_id(wanted), archive, wanted, OriginMonitor(archive, wanted, store.records, was_there))
