"""Imports the versions that a lost site has left at its origins. Spec: Recovered of Records.tla.

A lookup makes the head of a key from its newest record and its null one. Any other record is imported when its
register is read, or by the pass over all of them (`import_pass.py`). Once that has ended, every version has a register,
and these are not evicted. Each import is a lookup of Lookup.tla, so it brings back nothing that was deleted here.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.errors import LookupExpired, NotAtOrigin, NotReady, OriginCorrupted, OriginUnavailable
from impl.base.model import (
    NULL_VERSION,
    ORIGIN_PARTS,
    ORIGIN_SHA256,
    SYSTEM_START,
    Head,
    Pending,
    StreamedBody,
    Version,
    VersionIndex,
    attribute,
    version_id_of,
    version_path,
    with_attribute,
)
from impl.config.tiers import KMS
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.node.parts.uploads import Uploads
from impl.origin.cache.pages.pages import Pages
from impl.origin.exclusive.reading.fetcher import body_at
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.site import SiteRegister
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels, records
from impl.origin.remote.bucket.interface import PAGE_MAX, OriginObject
from impl.origin.remote.bucket.records import Record
from impl.origin.remote.bucket.signatures import needs_signature
from impl.origin.remote.validation import TAGS_LOST, is_etag, is_time, valid_attributes, valid_content_type
from impl.protocol import versions
from impl.protocol.operations import Condition, Import, Mark, Put, Restored, Write, with_terms
from impl.protocol.origin_fields import OriginTerms
from impl.protocol.retention import NO_LOCK, lock_of

IMPORTED_START: Final = SYSTEM_START + "imported/"
"""The path prefix of the registers that hold each origin's `ImportProgress`. The origin's id follows it."""
WAIT_S: Final = 10.0
"""The maximum time for which a request waits for versions that are being imported."""
POLL_S: Final = 0.2


class ImportProgress(msgspec.Struct, frozen=True):
    """The progress of a recovered site's pass that imports all version records from one origin.

    Attributes:
        after: The key after which the pass continues, or None between passes.
        records: The number of records that the pass has handled.
        failure: The reason why a record could not be imported, or "".
        is_done: Whether a pass has ended without a failure.
    """

    after: str | None = None
    records: int = 0
    failure: str = ""
    is_done: bool = False


class Importer:
    """The component with which a recovered site imports the versions that its predecessor left at origins.

    Each method may raise NoQuorum and OriginError.
    """

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        reader: Reader,
        coordinator: Coordinator,
        uploads: Uploads,
        pages: Pages,
    ) -> None:
        self._pages = pages
        self._context = context
        self._clock = context.clock
        self._id_base = context.settings.site.id_base
        self._resolver = resolver
        self._reader = reader
        self._coordinator = coordinator
        self._uploads = uploads
        self._done: set[str] = set()
        self._imported_to: OrderedDict[tuple[str, str], int | None] = OrderedDict()
        """The lowest version id that `import_versions` has reached, by origin id and path, or None once it has all."""

    async def progress(self, tier: OriginTier) -> ImportProgress:
        """Return how far the import of an origin's version records is. It is always done at an unrecovered site."""
        if not self._id_base or tier.id in self._done:
            return ImportProgress(is_done=True)
        head = await self._reader.head(IMPORTED_START + tier.id)
        progress = msgspec.json.decode(head.body, type=ImportProgress) if head and head.body else ImportProgress()
        if progress.is_done:
            self._done.add(tier.id)
        return progress

    async def sources_of(self, path: str) -> list[OriginTier]:
        """Return a path's origins if any of them may have versions that are not imported yet, and otherwise []."""
        tiers = (await self._resolver.route(path)).sources if self._id_base else []
        progresses = [await self.progress(tier) for tier in tiers]
        return [] if all(each.is_done for each in progresses) else tiers

    async def await_all(self, tier: OriginTier) -> None:
        """Wait until all versions at an origin have been imported. Raises NotReady after WAIT_S."""
        until_s = self._clock.monotonic_s() + WAIT_S
        while not (progress := await self.progress(tier)).is_done:
            if self._clock.monotonic_s() > until_s:
                advice = progress.failure or "try again later"
                raise NotReady(f"versions are being imported from the origin, {progress.records} so far; {advice}")
            await self._clock.sleep(POLL_S)

    async def import_versions(self, path: str) -> None:
        """Import all versions of one object that a lost site has left at its origins.

        Raises NotReady if an origin takes more than WAIT_S. The next call then continues where this one stopped.
        """
        for tier in await self.sources_of(path):
            if (after := self._imported_to.get((tier.id, path), NULL_VERSION)) is not None:
                await self._import_versions(tier, path, after)

    async def _import_versions(self, tier: OriginTier, path: str, after: int) -> None:
        advanced, until_s = self._context.settings.advanced, self._clock.monotonic_s() + WAIT_S
        if len(self._imported_to) >= advanced.grace_timers_max:
            self._imported_to.popitem(last=False)
        async with aclosing(_listed_ids(tier, path, PAGE_MAX, after)) as pages:
            async for ids in pages:
                for first in range(0, len(ids), advanced.job_concurrency):
                    if self._clock.monotonic_s() > until_s:
                        raise NotReady(f"the versions of {path!r} are being imported from the origin; try again")
                    batch = ids[first : first + advanced.job_concurrency]
                    imports = (self.register(version_path(path, each)) for each in batch)
                    for result in await asyncio.gather(*imports, return_exceptions=True):
                        if isinstance(result, BaseException):
                            raise result
                    self._imported_to[tier.id, path] = batch[-1]
        self._imported_to[tier.id, path] = None

    async def register(self, name: str) -> Head | None:
        """Return the head of the version register with the path `name`, or None if there is none.

        A version of a lost site that has no register yet is first imported from its record at the origin.
        """
        for tier in await self.sources_of(name) if version_id_of(name) < self._id_base else ():
            if (head := await self._reader.head(name)) is not None:
                return head
            await self.import_record(tier, tier.key_of(name), with_body=True)
        return await self._reader.head(name)

    async def import_record(self, tier: OriginTier, key: str, *, with_body: bool) -> str:
        """Create the register for the version record at an origin's key, unless the register exists.

        If `with_body` is true, a small body in the record goes to the page cache.

        Returns:
            The path of the version's object, or "" if the record is gone or is not to be imported.

        Raises:
            OriginCorrupted: The record is damaged or invalid.
        """
        until_s = self._clock.monotonic_s() + self._context.settings.shipping.lookup_lifetime_s / 2
        try:
            about, record, body = await tier.read_record(key)
        except NotAtOrigin:
            return ""
        if tier.key_of(name := version_path(record.path, record.id)) != key:
            raise OriginCorrupted(f"the record {key} is that of another version; delete it at the origin")
        route = await self._resolver.route(name)
        if all(source.id != tier.id for source in route.sources) or record.stamp >= self._id_base:
            return ""
        if await self._resolver.is_stale(tier, name, labels.seen(about, self._context.site_name)):
            return ""
        if route.inherited is not None and route.inherited.id != tier.id:  # a record there is newer
            await self.import_record(route.inherited, route.inherited.key_of(name), with_body=with_body)
            if await route.inherited.find(route.inherited.deletion_key(name)):
                return ""
        if not is_time(record.updated_at_ms) or (record.etag and not is_etag(record.etag)):
            raise OriginCorrupted(f"the record {key} has an invalid time or ETag; delete it at the origin")
        site = self._resolver.site
        genuine = await site.authenticated(name, record, record.signature, about.modified_at_ms, is_own=True)
        attributes = valid_attributes(genuine)
        record = replace(record, content_type=valid_content_type(record.content_type), attributes=attributes)
        if with_body and body:
            await self._pages.put(body_at(tier, name, record.name, len(body), is_labelled=True), 0, body)
        change = _import_of(record, None if record.digests else body)
        try:
            await self._coordinator.run(name, with_terms(change, origin=tier.id, origin_etag=about.etag), until_s)
        except LookupExpired:
            raise OriginUnavailable(f"reading {key} at the origin takes too long; try again") from None
        return record.path

    async def head_from_records(
        self, tier: OriginTier, path: str, about: OriginObject | None, plain: labels.Imported | None, is_foreign: bool
    ) -> Write | None:
        """Return the write that rebuilds a path's head from its versions at the origin, or None if it has none.

        If the ordinary object under the path's key is older than the version records, the head is later shipped over
        it.

        Args:
            about, plain: The ordinary object as the origin reports it and as it would be imported, or None.
            is_foreign: Whether another writer has written that object, so that it must not be replaced.
        """
        registers: dict[int, Head] = {}
        for source in (await self._resolver.route(path)).sources:
            registers |= await self._newest(source, path)
        index = VersionIndex(self._id_base, self._id_base, 0, versions.position_in(registers.get(NULL_VERSION)), ())
        if about and plain and _is_ahead(plain, registers):
            return await self._adopting(tier, path, about, plain, index)
        if not registers:
            return None
        version_id, register = max(registers.items(), key=lambda pair: versions.position_in(pair[1]))
        current = versions.version_in(register, version_id)
        is_held = plain and (plain.name == records.name_of(register) if plain.name else plain.etag == current.etag)
        return replace(
            _making(current, Import if is_held else Put),
            restores=Restored(version_id, replace(index, boundary=versions.position_in(register))),
            terms=OriginTerms(origin_etag=about.etag if about and (is_held or not is_foreign) else ""),
        )

    async def _adopting(
        self, tier: OriginTier, path: str, about: OriginObject, plain: labels.Imported, index: VersionIndex
    ) -> Write:
        """Return the write that makes the ordinary object the current version.

        That version has no record yet, so its body is first stored on the cluster's disks.
        """
        fetched = await tier.origin_bucket.get(about.key, 0, plain.stored_bytes or None, if_match=about.etag)
        body = StreamedBody(fetched.chunks, plain.stored_bytes)
        stored = await self._uploads.store(body, *self._context.topology.locate(path), path=path)
        index = replace(index, boundary=plain.version or index.stamp, pending=(Pending(plain.version, index.stamp),))
        described = plain.etag, plain.size_bytes, plain.content_type, plain.updated_at_ms
        return replace(
            _making(Version(plain.version, False, *described, stored.body, stored.parts, plain.attributes), Put),
            restores=Restored(plain.version, index if plain.version else replace(index, null_position=index.stamp)),
            terms=OriginTerms(origin_etag=about.etag),
        )

    async def _newest(self, tier: OriginTier, path: str) -> dict[int, Head]:
        """Return the registers of the null version and of the newest other version, by id, as far as they exist."""
        found: dict[int, Head] = {}
        async with aclosing(_listed_ids(tier, path, 2)) as pages:
            async for ids in pages:
                for version_id in ids:
                    register = await self.register(version_path(path, version_id))
                    if register is not None and not register.deleted:
                        found[version_id] = register
                        if version_id != NULL_VERSION:
                            return found
        return found


