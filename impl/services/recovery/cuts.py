"""Reads the sections of a checkpoint from a running cluster, each in a consistent state. See `Cut` in publisher.py."""

import hashlib
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.environment import Clock
from impl.base.errors import ChecksumMismatch, Overloaded, ReplacedMeanwhile
from impl.base.model import BUCKETS_START, Head, attribute
from impl.components.lakehouse.catalog import store as catalog
from impl.components.lakehouse.catalog.files import SCHEME
from impl.components.volumes.catalog import CATALOG, Volume, VolumeCatalog
from impl.components.volumes.log.journal import Journal
from impl.components.volumes.log.objects import OBJECTS_START, VolumeObjects, each
from impl.config.storage import DEFAULT_KEY
from impl.keys.cluster_keys import CANARY, Canary, ClusterKeys
from impl.node.interface import ObjectNode
from impl.origin.definition import ATTRIBUTE, Origin, StoredKey, origin_of
from impl.origin.exclusive.backlog import Backlogs
from impl.origin.exclusive.resolver import Resolver
from impl.origin.interface import RoutedNode
from impl.services.buckets.transfers import TransferStatus
from impl.services.recovery.contents import SAVED, section_of
from impl.services.recovery.layout import CONFIGURATION, SETTINGS, Configuration, SavedRegister, Section
from impl.services.recovery.record import CheckpointRecord, add_warehouse
from impl.services.recovery.store import SectionWriter
from impl.services.registers import live_head, whole_body

ATTEMPTS_MAX: Final = 20
TRANSFER_POLL_S: Final = 0.5
RESUMED_MIN: Final = 64
"""From this many new objects of volumes, one list of what an interrupted upload has left is worth its cost."""


@dataclass(frozen=True)
class SettingsCut:
    """Buckets, accounts, keys and shares. The digest has a word for the registers, and one for the configuration."""

    node: ObjectNode
    keys: ClusterKeys
    clock: Clock
    configuration: Callable[[], Configuration]

    async def digest(self, record: CheckpointRecord) -> str:
        return self._digest(record, await self._heads(), self.configuration())

    async def take(self, record: CheckpointRecord, writer: SectionWriter) -> Section:
        before = None
        for _ in range(ATTEMPTS_MAX):
            taken_ms, configuration, heads = self.clock.now_ms(), self.configuration(), await self._heads()
            saved = await _saved(self.node, writer, record, {path: heads[path] for path in heads if path != CANARY})
            if heads == before or all(path in saved for one in saved.values() for path in _origin_keys(one)):
                # the canary comes last: a key is in it before it seals anything
                saved[CANARY] = _retired(await _read(self.node, record, CANARY), record, taken_ms)
                saved[CONFIGURATION] = await writer.stored(
                    SavedRegister(CONFIGURATION, "", "", msgspec.json.encode(configuration))
                )
                return await writer.finish(saved.values(), self._digest(record, heads, configuration), taken_ms)
            before = heads
        raise Overloaded("the credentials of origins keep changing; try again")

    async def _heads(self) -> dict[str, Head]:
        heads: dict[str, Head] = {}
        for prefix in (prefix for prefix, section in SAVED.items() if section == SETTINGS):
            heads |= await listed(self.node, prefix)
        return {path: head for path, head in heads.items() if section_of(path) == SETTINGS}

    def _digest(self, record: CheckpointRecord, heads: dict[str, Head], configuration: Configuration) -> str:
        own = configuration, self.keys.keys.current[DEFAULT_KEY].key_id, record.retired_keys
        return f"{_digest(record, _generations(heads))} {_digest(record, own)}"


