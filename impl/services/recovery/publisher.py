"""Publishes the sections of the checkpoint, and collects their garbage. Spec: Checkpoint.tla.

Any node may publish. It reads the manifest, then the registers, uploads chunks, and replaces the manifest if its
section is still the one that it read. So a section never goes back in time, whichever requests arrive late.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from impl.base.environment import Clock, Random
from impl.base.errors import BadSeal, CheckpointDamaged, ForeignCheckpoint, KeyUnavailable, OriginChanged, Overloaded
from impl.config.storage import DEFAULT_KEY
from impl.keys.cluster_keys import ClusterKeys
from impl.origin.definition.interface import RoutedNode
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket.outdated import unmark
from impl.origin.remote.bucket.retries import InDoubt
from impl.origin.remote.client.exchange import in_exchange
from impl.protocol.site_events import AbandonOrigin, DeleteSeries, Exchange, LeaveOrigin, ListSeries
from impl.services.recovery import layout
from impl.services.recovery.checkpoint import manifest_in
from impl.services.recovery.layout import CHUNKS, MANIFEST, SETTINGS, CheckpointManifest, Header, Home, Section
from impl.services.recovery.markers import Markers
from impl.services.recovery.record import (
    CheckpointRecord,
    Outdated,
    Published,
    change_record,
    generations_in,
    read_record,
)
from impl.services.recovery.store import SectionReader, SectionWriter, SiteStore
from impl.services.recovery.trace import CheckpointTrace
from impl.tracing.tracer import Tracer

ATTEMPTS_MAX: Final = 16
FOREIGN_AGAIN_S: Final = 60.0
"""The time for which a node does not ask an origin again after finding another site's checkpoint there."""


class Cut(Protocol):
    """A source of consistent snapshots of the registers that belong to one section of the checkpoint.

    The publisher calls `digest` to learn whether the section has changed, and `take` to save it. Both methods must
    report failures as `AmberioError`.
    """

    async def digest(self, record: CheckpointRecord) -> str:
        """Return a string that changes whenever the section's registers do, and never reverts to an earlier value.

        The result is "" if the section has never had any registers.
        """

    async def take(self, record: CheckpointRecord, writer: SectionWriter) -> Section:
        """Upload a consistent snapshot of the registers through `writer`, and return the new section.

        The snapshot must include every change that was made before this call. The caller publishes the section.
        """


@dataclass(frozen=True)
class _Base:
    """The manifest from which the next one is derived, and the etag of the object to replace (None if absent)."""

    manifest: CheckpointManifest
    etag: str | None