async def checked(
    site: SiteRegister, tier: OriginTier, path: str, about: OriginObject, found: labels.Imported
) -> labels.Imported:
    """Return the properties of an object to import, without invalid values and without any that may be forged.

    Raises NoQuorum if the key that verifies signatures cannot be read.
    """
    valid = replace(
        found,
        etag=found.etag if is_etag(found.etag) else about.etag,
        content_type=valid_content_type(found.content_type),
        updated_at_ms=found.updated_at_ms if is_time(found.updated_at_ms) else about.modified_at_ms,
        attributes=valid_attributes(found.attributes),
    )
    if not needs_signature(valid):
        return valid
    is_edited = not about.encryption.startswith(KMS) and tier.has_other_bytes(about.etag, valid.etag, valid.attributes)
    signature = "" if is_edited else about.metadata.get(labels.SIGNATURE, found.signature)
    seen, written_ms = labels.seen(about, site.name), max(about.modified_at_ms, found.recorded_at_ms)
    is_own = (bool(seen.labelled) or seen.is_inherited) and tier.origin.exclusive_since_ms <= about.modified_at_ms
    genuine = await site.authenticated(path, valid, signature, written_ms, is_own=is_own and not is_edited)
    return replace(valid, attributes=genuine)


async def described(tier: OriginTier, path: str, about: OriginObject, site: str) -> labels.Imported:
    """Return the properties with which an origin's ordinary object is to be imported. `site` is this site's name.

    An object that a predecessor of this site has shipped is described exactly as it was there. So is an object whose
    register this site has evicted, except that it keeps the time and the tags that it has at the origin.

    The object's metadata may be forged, so pass the result to `checked`. Raises OriginError if a request fails.
    """
    seen, record, recorded_at_ms = labels.seen(about, site), None, 0
    is_own = bool(seen.labelled) and not seen.name and tier.may_be_own(about.modified_at_ms)
    if (seen.is_inherited or is_own) and seen.record:
        with suppress(NotAtOrigin):  # a late request has brought back a replaced object
            stored, record, _ = await tier.read_record(tier.label_key(path, seen.record))
            recorded_at_ms = stored.modified_at_ms
    found = await labels.imported(tier.origin_bucket, about.key, about)
    if not (seen.is_inherited or is_own):
        return labels.as_foreign(found, about)
    shipped = labels.as_shipped(found, about, record)
    shipped = replace(shipped, recorded_at_ms=recorded_at_ms, signature=record.signature if record else "")
    if seen.is_inherited:
        return shipped
    is_edited = tier.has_other_bytes(about.etag, shipped.etag, shipped.attributes)
    if is_edited or (record and record.size_bytes != found.size_bytes) or labels.has_state(shipped.attributes):
        return found
    attributes = shipped.attributes
    if about.has_tags and not attribute(found.attributes, TAGS_LOST):
        attributes = with_attribute(attributes, labels.TAGS, attribute(found.attributes, labels.TAGS))
    return replace(shipped, attributes=attributes, updated_at_ms=found.updated_at_ms)


