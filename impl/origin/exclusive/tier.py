"""An exclusive origin as a tier of this cluster's storage: its keys, its modes, and whether it is reachable.

A node starts and serves without its origin. Writes wait on disk, and only bodies that no disk has cannot be read. It
probes the origin at the start until that responds, and again after a failure.
"""

from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import dataclass
from typing import Final

from impl.base.errors import (
    Fenced,
    NotAtOrigin,
    ObjectArchived,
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
from impl.base.requester import is_for_client
from impl.config.tiers import KEY_BYTES_MAX, Mode, ShippingSettings, mode_by_rules
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.origin.definition.origin import RESERVED, Origin, is_hidden
from impl.origin.remote.bucket import labels, records
from impl.origin.remote.bucket.fence import OriginFence
from impl.origin.remote.bucket.interface import Fetched, OriginBucket, OriginEntry, OriginObject
from impl.origin.remote.bucket.native import NO_FEATURES, NativeFeatures, read_features
from impl.origin.remote.client.link import OriginLink
from impl.origin.remote.client.probe import PROBE_KEY
from impl.protocol.lineage import PUT, is_md5
from impl.storage.records import NodeRecords

DISCOVERED_START: Final = SYSTEM_START + "discovered/"
"""The path prefix of a register that exists once the default origin's buckets are created. The origin's id follows."""
OPAQUE_START: Final = SYSTEM_START + "opaque-entries/"
"""The path prefix of a register that exists once an origin's lists may differ from evicted heads. Its id follows."""
PROBE_EVERY_S: Final = 5.0
FEATURES_PASSES: Final = 12
NO_ETAG: Final = "0" * 32
"""An ETag that no object has. It is well formed, since a strict store refuses any other with 400."""
_NEEDS_CONSENT: Final = "archive needs consent"
"""The counter that is 1 on a node which first reached its default origin with release 1.6 or later."""
_EMPTY_MD5: Final = "d41d8cd98f00b204e9800998ecf8427e"


@dataclass
class OriginTier:
    """An exclusive origin that a node has opened, with the mapping from the cluster's paths to its keys.

    `bucket` is the cluster's bucket that the origin serves, or "" for the default origin.
    """

    origin: Origin
    """The origin's record. That of the default origin is replaced once it has been tested (examination.py)."""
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
        """The name of the origin in messages, such as `the origin of photos`."""
        return f"the origin of {self.bucket}" if self.bucket else "the default origin"

    @property
    def trouble(self) -> str | None:
        """The reason why nothing can be shipped to the origin, or None if no problem is known."""
        own = self.fence.refusal or self.fence.read_failure or self.monitor.refusal
        return own or self.monitor.link.traffic.trouble

    def sending(self, size_bytes: int, *, is_urgent: bool = False) -> AbstractAsyncContextManager[None]:
        """Return a context that waits until the link has room for an upload, and within which to send it.

        An urgent upload counts as a client's. Do not nest such contexts, or wait within one for another task
        that needs one.
        """
        if self.is_directory or not size_bytes:
            return nullcontext()
        return self.monitor.link.uploads.admitted(size_bytes, is_background=not (is_urgent or is_for_client()))

    def list_lifetime_s(self, settings: ShippingSettings) -> float:
        """Return the seconds for which a node must keep an object's register after it has shipped the object here.

        A list that began before the shipment may lack the object, and then relies on the register to show it
        (`Lifetime` in Lookup.tla). The result is larger unless the origin lists like S3, because a store such as MinIO
        serves all pages of a long list from one snapshot. All nodes must agree on it, so the test of the default origin
        does not shorten it.
        """
        is_known = self.origin.lists_like_s3 and (self.bucket or self.origin.location.endpoint_url is None)
        return settings.lookup_lifetime_s + (0 if is_known else settings.request_lifetime_s)

    async def refuse_if_fenced(self) -> None:
        """Wait until the fence admits a client's write. Raises Fenced, and the other errors of `OriginFence.admit`."""
        await self.fence.admit()

    async def hold_fence(self) -> None:
        """Wait for a lease that shows that this site still owns the origin. Raises Fenced or another OriginError.

        Call this before telling a client that the origin has its write.
        """
        await self.fence.hold()

    def mode_of(self, path: str) -> Mode:
        """Return the mode in which writes to a path are shipped. It is `none` for the cluster's own registers."""
        path, mode = object_of(path), self.origin.mode
        if path.startswith(SYSTEM_START) or mode == "shared":
            return "none"
        return mode_by_rules(self.origin.rules, self.relative_key(path), mode)

    def ships_imports(self, path: str) -> bool:
        """Return whether changes to an imported object at this path are shipped back to the origin.

        They are, except in the mode `none` at a default origin with `init_scan`.
        """
        return bool(self.bucket) or self.origin.lookups != "all" or self.mode_of(path) != "none"

    def modes_below(self, prefix: str) -> set[Mode]:
        """Return the modes that paths with this prefix can have."""
        inner = (rule.mode for rule in self.origin.rules if rule.prefix.startswith(self.relative_key(prefix)))
        return {self.mode_of(prefix), *inner}

    def relative_key(self, path: str) -> str:
        """Return the key of an object's path at the origin, without `prefix`."""
        return path.partition("/")[2] if self.bucket else path

    def checks_conditions(self, operations: set[str]) -> bool:
        """Return whether the origin is known to enforce all conditions of these S3 operations, such as `PutObject`.

        Until an origin has been tested, only the monitor's test of PutObject counts.
        """
        if not self.origin.is_tested:
            return self.is_directory or operations <= ({PUT} if self.monitor.checks_puts else set())
        return operations.isdisjoint(name.split()[0] for name in self.origin.ignored_conditions)

    def key_of(self, path: str) -> str:
        """Return a path's full key at the origin. For a version's register, this is the key of its record."""
        if is_version(path):
            return self.version_key("versions", path)
        return self.prefix + self.relative_key(path)

    @property
    def reserved_prefix(self) -> str:
        """The full key prefix of the folder `.amberio/`, which holds the cluster's own data and no client's objects."""
        return self.prefix + RESERVED

    def folder(self, name: records.Folder) -> str:
        """Return the full key prefix of a reserved folder for the current attachment of this origin.

        Each attachment has its own folders, because the versions of an earlier one may have been deleted since.
        """
        return self.prefix + records.folder(name, self.id if self.bucket else records.DEFAULT_ATTACHMENT)

    def version_key(self, name: records.Folder, path: str) -> str:
        """Return the full key that belongs to the version register `path` in the reserved folder `name`."""
        return self.folder(name) + records.folder_of(path) + records.suffix_of(version_id_of(path))

    def body_key(self, path: str, head: Head) -> str:
        """Return the key under which a version's body is stored: a separate object if it is large, or its record.

        `path` and `head` are those of a version's register, or of an object whose current version is meant.
        """
        path = path if is_version(path) else version_path(path, head.version)
        return self.named_body_key(path, records.name_of(head), head.stored_bytes)

    def named_body_key(self, path: str, name: str, stored_bytes: int) -> str:
        """Return the key for the body of the version register `path`, given its size and its `records.name_of`.

        A large body has a separate object. A small body is at the beginning of the version's record.
        """
        return f"{self.version_key('bodies', path)}/{name}" if records.is_separate(stored_bytes) else self.key_of(path)

    def label_key(self, path: str, name: str) -> str:
        """Return the key of the record for properties that do not fit into the metadata of a path's object.

        `name` is the result of `labels.record_name`.
        """
        return f"{self.prefix}{records.LABELS}{records.folder_of(path)}{name}"

    def deletion_key(self, path: str) -> str:
        """Return the key of the note that an object or a version was deleted while its bucket moved to this origin."""
        if is_version(path):
            return self.version_key("deleted", path)
        return f"{self.folder('deleted')}{records.folder_of(path)}object"

    async def find(self, key: str, version: str = "") -> OriginObject | None:
        """Return the properties of the object with a full key, or None if there is none. Raises OriginError.

        `version` is an id in the origin's own versioning, or "" for the current version.
        """
        with suppress(NotAtOrigin):
            return await self.origin_bucket.head(key, version)
        return None

    async def find_unexpected(self, key: str) -> OriginObject | None:
        """Return an object's properties or None, as `find` does, but more cheaply if the key probably has no object.

        A GET shows an absence in one request, whereas the 404 of a HEAD needs a second request to confirm it.
        """
        try:
            return (await self.origin_bucket.get(key, 0, 1)).about
        except NotAtOrigin:
            return None
        except OriginUnusable:
            raise
        except OriginRefused:  # The body cannot be read, for example in an archival storage class.
            return await self.find(key)

    async def link_of(self, path: str, name: str) -> str | None:
        """Return the origin's own version id to which the record of the version register `path` links.

        Returns "" if the record has no link, and None if there is no record for the body `name` (`records.name_of`).
        Raises OriginError if the request fails.
        """
        record = await self.find(self.key_of(path))
        return record.metadata.get(labels.LINK, "") if record and record.metadata.get(labels.VERSION) == name else None

    async def own_body(self, path: str, head: Head) -> OriginObject | None:
        """Return the object in the folder `bodies` that holds a version's large body, or None if there is none.

        `path` and `head` are those of a version's register, or of an object whose current version is meant. Raises
        OriginError if the request fails.
        """
        about, wanted = await self.find(self.body_key(path, head)), (head.stored_bytes, records.name_of(head))
        return about if about and (about.size_bytes, about.metadata.get(labels.VERSION)) == wanted else None

    async def separate_body(self, path: str, head: Head) -> OriginEntry | None:
        """Return the result of `own_body` or, failing that, the linked version that holds the body, or else None."""
        path = path if is_version(path) else version_path(path, head.version)
        about, link = await self.own_body(path, head), None
        if about is None and (link := await self.link_of(path, records.name_of(head))):
            about = await self.find(self.key_of(object_of(path)), link)
        if about is None:
            return None
        return OriginEntry(about.key, about.size_bytes, about.etag, about.modified_at_ms, link or "")

    async def get_body(
        self, path: str, name: str, stored_bytes: int, span: range, *, is_streamed: bool = False
    ) -> Fetched:
        """Begin to read a range of a version's body from its record, its separate object or its linked version.

        `path` is the version's register. `name` (`records.name_of`) and `stored_bytes` identify the body. Raises
        NotAtOrigin if the origin does not have that body, and another OriginError if a request fails.
        """
        key = self.named_body_key(path, name, stored_bytes)
        with suppress(NotAtOrigin):
            fetched = await self.origin_bucket.get(key, span.start, span.stop, is_streamed=is_streamed)
            if fetched.about.metadata.get(labels.VERSION) == name:
                return fetched
            fetched.close()
        if link := await self.link_of(path, name):
            return await self.origin_bucket.get(
                self.key_of(object_of(path)), span.start, span.stop, version=link, is_streamed=is_streamed
            )
        raise NotAtOrigin(f"the origin does not have the body {name} of {object_of(path)!r}")

    async def read_record(self, key: str) -> tuple[OriginObject, records.Record, bytes]:
        """Fetch a record, and return the properties of its object, the parsed record, and its inline body or b"".

        Raises NotAtOrigin if the record is missing, OriginCorrupted if it is damaged, or another OriginError.
        """
        fetched = await self.origin_bucket.get(key, 0, records.RECORD_BYTES_MAX)
        return fetched.about, *records.decode(key, await fetched.read(records.RECORD_BYTES_MAX))

    def is_hidden(self, path: str) -> bool:
        """Return whether a path's key would be in the folder `.amberio/`, which is reserved for the cluster."""
        return is_hidden(self.relative_key(path))

    def escapes(self, path: str) -> bool:
        """Return whether an S3 store, or a gateway in front of it, could take this path's key for another."""
        return (not self.is_directory and self.origin.may_mistake(path.partition("/")[2])) or not self.key_of(path)

    async def lists_unaddressable(self, path: str) -> bool:
        """Return whether a path has a key that the origin could take for another, and an object exists under it.

        Only a list can ask for such a key safely.
        """
        if is_version(path) or not self.escapes(path) or self.excess_bytes(path) > 0:
            return False
        with suppress(ObjectRefused):
            page = await self.origin_bucket.list(key := self.key_of(path), None, 1)
            return any(entry.key == key for entry in page.objects)
        return False

    async def exclusive_since_ms(self, reader: Reader) -> int:
        """Return the time after which only this cluster should have written to the origin, or 0 if there is none yet.

        For the default origin, that is the end of the search for its buckets (discovery.py). Raises NoQuorum if the
        record of that search cannot be read.
        """
        if self.bucket:
            return self.origin.exclusive_since_ms
        if not self.monitor.discovered_at_ms and (record := await reader.head(DISCOVERED_START + self.id)):
            self.monitor.discovered_at_ms = record.updated_at_ms
        return self.monitor.discovered_at_ms

    def may_be_own(self, modified_at_ms: int) -> bool:
        """Return whether an object with this Last-Modified may have been shipped during the current attachment."""
        return not self.bucket or 0 < self.origin.exclusive_since_ms < modified_at_ms

    def has_other_bytes(self, origin_etag: str, etag: str, attributes: Attributes) -> bool:
        """Return whether `origin_etag` proves that the origin's object differs from the body with the ETag `etag`.

        That requires both ETags to be MD5s, and `attributes` to show that the cluster has not encrypted the body.
        """
        has_md5_etags = self.origin.may_have_md5_etags and not attribute(attributes, ENVELOPE)
        return has_md5_etags and is_md5(origin_etag) and is_md5(etag) and origin_etag != etag

    async def has_opaque_entries(self, reader: Reader) -> bool:
        """Return whether the origin's lists may show another ETag, size or storage class than an evicted head had.

        Encrypted objects are an example. The evictor records this in a register below OPAQUE_START. Raises NoQuorum if
        that register cannot be read.
        """
        if not self.monitor.has_opaque_entries and await reader.head(OPAQUE_START + self.id):
            self.monitor.has_opaque_entries = True
        return self.monitor.has_opaque_entries

    def may_be_directory(self, path: str) -> bool:
        """Return whether the origin may store a path as a directory, because it ends with a slash.

        Such an origin drops the body, or stores it under another key.
        """
        return self.origin.merges_slashes and path.endswith("/")

    def is_folder(self, path: str, etag: str | None) -> bool:
        """Return whether an object is an empty folder marker that the origin may keep as a directory, without label."""
        return self.may_be_directory(path) and etag == _EMPTY_MD5

    def excess_bytes(self, path: str) -> int:
        """Return the number of bytes by which a path's key exceeds KEY_BYTES_MAX, which is 0 or less if it fits."""
        return len(self.key_of(path).encode()) - KEY_BYTES_MAX

    def can_hold(self, path: str) -> bool:
        """Return whether a path's key can be used at the origin: it is not too long, ambiguous or reserved.

        Otherwise no request is sent for the path, and `no_key` explains why.
        """
        path = object_of(path)
        return self.excess_bytes(path) <= 0 and not self.escapes(path) and not self.is_hidden(path)

    def no_key(self, path: str) -> str:
        """Return the error message that explains why the origin cannot store a path; see `can_hold`."""
        path = object_of(path)
        if self.is_hidden(path):
            return f"this path goes to an origin, where {RESERVED} is reserved for the cluster: use another key"
        if self.escapes(path):
            return "this path goes to an S3 origin, where '.', '..', '//' or '\\' could lead elsewhere: use another key"
        return (
            f"this path goes to an origin, whose keys have at most {KEY_BYTES_MAX} bytes; with its prefix, the key has "
            f"{len(self.key_of(path).encode())}: shorten the key by {self.excess_bytes(path)} bytes"
        )


class OriginMonitor:
    """The component that tests what an exclusive origin supports, and whether it is back after a failure.

    The origin's health is recorded in `link`.
    """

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
        """Create the monitor without sending a request.

        Args:
            was_there: Whether the cluster may have used the origin before; see `was_there_before`.
            is_cache: Whether bodies may be evicted once they are shipped.
        """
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
        self._features = NO_FEATURES
        self._features_passes = 0
        """The number of passes for which `_features` remains valid."""
        self.endangers_links: bool | None = None
        """Whether the origin's noncurrent versions may hold the only copies of bodies, or None until that is known."""
        self.checks_puts: bool | None = None
        """Whether `try_write` has shown that the origin enforces If-Match on a PUT, or None until that is known."""
        self.refusal = ""
        """The reason why this node writes nothing to an unsafe default origin, or ""."""

    async def run_pass(self) -> None:
        """Probe the origin if it has not responded yet or has failed since, and update its health.

        Errors of the origin are only recorded. Raises DiskFull or InternalError if this node cannot record on its disks
        that the origin exists.
        """
        self._features_passes -= 1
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
        """Return the origin's versioning and object lock settings, which are cached for about a minute.

        Raises OriginError if they cannot be read.
        """
        if self._features_passes <= 0:
            found = await read_features(self._origin_bucket.native, lambda: self._origin_bucket.sample(self._prefix))
            self._features, self._features_passes = found, FEATURES_PASSES
        return self._features

    async def takes_writes(self) -> bool:
        """Send a test write after a failed shipment, and return whether the origin accepts any writes.

        The result is also recorded in the origin's health.
        """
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
        """Send a PUT whose condition never holds, and record in `checks_puts` whether the origin enforces it.

        Raises OriginError if the write fails for any reason other than its condition.
        """
        if self.refusal:
            raise OriginUnusable(self.refusal)
        key = self._prefix + PROBE_KEY
        try:
            await self._origin_bucket.put(key, b"", if_match=NO_ETAG)
        except OriginChanged:
            self.checks_puts = True
            return
        self.checks_puts = False
        with suppress(OriginError):
            await self._origin_bucket.delete(key)

    async def _try_list(self) -> None:
        try:
            await self._origin_bucket.sample(self._prefix)
        except OriginError as error:
            self.failed(error)
            if self._is_directory:
                self.link.note_probes_denied()
            return
        self._has_responded, self.has_failed = True, False
        await self.record_presence()

    async def record_presence(self) -> None:
        """Record durably that the origin exists, for `was_there_before`. Raises DiskFull or InternalError."""
        if not self.was_there:
            if not self._is_directory:
                await self._records.set_counter(_NEEDS_CONSENT, 1)
            await self._records.set_counter(self._record_key, 1)
            self.was_there = True

    async def needs_consent(self) -> bool:
        """Return whether an unsafe default origin is refused. It is not if an earlier release may have used it."""
        return not self.was_there or bool(await self._records.counter(_NEEDS_CONSENT))

    def refuse(self, reason: str) -> None:
        """Refuse all writes to the origin from now on, and report that in its health."""
        self.refusal = reason
        self.link.note_writes(OriginUnusable(reason))

    def failed(self, error: OriginError) -> None:
        """Record that a request got no response, or that the origin refuses all requests."""
        if isinstance(error, Fenced | ObjectArchived):  # The origin itself works.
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
