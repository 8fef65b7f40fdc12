"""An exclusive origin as a tier of this cluster's storage: its keys, its modes, and whether it is reachable.

A node starts and serves without its origin. Writes wait on disk, and only bodies that no disk has cannot be read. It
probes the origin at the start until that responds, and again after a failure.
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from impl.base.errors import (
    Fenced,
    NotAtOrigin,
    ObjectRefused,
    OriginChanged,
    OriginError,
    OriginRefused,
    OriginThrottled,
    OriginUnavailable,
    OriginUnusable,
)
from impl.base.model import (
    ENVELOPE,
    SYSTEM_START,
    Attributes,
    Head,
    attribute,
    is_version,
    object_of,
    version_id_of,
    version_path,
)
from impl.config.tiers import KEY_BYTES_MAX, Mode, mode_by_rules
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.origin.bucket import labels, records
from impl.origin.bucket.fence import OriginFence
from impl.origin.bucket.interface import Fetched, OriginBucket, OriginEntry, OriginObject
from impl.origin.bucket.native import NO_FEATURES, NativeFeatures, read_features
from impl.origin.client.link import OriginLink
from impl.origin.client.probe import PROBE_KEY
from impl.origin.definition import RESERVED, Origin, is_reserved
from impl.protocol.lineage import PUT, is_md5
from impl.protocol.site_events import AdmitWrite
from impl.storage.records import NodeRecords

DISCOVERED_START: Final = SYSTEM_START + "discovered/"
"""Followed by the default origin's id: a register that exists once its buckets do."""
OPAQUE_START: Final = SYSTEM_START + "opaque-entries/"
"""Followed by an origin's id: a register that exists once any entry in its lists may differ from the evicted head."""
PROBE_EVERY_S: Final = 5.0
FEATURES_PASSES: Final = 12
WATCH_PASSES: Final = 600
LINKED_KEY: Final = RESERVED + "linked"
_NO_ETAG: Final = "0" * 32
"""An ETag that no object has. It is well formed, since a strict store refuses any other with 400."""
_EMPTY_MD5: Final = "d41d8cd98f00b204e9800998ecf8427e"