class Publisher:
    """The service through which a node reads and updates the checkpoint, the cluster's saved state at an origin.

    Several nodes may publish concurrently. All methods raise `AmberioError` if the cluster or the origin fails.
    """

    def __init__(
        self, node: RoutedNode, resolver: Resolver, keys: ClusterKeys, clock: Clock, random: Random, tracer: Tracer
    ) -> None:
        self._trace = CheckpointTrace(tracer)
        self._node = node
        self._resolver = resolver
        self._keys = keys
        self._clock = clock
        self._random = random
        self._known: _Base | None = None
        self._readers: dict[str, SectionReader] = {}
        self._writers: dict[str, SectionWriter] = {}
        self._replacing = asyncio.Lock()
        self._foreign_until_s: dict[str, float] = {}
        self.damaged: set[str] = set()
        """The names of the sections whose next save must upload everything again, because chunks are damaged."""
        self.manifests = 0
        self.markers = Markers(node, resolver)

    async def locate(self) -> tuple[CheckpointRecord, OriginTier | None]:
        """Return the cluster's record of the checkpoint, and the origin that should hold the checkpoint.

        If the choice of origin has changed, the record is updated first. The origin is None if there is no suitable
        one, or while a recovery is in progress.
        """
        for _ in range(ATTEMPTS_MAX):
            record = await read_record(self._node)
            if record.is_restoring:
                return record, None
            tier = await self._choose(record)
            if (_home_at(tier) if tier else None) != record.home:
                if record.default_origin is not None:
                    await self.markers.mark(record.default_origin)
                await self._move(record.home, tier)
            elif tier and not tier.bucket and record.default_origin is None:  # after a recovery or an upgrade
                await change_record(self._node, partial(_with_default_origin, tier))
            else:
                return record, tier
        raise Overloaded("the origins keep changing; try again")

    async def writable(self) -> list[OriginTier]:
        """Return the writable exclusive origins that this node knows, in order of preference for the checkpoint.

        The default origin comes first, followed by the origins in write-through mode.
        """
        routes = [await self._resolver.route(f"{bucket}/") for bucket in sorted(self._resolver.attached)]
        own = [each.target for each in routes if each.target and each.target.bucket and _is_writable(each.target)]
        return [*filter(None, (self._default(),)), *sorted(own, key=lambda tier: tier.origin.mode != "write_through")]

    async def save(self, name: str, cut: Cut) -> None:
        """Ensure that the checkpoint includes all changes made to the named section before this call.

        Nothing is written if the section is up to date, or if there is no origin for a checkpoint.

        Raises:
            ForeignCheckpoint: The origin holds the checkpoint of another site.
            Overloaded: Every attempt conflicted with a save by another node.
        """
        first: CheckpointManifest | None = None
        for attempt in range(ATTEMPTS_MAX):
            record, tier = await self.locate()
            if tier is None:
                return
            saved = record.published.digests.get(name, "")
            if name not in self.damaged and not record.inherited:
                self._trace.scan(name, digest := await cut.digest(record))
                if saved == digest:
                    return
            base = await self._base(record, tier, may_be_cached=not attempt and name not in self.damaged)
            if first is not None and first.salt == base.manifest.salt:
                # the second successor of what was current during this call was begun during this call
                if base.manifest.section(name).number > first.section(name).number + 1:
                    return await self._note(tier, base.manifest)
            elif attempt:
                first = base.manifest
            if await self._publish(record, tier, base, name, cut):
                return
        raise Overloaded(f"other nodes keep saving the {name}; try again")

    async def complete_until(self, time_ms: int) -> None:
        """Record in the checkpoint that every write acknowledged before `time_ms` has reached its origin."""
        record, tier = await self.locate()
        if tier is not None:
            base = await self._base(record, tier, may_be_cached=True)
            await self._replace(record, tier, base, lambda found: replace(found, complete_until_ms=time_ms))

    async def reader(self, name: str, *, may_be_cached: bool) -> SectionReader | None:
        """Return a loaded reader for a published section, or None if there is no origin for a checkpoint.

        If `may_be_cached` is true, the manifest that this node last saw may be used without asking the origin.
        """
        record, tier = await self.locate()
        if tier is None:
            return None
        return await self._reader(tier, (await self._base(record, tier, may_be_cached=may_be_cached)).manifest, name)

    async def require_current(self) -> None:
        """Check that the manifest at the origin is this site's, and is not older than the last one published.

        Raises:
            ForeignCheckpoint: The manifest belongs to another site, or to a successor of this one.
            CheckpointDamaged: The manifest is missing or damaged, or an earlier one was put back.
        """
        record, tier = await self.locate()
        if tier is not None:
            manifest = manifest_in((await store_of(tier).manifest())[0], self._keys.keys)
            if manifest.site != record.site or manifest.epoch > record.epoch:
                raise _foreign(tier)
            if manifest.sequence < record.published.sequence:
                raise CheckpointDamaged(f"{MANIFEST} is older than the last one that was saved")

    async def collect_garbage(self) -> None:
        """Delete the chunks that neither the current nor a future manifest needs (spec: `CollectChunks`)."""
        record, tier = await self.locate()
        if tier is None or not record.published.digests:
            return
        # before the manifest is read: a series that begins later is no garbage
        keys = await self._list_chunks(tier)
        manifest = (await self._base(record, tier, may_be_cached=False)).manifest
        garbage = [key for key in keys if manifest.sections and not key.startswith(manifest.series)]
        readers = [await self._reader(tier, manifest, name) for name in manifest.sections]
        for reader in readers:
            needed = reader.chunks()
            for key in (key for key in keys if key.startswith(reader.prefix) and key not in needed):
                if not layout.may_be_published_later(key.removeprefix(reader.prefix), reader.section):
                    garbage.append(key)
        self._trace.collect(manifest, readers, garbage)
        await store_of(tier).delete(garbage)

    async def point(self, other: OriginTier) -> None:
        """Store a pointer to the checkpoint's origin at the origin `other`, unless it already has one.

        The pointer replaces any earlier checkpoint of this site there.
        """
        record, tier = await self.locate()
        if tier is None or not record.published.digests or other.id in (tier.id, *record.pointers):
            return
        await self.vacate(other, url_of(tier))
        await change_record(
            self._node, lambda now: replace(now, pointers=(*now.pointers, other.id)) if now.home == record.home else now
        )

    async def replace_outdated(self, outdated: Outdated, current: OriginTier) -> None:
        """Replace an outdated checkpoint with a pointer to `current`, which must already have every section.

        If its origin was abandoned or made read-only, the outdated checkpoint stays, with the marker of outdated.py.
        """
        tiers = (await self._resolver.route(f"{outdated.home.bucket}/")).tiers
        writable = [tier for tier in tiers if _home_at(tier) == outdated.home and _is_writable(tier)]
        for tier in writable:
            try:
                await self.vacate(tier, url_of(current))
            except (OriginChanged, InDoubt):  # another node's pointer, or a late manifest, came first
                await self.vacate(tier, url_of(current))
        if not writable:
            self._trace.origin(AbandonOrigin, outdated.home.origin_id)
        await change_record(
            self._node, lambda now: replace(now, outdated=tuple(each for each in now.outdated if each != outdated))
        )

    async def vacate(self, other: OriginTier, moved_to: str = "") -> None:
        """Remove this site's old checkpoint or pointer from the origin `other`.

        Nothing is done if that origin holds the current checkpoint, or the checkpoint of another site.

        Args:
            moved_to: The URL of the checkpoint's current origin, to be left as a pointer, or "" to leave none.
        """
        store = store_of(other)
        chunks, (stored, etag) = await self._list_chunks(other), await store.manifest()
        record = await read_record(self._node)
        if record.home == _home_at(other):
            return
        if etag is not None and not _is_ours(layout.header_in(stored), record):
            self._trace.vacate(other.id, None)
            return
        if etag is None and other.origin.is_detaching:  # the detach may have cleaned up already
            moved_to = ""
        at_origin = None
        if moved_to:
            pointer = Header(layout.FORMAT, record.site, record.epoch, moved_to=moved_to)
            with in_exchange(exchange := self._trace.new_exchange()):
                written = await store.replace_manifest(msgspec.json.encode(pointer), etag)
            at_origin = Exchange(exchange, other.prefix + MANIFEST, written, etag or "*")
        elif etag is not None:
            await store.origin_bucket.delete(store.prefix + MANIFEST, if_match=etag)
        self._trace.vacate(other.id, at_origin)
        self._trace.series(DeleteSeries, other.id, chunks)
        await store.delete(chunks)

    async def _list_chunks(self, tier: OriginTier) -> list[str]:
        keys = list(await store_of(tier).sizes(CHUNKS))
        self._trace.series(ListSeries, tier.id, keys)
        return keys

    def _default(self) -> OriginTier | None:
        tier = self._resolver.default
        return tier if tier is not None and (_is_writable(tier) or self._node.log_name) else None

    async def _choose(self, record: CheckpointRecord) -> OriginTier | None:
        if record.home and record.home.bucket and (record.lacks_extents or self._default() is None):
            route = await self._resolver.route(f"{record.home.bucket}/")
            if record.lacks_extents and (same := [tier for tier in route.tiers if _home_at(tier) == record.home]):
                return same[0]
            if route.target and route.target.bucket and _is_writable(route.target):
                return route.target
        return self._default() or next(iter(await self.writable()), None)

    async def _move(self, before: Home | None, tier: OriginTier | None) -> None:
        site, home = (await self._resolver.site.identity()).lineage, _home_at(tier) if tier else None

        def edit(found: CheckpointRecord) -> CheckpointRecord:
            if found.home != before:
                return found
            if before:
                self._trace.origin(LeaveOrigin, before.origin_id)
            if before and not before.bucket:
                self._trace.origin(AbandonOrigin, before.origin_id)
            if before and (before.bucket or not home or home.bucket):  # a default origin may be a copy of the last
                found = replace(found, lacks_extents=False, inherited=b"")
            last = found.published
            left = [Outdated(before, last.generations, last.series)] if before and before.bucket else []
            found = replace(found, outdated=tuple(each for each in (*found.outdated, *left) if each.home != home))
            found = replace(found, default_origin=tier.origin if tier and not tier.bucket else None)
            nothing = Published(last.sequence)
            return replace(found, site=site, home=home, published=nothing, pointers=(), verified_ms=0, problems=())

        await change_record(self._node, edit)

    async def _base(self, record: CheckpointRecord, tier: OriginTier, *, may_be_cached: bool) -> _Base:
        """Return the origin's manifest, or a new, empty one if it is missing or unusable (spec: `ReadManifest`)."""
        known = self._known if may_be_cached and (record.published.digests or record.inherited) else None
        if known and known.manifest.home == record.home and known.manifest.sequence >= record.published.sequence:
            return known
        if self._clock.monotonic_s() < self._foreign_until_s.get(tier.id, 0):
            raise _foreign(tier)
        with in_exchange(exchange := self._trace.new_exchange()):
            stored, etag = await store_of(tier).manifest()
        header = layout.header_in(stored)
        if etag is not None and not (_is_ours(header, record) if header else record.published.sequence):
            self._foreign_until_s[tier.id] = self._clock.monotonic_s() + FOREIGN_AGAIN_S
            raise _foreign(tier)
        manifest = await self._opened(header, record) if header and header.sealed else None
        if manifest is None and record.lacks_extents:
            raise CheckpointDamaged(f"{MANIFEST} is damaged, and volumes still need it; restore it at the origin")
        if manifest is None or manifest.sequence < record.published.sequence:
            await self._forget(record)
        if manifest is None:
            salt = bytes.fromhex(self._random.token() + self._random.token())
            manifest = CheckpointManifest(site=record.site, epoch=record.epoch, home=_home_at(tier), salt=salt)
        sequence = max(manifest.sequence, record.published.sequence)
        self._known = _Base(replace(manifest, epoch=record.epoch, home=_home_at(tier), sequence=sequence), etag)
        at_origin = Exchange(exchange, tier.prefix + MANIFEST, etag, None) if header or etag is None else None
        is_rewound = manifest.series == record.published.series and manifest.sequence < sequence
        self._trace.read(self._known.manifest, at_origin, is_rewound=is_rewound)
        return self._known

    async def _opened(self, header: Header, record: CheckpointRecord) -> CheckpointManifest | None:
        if header.epoch < record.epoch:  # a late request of the lost site may have replaced what was restored
            return manifest_in(record.inherited, self._keys.keys) if record.inherited else None
        try:
            return layout.open_manifest(header, self._keys.keys)
        except BadSeal:
            return None
        except KeyUnavailable:
            self._keys.require(await self._keys.canary())
            return None  # its key was abandoned

    async def _forget(self, record: CheckpointRecord) -> None:
        """Clear the record of which sections are published, because the origin turned out not to have them."""

        def edit(found: CheckpointRecord) -> CheckpointRecord:
            if found.home != record.home:
                raise Overloaded("the checkpoint has just moved to another origin; try again")
            nothing = Published(found.published.sequence, series=found.published.series)
            return replace(found, published=nothing) if found.published == record.published else found

        await change_record(self._node, edit)

    async def _reader(self, tier: OriginTier, manifest: CheckpointManifest, name: str) -> SectionReader:
        new, old = SectionReader(store_of(tier), manifest, name), self._readers.get(name)
        if old is not None and (old.store, old.prefix, old.section) == (new.store, new.prefix, new.section):
            return old
        written = self._writers[name].pages if name in self._writers else {}
        self._readers[name] = await new.load(written | (old.pages if old else {}))
        return new

    async def _writer(self, tier: OriginTier, manifest: CheckpointManifest, name: str) -> SectionWriter:
        base = SectionReader(store_of(tier), manifest, name)
        try:
            base = base if name in self.damaged else await self._reader(tier, manifest, name)
        except CheckpointDamaged:
            self.damaged.add(name)
        if name not in self._writers or self._writers[name].base is not base:
            self._writers[name] = SectionWriter(base, self._node.advanced.job_page_rows)
        return self._writers[name]

    async def _publish(self, record: CheckpointRecord, tier: OriginTier, base: _Base, name: str, cut: Cut) -> bool:
        """Snapshot, upload and publish one section. Return False if another node has replaced the section first.

        The spec actions are `TakeSection` and `UploadSection`.
        """
        await self._keys.sealing_key(DEFAULT_KEY)  # so that the saved canary has it
        await self._resolver.site.create_label_key()  # so that it is saved before any label needs it
        await self._resolver.site.signed_since()  # so that no section of this format lacks it
        if base.etag and not (record.published.digests or record.inherited):  # back at a former home
            await unmark(tier.origin_bucket, tier.prefix, record.epoch, tier.id)
        writer = await self._writer(tier, base.manifest, name)
        self._trace.take(base.manifest, writer.base)
        section = replace(await cut.take(await read_record(self._node), writer), format=layout.FORMAT)
        self._trace.upload(base.manifest, writer, section)

        def edit(found: CheckpointManifest) -> CheckpointManifest | None:
            if (found.salt, found.section(name)) != (writer.base.salt, writer.base.section):
                return None
            return replace(found, sections=found.sections | {name: section})

        if (manifest := await self._replace(record, tier, base, edit)) is None:
            return False
        await self._reader(tier, manifest, name)
        if not writer.base.registers:
            self.damaged.discard(name)
        del self._writers[name]
        return True

    async def _replace(
        self,
        record: CheckpointRecord,
        tier: OriginTier,
        base: _Base,
        edit: Callable[[CheckpointManifest], CheckpointManifest | None],
    ) -> CheckpointManifest | None:
        async with self._replacing:
            if self._known is not None and self._known.manifest.salt == base.manifest.salt:
                base = max(base, self._known, key=lambda each: each.manifest.sequence)
            for _ in range(ATTEMPTS_MAX):
                if (edited := edit(base.manifest)) is None:
                    return None
                if SETTINGS not in edited.sections:
                    raise Overloaded("the settings are not saved yet; try again")
                manifest = replace(
                    edited,
                    sequence=edited.sequence + 1,
                    written_ms=self._clock.now_ms(),
                    outdated=tuple(each.home for each in record.outdated),
                )
                stored = layout.seal_manifest(manifest, await self._keys.sealing_key(DEFAULT_KEY))
                try:
                    with in_exchange(exchange := self._trace.new_exchange()):
                        self._known = _Base(manifest, await store_of(tier).replace_manifest(stored, base.etag))
                except (OriginChanged, InDoubt):
                    base = await self._base(record, tier, may_be_cached=False)
                    continue
                at_origin = Exchange(exchange, tier.prefix + MANIFEST, self._known.etag, base.etag or "*")
                self._trace.publish(base.manifest, manifest, at_origin)
                self.manifests += 1
                await self._note(tier, manifest)
                return manifest
        raise Overloaded("other nodes keep replacing the checkpoint; try again")

    async def _note(self, tier: OriginTier, manifest: CheckpointManifest) -> None:
        """Update the cluster's record with a manifest that is known to be published (spec: `NoteManifest`)."""
        settings = (await self._reader(tier, manifest, SETTINGS)).registers
        published = Published(
            manifest.sequence,
            {name: section.digest for name, section in manifest.sections.items()},
            {name: section.taken_ms for name, section in manifest.sections.items()},
            generations_in(settings.values(), manifest.epoch),
            manifest.complete_until_ms,
            manifest.series,
        )
        self._trace.note(manifest, published.generations)

        def edit(found: CheckpointRecord) -> CheckpointRecord:
            if found.home != manifest.home:
                raise Overloaded("the checkpoint has just moved to another origin; try again")
            is_newer = found.published.sequence <= manifest.sequence
            return replace(found, published=published, inherited=b"") if is_newer else found

        await change_record(self._node, edit)


def store_of(tier: OriginTier) -> SiteStore:
    """Return the `SiteStore` that reads and writes the checkpoint's objects at an origin."""
    return SiteStore(tier.origin_bucket, tier.prefix)


def url_of(tier: OriginTier) -> str:
    """Return an origin's URL or directory, in the form that `amberio recover` accepts."""
    return tier.origin.location.directory or tier.origin.location.url


def _is_writable(tier: OriginTier) -> bool:
    return (bool(tier.bucket) or tier.origin.modes != {"none"}) and not tier.origin.is_read_only


def _home_at(tier: OriginTier) -> Home:
    return Home(tier.id, tier.bucket)


def _with_default_origin(tier: OriginTier, record: CheckpointRecord) -> CheckpointRecord:
    return replace(record, default_origin=tier.origin) if record.home == _home_at(tier) else record


def _is_ours(header: Header | None, record: CheckpointRecord) -> bool:
    return header is not None and header.site == record.site and header.epoch <= record.epoch


def _foreign(tier: OriginTier) -> ForeignCheckpoint:
    return ForeignCheckpoint(
        f"{url_of(tier)} has the state of another site, which is not replaced; use `amberio recover`, or delete "
        f"{MANIFEST} there to give that site up"
    )