@dataclass(frozen=True)
class TablesCut:
    """The catalog of a bucket between two transactions, once the origin has the files that it names."""

    node: RoutedNode
    resolver: Resolver
    backlogs: Backlogs
    transfers: TransferStatus
    resolve_intent: Callable[[str], Awaitable[None]]
    clock: Clock
    bucket: str

    async def digest(self, record: CheckpointRecord) -> str:
        if "none" in await self.modes():
            return ""
        return _digest(record, _generations(heads)) if (heads := await self._heads()) else ""

    async def modes(self) -> set[str]:
        """As `modes_in`; but `none` while the bucket's origin lacks files that it had before, or gets no new ones."""
        origin = origin_of(await self.node.head(BUCKETS_START + self.bucket))
        return {"none"} if origin and origin.is_partial else await modes_in(self.node, self.resolver, self.bucket)

    async def take(self, record: CheckpointRecord, writer: SectionWriter) -> Section:
        bucket, modes = await self.node.head(BUCKETS_START + self.bucket), await self.modes()
        if "none" in modes:  # its tables would come back without their files
            return await writer.finish((), "", self.clock.now_ms())
        route = f"{bucket and _revision(record, bucket)} {sorted(modes)}"
        while not writer.base.registers and not origin_of(bucket) and await self.transfers.progress(""):
            await self.clock.sleep(TRANSFER_POLL_S)
        await add_warehouse(self.node, self.bucket)
        has_backlog = "write_back" in modes or route != writer.base.section.route
        for _ in range(ATTEMPTS_MAX):
            before = await self.backlogs.overtaken(self.bucket) if has_backlog else None
            taken_ms, heads = self.clock.now_ms(), await self._heads()
            if intents := [path for path, head in heads.items() if catalog.has_intent(head)]:
                await each(self.resolve_intent, intents)
                continue
            saved, generations = await _saved(self.node, writer, record, heads), _generations(heads)
            if _generations(await self._heads()) != generations:
                continue
            if "log" in modes:
                await self.node.await_log_shipped()
            # a file that was deleted before it was shipped never arrives, and a later commit may have released it
            may_lack_files = has_backlog and await self._await_files(heads.values()) != before
            if not may_lack_files or _generations(await self._heads()) == generations:
                digest = _digest(record, generations) if heads else ""
                return replace(await writer.finish(saved.values(), digest, taken_ms), route=route)
        raise Overloaded(f"the tables of {self.bucket} change faster than they can be saved")

    async def _await_files(self, heads: Iterable[Head]) -> dict[str, int]:
        locations = filter(None, (attribute(head.attributes, "location") for head in heads))
        needed = tuple(f"{location.removeprefix(SCHEME)}/" for location in locations)
        return {node: state.overtaken for node, state in (await self.backlogs.drain(self.bucket, needed)).items()}

    async def _heads(self) -> dict[str, Head]:
        return await listed(self.node, f"{catalog.START}{self.bucket}/")


@dataclass(frozen=True)
class VolumesCut:
    """Each volume as of one record of its journal, with its snapshots, and attached to no node."""

    catalog: VolumeCatalog

    async def digest(self, record: CheckpointRecord) -> str:
        revision, volumes = await self.catalog.read_with_revision()
        numbers = [(await Journal(self.catalog.backing, volume.home).last()).seq for volume in volumes.values()]
        return _digest(record, (revision, numbers)) if revision else ""

    async def take(self, record: CheckpointRecord, writer: SectionWriter) -> Section:
        for _ in range(ATTEMPTS_MAX):
            revision, volumes = await self.catalog.read_with_revision()
            try:
                if section := await self._take(record, writer, revision, list(volumes.values())):
                    return section
            except (ChecksumMismatch, ReplacedMeanwhile):
                if (await self.catalog.read_with_revision())[0] == revision:  # a collector changes it first
                    raise
        raise Overloaded("the volumes change faster than they can be saved")

    async def _take(
        self, record: CheckpointRecord, writer: SectionWriter, revision: int, volumes: list[Volume]
    ) -> Section | None:
        taken_ms, journals = self.catalog.clock.now_ms(), [Journal(self.catalog.backing, one.home) for one in volumes]
        await each(Journal.load, journals)
        if (await self.catalog.read_with_revision())[0] != revision:
            return None
        detached = msgspec.json.encode([replace(volume, holder=None, epoch=volume.epoch + 1) for volume in volumes])
        small = [SavedRegister(CATALOG, "", str(revision), detached)]
        objects: dict[str, VolumeObjects] = {}
        seen: set[str] = set()
        for volume, journal in zip(volumes, journals, strict=True):
            small += [SavedRegister(path, "", str(value.tag), value.body) for path, value in journal.ring().items()]
            for name in await self._names(volume, journal, seen):
                objects[f"{OBJECTS_START}{volume.home.family}/{name}"] = journal.tree.objects

        async def read(path: str) -> SavedRegister:
            return SavedRegister(path, "", "1", await objects[path].get(path.rpartition("/")[2]))

        if len(objects.keys() - writer.base.registers.keys()) >= RESUMED_MIN:
            await writer.resume()
        saved = await each(lambda path: writer.add(path, "", partial(read, path)), sorted(objects))
        digest = _digest(record, (revision, [journal.seq for journal in journals])) if revision else ""
        return await writer.finish((*saved, *await each(writer.stored, small if revision else [])), digest, taken_ms)

    async def _names(self, volume: Volume, journal: Journal, seen: set[str]) -> set[str]:
        names = {volume.snapshots, *(run.extent for run in journal.tail)}
        for root in (journal.root, *(snapshot.root for snapshot in (await self.catalog.snapshots(volume)).values())):
            async for name, page in journal.tree.pages(root, seen):
                names |= {name, *(run.extent for run in page.runs)}
        return names - {""}


