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

from impl.base.errors import ArchiveChanged, ArchiveError, ArchiveRefused, Fenced, NotInArchive
from impl.base.model import (
    ENVELOPE,
    SYSTEM_START,
    Attributes,
    Head,
    attribute,
    is_version,
    object_of,
    stays_in_bucket,
    version_id_of,
    version_path,
)
from impl.config.tiers import DEFAULT_START, KEY_BYTES_MAX, ArchiveSettings, Mode
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.origin.bucket import labels, records
from impl.origin.bucket.fence import OriginFence
from impl.origin.bucket.interface import Archive, ArchivedObject, ArchiveEntry, Fetched
from impl.origin.bucket.native import NO_FEATURES, NativeFeatures, read_features
from impl.origin.client import probe
from impl.origin.definition import RESERVED, Origin, is_reserved
from impl.origin.environment import OriginEnvironment
from impl.origin.exclusive.site import SiteRegister
from impl.protocol.lineage import PUT, is_md5
from impl.storage.records import NodeRecords

DISCOVERED_START: Final = SYSTEM_START + "discovered/"
"""Followed by the default origin's id: a register that exists once its buckets do."""
OPAQUE_START: Final = SYSTEM_START + "opaque-entries/"
"""Followed by an origin's id: a register that exists once any entry in its lists may differ from the evicted head."""
PROBE_EVERY_S: Final = 5.0
FEATURES_PASSES: Final = 12
WATCH_PASSES: Final = 600
LINKED_KEY: Final = RESERVED + "linked"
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
    fence: OriginFence | None = None
    """It guards `archive`."""

    @property
    def trouble(self) -> str | None:
        """Why nothing can be shipped there; None if all is well."""
        return (self.fence and self.fence.refusal) or self.monitor.trouble

    async def refuse_if_fenced(self, *, renews: bool = False) -> None:
        """See `OriginFence.check`."""
        if self.fence is not None:
            await self.fence.check(renews=renews and self.monitor.trouble is None)

    async def hold_fence(self) -> None:
        """Call this before a client learns that the origin has its write (spec: Acknowledge). Raises ArchiveError."""
        if self.fence is not None:
            await self.fence.hold()

    def mode_of(self, path: str) -> Mode:
        """When a write to this path is shipped."""
        return self.settings.mode_of(path)

    def checks_conditions(self, operations: set[str]) -> bool:
        """Does it check all conditions of these S3 operations?

        The default origin is tested only with PutObject.
        """
        if self.origin is None:
            return self.settings.kind != "s3" or operations <= ({PUT} if self.monitor.checks_puts else set())
        return operations.isdisjoint(name.split()[0] for name in self.origin.ignored_conditions)

    def key_of(self, path: str) -> str:
        """The key of a path at the origin; for a version's register, that of its record."""
        if is_version(path):
            return self.version_key("versions", path)
        return self.settings.key_prefix + (path.partition("/")[2] if self.bucket else path)

    @property
    def reserved_prefix(self) -> str:
        """The beginning of the keys at the origin that are no objects."""
        return self.settings.key_prefix + RESERVED

    def folder(self, name: records.Folder) -> str:
        """The beginning of such keys. What an earlier attachment has left may have been deleted since."""
        return self.settings.key_prefix + records.folder(name, self.id if self.bucket else records.DEFAULT_ATTACHMENT)

    def version_key(self, name: records.Folder, path: str) -> str:
        """The place of a version's register in one of these folders."""
        return self.folder(name) + records.folder_of(path) + records.suffix_of(version_id_of(path))

    def body_key(self, path: str, head: Head) -> str:
        """The key of the object that begins with the body of a version: its register's, or an object's current one."""
        path = path if is_version(path) else version_path(path, head.version)
        return self.named_body_key(path, records.name_of(head), head.stored_bytes)

    def named_body_key(self, path: str, name: str, stored_bytes: int) -> str:
        """The same by the name and size of the body in a version's register."""
        return f"{self.version_key('bodies', path)}/{name}" if records.is_separate(stored_bytes) else self.key_of(path)

    def label_key(self, path: str, name: str) -> str:
        """The key of the record that the label of a path's object refers to."""
        return f"{self.settings.key_prefix}{records.LABELS}{records.folder_of(path)}{name}"

    def deletion_key(self, path: str) -> str:
        """The key of the note that an object or a version was deleted while its bucket moved here."""
        if is_version(path):
            return self.version_key("deleted", path)
        return f"{self.folder('deleted')}{records.folder_of(path)}object"

    async def find(self, key: str, version: str = "") -> ArchivedObject | None:
        """An object, or a native version of it, if it exists. Raises ArchiveError."""
        with suppress(NotInArchive):
            return await self.archive.head(key, version)
        return None

    async def links(self, head: Head) -> bool:
        """Is a version's record to link to the ordinary object, which must then come first? Raises ArchiveError."""
        features = await self.monitor.features()
        return features.keeps_old if records.is_separate(head.stored_bytes) else features.has_versioning

    async def link_of(self, path: str, name: str) -> str | None:
        """The link in the record of a version's register; None unless that has this body. Raises ArchiveError."""
        record = await self.find(self.key_of(path))
        return record.metadata.get(labels.LINK, "") if record and record.metadata.get(labels.VERSION) == name else None

    async def separate_body(self, path: str, head: Head) -> ArchiveEntry | None:
        """The object or native version that has a large body, for a head as in `body_key`. Raises ArchiveError."""
        path, name = path if is_version(path) else version_path(path, head.version), records.name_of(head)
        about, link = await self.find(self.body_key(path, head)), None
        if about is None and (link := await self.link_of(path, name)):
            about = await self.find(self.key_of(object_of(path)), link)
        if about is None or not (
            link or (about.size_bytes, about.metadata.get(labels.VERSION)) == (head.stored_bytes, name)
        ):
            return None
        return ArchiveEntry(about.key, about.size_bytes, about.etag, about.modified_at_ms, link or "")

    async def get_body(self, path: str, name: str, stored_bytes: int, span: range) -> Fetched:
        """These bytes of the body in a version's register, wherever that is. Raises NotInArchive, ArchiveError."""
        key = self.named_body_key(path, name, stored_bytes)
        is_likely_linked = self.monitor.known_features.keeps_old and records.is_separate(stored_bytes)
        for is_linked in (is_likely_linked, not is_likely_linked):
            with suppress(NotInArchive):
                if not is_linked:
                    fetched = await self.archive.get(key, span.start, span.stop)
                    if fetched.about.metadata.get(labels.VERSION) == name:
                        return fetched
                elif link := await self.link_of(path, name):
                    return await self.archive.get(self.key_of(object_of(path)), span.start, span.stop, version=link)
        raise NotInArchive(f"the origin does not have the body {name} of {object_of(path)!r}")

    async def read_record(self, key: str) -> tuple[ArchivedObject, records.Record, bytes]:
        """An object, and the record and the body in it. Raises NotInArchive, ArchiveCorrupted, ArchiveError."""
        fetched = await self.archive.get(key, 0, records.RECORD_BYTES_MAX)
        return fetched.about, *records.decode(key, b"".join([chunk async for chunk in fetched.chunks]))

    def is_reserved(self, path: str) -> bool:
        """Would a client's path have such a key?"""
        return is_reserved(path.partition("/")[2] if self.bucket else path)

    def escapes(self, path: str) -> bool:
        """Could an S3 store that normalises URLs take this path's key for another, even outside its bucket?"""
        key = path.partition("/")[2]
        if self.origin and self.origin.merges_slashes and self.origin.may_mistake(key):
            return True
        return (self.settings.kind == "s3" and ".." in key and not stays_in_bucket(key)) or not self.key_of(path)

    async def exclusive_since_ms(self, reader: Reader) -> int:
        """The time after which only this cluster should have written there; 0 until then. Raises NoQuorum.

        For the default origin, that is the end of the search for its buckets (discovery.py).
        """
        if self.origin is not None:
            return self.origin.exclusive_since_ms
        if not self.monitor.discovered_at_ms and (record := await reader.head(DISCOVERED_START + self.id)):
            self.monitor.discovered_at_ms = record.updated_at_ms
        return self.monitor.discovered_at_ms

    def may_be_own(self, modified_at_ms: int) -> bool:
        """May an object with this time have been shipped under this attachment?"""
        return self.origin is None or 0 < self.origin.exclusive_since_ms < modified_at_ms

    def has_other_bytes(self, origin_etag: str, etag: str, attributes: Attributes) -> bool:
        """Does the origin's ETag show that an object is not the body with this etag and these attributes?"""
        has_md5_etags = (self.origin is None or self.origin.has_md5_etags) and not attribute(attributes, ENVELOPE)
        return has_md5_etags and is_md5(origin_etag) and is_md5(etag) and origin_etag != etag

    async def has_opaque_entries(self, reader: Reader) -> bool:
        """Does the register OPAQUE_START exist? Raises NoQuorum."""
        if not self.monitor.has_opaque_entries and await reader.head(OPAQUE_START + self.id):
            self.monitor.has_opaque_entries = True
        return self.monitor.has_opaque_entries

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
        path = object_of(path)
        return self.excess_bytes(path) <= 0 and not self.escapes(path) and not self.is_reserved(path)

    def no_key(self, path: str) -> str:
        """The error message for a path that the origin cannot hold."""
        path = object_of(path)
        if self.is_reserved(path):
            return f"this path goes to an origin, where {RESERVED} is reserved for the cluster: use another key"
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
        self.discovered_at_ms = 0
        self.has_opaque_entries = False
        self.known_features = NO_FEATURES
        self._features_passes = 0
        """For how many more passes `known_features` count."""
        self._has_links = False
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

    async def features(self) -> NativeFeatures:
        """What the origin has switched on, as of a minute ago at most. Raises ArchiveError."""
        if self._features_passes <= 0:
            prefix = self._settings.key_prefix
            found = await read_features(self._archive.native, prefix, lambda: self._archive.list(prefix, None, 1))
            if found.has_versioning and not self._has_links:
                with suppress(NotInArchive):
                    self._has_links = bool(await self._archive.head(self._settings.key_prefix + LINKED_KEY))
            self.known_features, self._features_passes = found, FEATURES_PASSES
        return self.known_features

    async def note_link(self) -> None:
        """Call this before a record first relies on a native version. Raises ArchiveError."""
        if not self._has_links:
            await self._archive.put(self._settings.key_prefix + LINKED_KEY, b"")
            self._has_links = True

    async def watch_features(self) -> None:
        """Call this in every pass. Where bodies are linked, it notices a new lifecycle rule within an hour."""
        self._features_passes -= 1
        if self._has_links and self._features_passes < -WATCH_PASSES:
            with suppress(ArchiveError):
                await self.features()

    @property
    def endangers_links(self) -> bool:
        """May a lifecycle rule of the origin delete the only copy of an old version?"""
        return self._has_links and not self.known_features.keeps_old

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
        if isinstance(error, Fenced):  # it answers, and the fence reports this
            return
        if self.trouble is None:
            log.error("the origin does not answer; writes wait for it on the disks", reason=str(error))
        self.trouble = str(error)


async def open_tier(context: NodeContext, environment: OriginEnvironment, site: SiteRegister) -> OriginTier:
    """Open the default origin. Raises ConfigError."""
    wanted, store, topology = context.settings.archive, context.store, context.topology
    was_there = bool(await store.records.counter(key_of(wanted)))
    is_added = context.settings.node(topology.node_id).is_added
    is_joining = not topology.is_serving or (is_added and store.records.incarnation == 1)
    if not was_there and (store.disks.behind or is_joining):  # only a founding node begins an origin
        await store.records.set_counter(key_of(wanted), 1)
        was_there = True
    archive = await environment.open_archive(wanted, was_there)
    fence = site.fence(archive, wanted.key_prefix, may_claim=True)
    archive = archive.guarded(fence.guard)
    monitor = OriginMonitor(archive, wanted, store.records, was_there)
    return OriginTier(default_id(wanted), archive, wanted, monitor, fence=fence)