@dataclass(frozen=True)
class OriginTier:
    """An exclusive origin that a node has opened. `bucket` is the bucket that it serves, or "" for all buckets."""

    origin: Origin
    bucket: str
    origin_bucket: OriginBucket
    monitor: "OriginMonitor"
    fence: OriginFence
    """The fence that guards the requests of `origin_bucket`."""

    @property
    def id(self) -> str:
        """The id that heads have in `Head.origin` if they belong to this origin."""
        return self.origin.id

    @property
    def prefix(self) -> str:
        """The beginning of all of this cluster's keys at the origin."""
        return self.origin.location.prefix

    @property
    def is_directory(self) -> bool:
        """Whether the origin is a directory, and not an S3 store."""
        return bool(self.origin.location.directory)

    @property
    def title(self) -> str:
        """How messages name the origin."""
        return f"the origin of {self.bucket}" if self.bucket else "the default origin"

    @property
    def trouble(self) -> str | None:
        """Why nothing can be shipped there; None if all is well."""
        return self.fence.refusal or self.fence.read_failure or self.monitor.link.traffic.trouble

    async def refuse_if_fenced(self, *, renews: bool = False) -> None:
        """Call this before a write. See `OriginFence.await_inspection` and `OriginFence.check`."""
        may_inspect = self.fence.may_inspect
        await self.fence.await_inspection()
        await self.fence.check(renews=renews and not self.monitor.has_failed)
        if may_inspect:
            self.fence.trace.step(AdmitWrite)

    async def hold_fence(self) -> None:
        """Call this before a client learns that the origin has its write. Raises OriginError."""
        await self.fence.hold()

    def mode_of(self, path: str) -> Mode:
        """Return when a write to this path is shipped. The cluster's own registers, such as buckets, never are."""
        path, mode = object_of(path), self.origin.mode
        if path.startswith(SYSTEM_START) or mode == "shared":
            return "none"
        return mode_by_rules(self.origin.rules, self.relative_key(path), mode)

    def ships_imports(self, path: str) -> bool:
        """Return whether changes of an imported object are shipped. With `init_scan`, the mode `none` ships none."""
        return bool(self.bucket) or self.origin.lookups != "all" or self.mode_of(path) != "none"

    def modes_below(self, prefix: str) -> set[Mode]:
        """Return the modes that paths with this prefix can have."""
        inner = (rule.mode for rule in self.origin.rules if rule.prefix.startswith(self.relative_key(prefix)))
        return {self.mode_of(prefix), *inner}

    def relative_key(self, path: str) -> str:
        """Return the key of an object's path at the origin, without `prefix`."""
        return path.partition("/")[2] if self.bucket else path

    def checks_conditions(self, operations: set[str]) -> bool:
        """Does it check all conditions of these S3 operations?

        An origin that was not tested in advance is tested by the monitor, and only with PutObject.
        """
        if not self.origin.is_tested:
            return self.is_directory or operations <= ({PUT} if self.monitor.checks_puts else set())
        return operations.isdisjoint(name.split()[0] for name in self.origin.ignored_conditions)

    def key_of(self, path: str) -> str:
        """The key of a path at the origin; for a version's register, that of its record."""
        if is_version(path):
            return self.version_key("versions", path)
        return self.prefix + self.relative_key(path)

    @property
    def reserved_prefix(self) -> str:
        """The beginning of the keys at the origin that are no objects."""
        return self.prefix + RESERVED

    def folder(self, name: records.Folder) -> str:
        """The beginning of such keys. What an earlier attachment has left may have been deleted since."""
        return self.prefix + records.folder(name, self.id if self.bucket else records.DEFAULT_ATTACHMENT)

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
        return f"{self.prefix}{records.LABELS}{records.folder_of(path)}{name}"

    def deletion_key(self, path: str) -> str:
        """The key of the note that an object or a version was deleted while its bucket moved here."""
        if is_version(path):
            return self.version_key("deleted", path)
        return f"{self.folder('deleted')}{records.folder_of(path)}object"

    async def find(self, key: str, version: str = "") -> OriginObject | None:
        """An object, or a native version of it, if it exists. Raises OriginError."""
        with suppress(NotAtOrigin):
            return await self.origin_bucket.head(key, version)
        return None

    async def find_unexpected(self, key: str) -> OriginObject | None:
        """Like `find`, for a key that probably has no object. A GET shows that in one request, and a HEAD needs two."""
        try:
            return (await self.origin_bucket.get(key, 0, 1)).about
        except NotAtOrigin:
            return None
        except OriginUnusable:
            raise
        except OriginRefused:  # The body cannot be read, for example in an archival storage class.
            return await self.find(key)

    async def links(self, head: Head) -> bool:
        """Is a version's record to link to the ordinary object, which must then come first? Raises OriginError."""
        features = await self.monitor.features()
        return features.keeps_old if records.is_separate(head.stored_bytes) else features.has_versioning

    async def link_of(self, path: str, name: str) -> str | None:
        """The link in the record of a version's register; None unless that has this body. Raises OriginError."""
        record = await self.find(self.key_of(path))
        return record.metadata.get(labels.LINK, "") if record and record.metadata.get(labels.VERSION) == name else None

    async def separate_body(self, path: str, head: Head) -> OriginEntry | None:
        """The object or native version that has a large body, for a head as in `body_key`. Raises OriginError."""
        path, name = path if is_version(path) else version_path(path, head.version), records.name_of(head)
        about, link = await self.find(self.body_key(path, head)), None
        if about is None and (link := await self.link_of(path, name)):
            about = await self.find(self.key_of(object_of(path)), link)
        if about is None or not (
            link or (about.size_bytes, about.metadata.get(labels.VERSION)) == (head.stored_bytes, name)
        ):
            return None
        return OriginEntry(about.key, about.size_bytes, about.etag, about.modified_at_ms, link or "")

    async def get_body(self, path: str, name: str, stored_bytes: int, span: range) -> Fetched:
        """These bytes of the body in a version's register, wherever that is. Raises NotAtOrigin, OriginError."""
        key = self.named_body_key(path, name, stored_bytes)
        is_likely_linked = self.monitor.known_features.keeps_old and records.is_separate(stored_bytes)
        for is_linked in (is_likely_linked, not is_likely_linked):
            with suppress(NotAtOrigin):
                if not is_linked:
                    fetched = await self.origin_bucket.get(key, span.start, span.stop)
                    if fetched.about.metadata.get(labels.VERSION) == name:
                        return fetched
                elif link := await self.link_of(path, name):
                    return await self.origin_bucket.get(
                        self.key_of(object_of(path)), span.start, span.stop, version=link
                    )
        raise NotAtOrigin(f"the origin does not have the body {name} of {object_of(path)!r}")

    async def read_record(self, key: str) -> tuple[OriginObject, records.Record, bytes]:
        """An object, and the record and the body in it. Raises NotAtOrigin, OriginCorrupted, OriginError."""
        fetched = await self.origin_bucket.get(key, 0, records.RECORD_BYTES_MAX)
        return fetched.about, *records.decode(key, await fetched.read(records.RECORD_BYTES_MAX))

    def is_reserved(self, path: str) -> bool:
        """Would a client's path have such a key?"""
        return is_reserved(self.relative_key(path))

    def escapes(self, path: str) -> bool:
        """Return whether an S3 store, or a gateway in front of it, could take this path's key for another."""
        return (not self.is_directory and self.origin.may_mistake(path.partition("/")[2])) or not self.key_of(path)

    async def lists_unaddressable(self, path: str) -> bool:
        """Return whether the origin has an object whose key `escapes`. Only a list can ask for such a key safely."""
        if is_version(path) or not self.escapes(path) or self.excess_bytes(path) > 0:
            return False
        with suppress(ObjectRefused):
            page = await self.origin_bucket.list(key := self.key_of(path), None, 1)
            return any(entry.key == key for entry in page.objects)
        return False

    async def exclusive_since_ms(self, reader: Reader) -> int:
        """The time after which only this cluster should have written there; 0 until then. Raises NoQuorum.

        For the default origin, that is the end of the search for its buckets (discovery.py).
        """
        if self.bucket:
            return self.origin.exclusive_since_ms
        if not self.monitor.discovered_at_ms and (record := await reader.head(DISCOVERED_START + self.id)):
            self.monitor.discovered_at_ms = record.updated_at_ms
        return self.monitor.discovered_at_ms

    def may_be_own(self, modified_at_ms: int) -> bool:
        """May an object with this time have been shipped under this attachment?"""
        return not self.bucket or 0 < self.origin.exclusive_since_ms < modified_at_ms

    def has_other_bytes(self, origin_etag: str, etag: str, attributes: Attributes) -> bool:
        """Does the origin's ETag show that an object is not the body with this etag and these attributes?"""
        has_md5_etags = self.origin.may_have_md5_etags and not attribute(attributes, ENVELOPE)
        return has_md5_etags and is_md5(origin_etag) and is_md5(etag) and origin_etag != etag

    async def has_opaque_entries(self, reader: Reader) -> bool:
        """Does the register OPAQUE_START exist? Raises NoQuorum."""
        if not self.monitor.has_opaque_entries and await reader.head(OPAQUE_START + self.id):
            self.monitor.has_opaque_entries = True
        return self.monitor.has_opaque_entries

    def may_be_directory(self, path: str) -> bool:
        """May the store keep this key as a directory? It then drops a body, or stores it under another key."""
        return self.origin.merges_slashes and path.endswith("/")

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
            return "this path goes to an S3 origin, where '.', '..', '//' or '\\' could lead elsewhere: use another key"
        return (
            f"this path goes to an origin, whose keys have at most {KEY_BYTES_MAX} bytes; with its prefix, the key has "
            f"{len(self.key_of(path).encode())}: shorten the key by {self.excess_bytes(path)} bytes"
        )