async def modes_in(node: RoutedNode, resolver: Resolver, bucket: str) -> set[str]:
    """How the objects of a bucket reach an origin: the exclusive modes, `none`, `shared` or `log`. Raises NoQuorum."""
    if node.is_logged(BUCKETS_START + bucket):
        return {"log"}
    origin = origin_of(await node.head(BUCKETS_START + bucket)) if resolver.bucket_of(f"{bucket}/") else None
    if origin is not None and origin.is_shared:
        return {"shared"}
    if (tier := (await resolver.route(start := f"{bucket}/")).target) is None:
        return {"none"}
    return {tier.mode_of(start), *(rule.mode for rule in tier.settings.rules if rule.prefix.startswith(start))}


async def listed(node: ObjectNode, prefix: str) -> dict[str, Head]:
    """The heads with a prefix. With tombstones, two equal results mean that nothing has changed in between."""
    heads: dict[str, Head] = {}
    after = None
    while True:
        page = await node.list(prefix, node.advanced.list_page_paths, after, include_deleted=True)
        heads.update(page.items)
        if (after := page.next_after) is None:
            return heads


async def _saved(
    node: ObjectNode, writer: SectionWriter, record: CheckpointRecord, heads: dict[str, Head]
) -> dict[str, SavedRegister]:
    """The entries for listed registers, each as listed or newer."""

    async def add(path: str) -> SavedRegister:
        return await writer.add(path, _revision(record, heads[path]), partial(_read, node, record, path))

    saved = await each(add, [path for path, head in heads.items() if not head.deleted])
    return {one.path: one for one in saved if one.revision}


async def _read(node: ObjectNode, record: CheckpointRecord, path: str) -> SavedRegister:
    """Without a revision if it is deleted."""
    if (head := await live_head(node, path)) is None:
        return SavedRegister(path, "", "", b"")
    body = await whole_body(node, path, head)
    return SavedRegister(path, _revision(record, head), head.etag or "", body, head.content_type, head.attributes)


def _origin_keys(saved: SavedRegister) -> list[str]:
    if not saved.path.startswith(BUCKETS_START) or not (text := attribute(saved.attributes, ATTRIBUTE)):
        return []
    origin = msgspec.json.decode(text, type=Origin)
    return [one.credentials.path for one in (origin, origin.previous) if one and isinstance(one.credentials, StoredKey)]


def _retired(saved: SavedRegister, record: CheckpointRecord, now_ms: int) -> SavedRegister:
    """The canary as it will be once this checkpoint is published, so that a recovery does not ask for those keys."""
    assert isinstance(saved.body, bytes)
    canary = msgspec.json.decode(saved.body, type=Canary)
    for key_id in record.retired_keys:
        if canary[key_id].state == "retiring":
            canary[key_id] = replace(canary[key_id], state="retired", retired_ms=now_ms)
    return replace(saved, body=msgspec.json.encode(canary))


def _revision(record: CheckpointRecord, head: Head) -> str:
    """A cluster that is restored from a backup uses generations again, but at other times."""
    return f"{record.epoch} {head.generation} {head.updated_at_ms}"


def _generations(heads: dict[str, Head]) -> dict[str, int]:
    return {path: head.generation for path, head in heads.items()}


def _digest(record: CheckpointRecord, value: object) -> str:
    return hashlib.sha256(msgspec.json.encode((record.epoch, value))).hexdigest()[:32]