def _is_ahead(plain: labels.Imported, registers: dict[int, Head]) -> bool:
    """Return whether the ordinary object has no record yet, and is newer than the versions in these registers."""
    if plain.version != NULL_VERSION:
        return all(versions.position_in(each) < plain.version for each in registers.values())
    null = registers.get(NULL_VERSION)
    if plain.name or not registers or (null is not None and lock_of(null.attributes) is not NO_LOCK):
        return False
    return all(each.updated_at_ms < plain.updated_at_ms and each.etag != plain.etag for each in registers.values())


def _making(version: Version, kind: type[Put]) -> Put | Mark:
    is_versioned = version.id != NULL_VERSION
    if version.marker:
        return Mark(updated_at_ms=version.updated_at_ms, attributes=version.attributes, versioned=is_versioned)
    return kind(
        etag=version.etag,
        size_bytes=version.size_bytes,
        content_type=version.content_type,
        updated_at_ms=version.updated_at_ms,
        body=version.body,
        parts=version.parts,
        attributes=version.attributes,
        versioned=is_versioned,
    )


def _import_of(record: Record, body: bytes | None) -> Write:
    """Return the write that creates a version's register from its record."""
    digest = record.digests[0][1] if len(record.digests) == 1 else ""
    parts = msgspec.json.encode(record.digests).decode() if len(record.digests) > 1 else ""
    about = record.etag, record.size_bytes, record.content_type, record.updated_at_ms
    attributes = with_attribute(with_attribute(record.attributes, ORIGIN_SHA256, digest), ORIGIN_PARTS, parts)
    version = Version(NULL_VERSION, record.marker, *about, body, (), attributes)
    return replace(
        _making(replace(version, marker=False), Import),
        write_id=f"import-{record.stamp}",
        condition=Condition("generation_is", generation=0),
        attributes=versions.attributes_of(version, record.position, record.stamp),
    )


async def _listed_ids(
    tier: OriginTier, path: str, rows: int, after: int | None = None
) -> AsyncGenerator[list[int], None]:
    """Yield pages of the version ids that have records for a path: the null version, and then newest first."""
    token = None if after is None else tier.key_of(version_path(path, after))
    while True:
        page = await tier.origin_bucket.list(tier.folder("versions") + records.folder_of(path), token, rows)
        yield [version_id for each in page.objects if (version_id := records.id_in(each.key)) is not None]
        if (token := page.next_token) is None:
            return