class OriginMonitor:
    """Tests what an exclusive origin supports, and whether it is back after a failure. `link` has its health."""

    def __init__(
        self,
        origin_bucket: OriginBucket,
        origin: Origin,
        records: NodeRecords,
        link: OriginLink,
        *,
        was_there: bool,
        is_cache: bool,
    ) -> None:
        """`was_there` is as in `was_there_before`. If `is_cache` is true, bodies are evicted once they are shipped."""
        self._prefix = origin.location.prefix
        self._record_key = _record_key(origin)
        self._tests_puts = is_cache and not origin.is_tested and not origin.location.directory
        self._origin_bucket = origin_bucket
        self._records = records
        self.was_there = was_there
        self._has_responded = origin.is_tested
        self._is_directory = bool(origin.location.directory)
        self._is_read_only = origin.is_read_only
        self.link = link
        self.has_failed = False
        """Whether a request has failed despite its retries since the last list. Optional requests are then left out."""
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
        if not self._has_responded or self.has_failed or (self._is_directory and self.link.needs_probe):
            await self._try_list()
        if self._is_read_only:
            self.link.note_writes(None)
        elif self.link.write_failure and not self.has_failed:
            await self.takes_writes()
        if self._tests_puts and self.checks_puts is None and not self.has_failed:
            try:
                await self.try_write()
            except OriginError as error:
                self.checks_puts = False if isinstance(error, OriginRefused) else None

    async def features(self) -> NativeFeatures:
        """What the origin has switched on, as of a minute ago at most. Raises OriginError."""
        if self._features_passes <= 0:
            prefix = self._prefix
            found = await read_features(
                self._origin_bucket.native, prefix, lambda: self._origin_bucket.list(prefix, None, 1)
            )
            if found.has_versioning and not self._has_links:
                with suppress(NotAtOrigin):
                    self._has_links = bool(await self._origin_bucket.head(self._prefix + LINKED_KEY))
            self.known_features, self._features_passes = found, FEATURES_PASSES
        return self.known_features

    async def note_link(self) -> None:
        """Call this before a record first relies on a native version. Raises OriginError."""
        if not self._has_links:
            await self._origin_bucket.put(self._prefix + LINKED_KEY, b"")
            self._has_links = True

    async def watch_features(self) -> None:
        """Call this in every pass. Where bodies are linked, it notices a new lifecycle rule within an hour."""
        self._features_passes -= 1
        if self._has_links and self._features_passes < -WATCH_PASSES:
            with suppress(OriginError):
                await self.features()

    @property
    def endangers_links(self) -> bool:
        """May a lifecycle rule of the origin delete the only copy of an old version?"""
        return self._has_links and not self.known_features.keeps_old

    async def takes_writes(self) -> bool:
        """Test whether the origin takes any write, after a shipment has failed. The link reports the result."""
        try:
            await self.try_write()
        except OriginError as error:
            has_responded = error.reply.status or not self.link.outage
            if has_responded and not isinstance(error, Fenced | OriginThrottled):
                self.link.note_writes(error)
            return False
        self.link.note_writes(None)
        return True

    async def try_write(self) -> None:
        """Write with a condition that never holds. Raises OriginError unless the origin takes writes."""
        key = self._prefix + PROBE_KEY
        try:
            await self._origin_bucket.put(key, b"", if_match=_NO_ETAG)
        except OriginChanged:
            self.checks_puts = True
            return
        self.checks_puts = False
        with suppress(OriginError):
            await self._origin_bucket.delete(key)

    async def _try_list(self) -> None:
        try:
            await self._origin_bucket.list(self._prefix, None, 1)
        except OriginError as error:
            self.failed(error)
            if self._is_directory:
                self.link.note_probes_denied()
            return
        self._has_responded, self.has_failed = True, False
        if not self.was_there:
            await self._records.set_counter(self._record_key, 1)
            self.was_there = True

    def failed(self, error: OriginError) -> None:
        """Record that a request got no response, or that the origin refuses all requests."""
        if isinstance(error, Fenced):  # it answers, and the fence reports this
            return
        self.has_failed = True
        if isinstance(error, OriginUnavailable):
            self.link.note_outage(error.detail)


async def was_there_before(context: NodeContext, origin: Origin) -> bool:
    """Return whether the cluster may have used an untested origin, so that an empty directory is a missing mount.

    A node remembers that an origin has answered. A node that has joined later or lost a disk must assume that it has.
    """
    store, topology = context.store, context.topology
    was_there = bool(await store.records.counter(_record_key(origin)))
    is_added = context.settings.node(topology.node_id).is_added
    is_joining = not topology.is_serving or (is_added and not store.records.last_incarnation)
    if not was_there and (store.disks.behind or is_joining):
        await store.records.set_counter(_record_key(origin), 1)
        was_there = True
    return was_there


def _record_key(origin: Origin) -> str:
    return f"archive {origin.location.directory}"
