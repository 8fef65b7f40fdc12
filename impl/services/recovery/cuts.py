"""The cut (consistent snapshot) of the checkpoint's settings, and functions that the cuts of components share."""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.base.concurrency import each
from impl.base.environment import Clock
from impl.base.errors import Overloaded
from impl.base.model import (
    BUCKETS_START,
    Head,
    attribute,
    with_attribute,
)
from impl.config.storage import DEFAULT_KEY
from impl.keys.cluster_keys import CANARY, Canary, ClusterKeys
from impl.node.interface import ObjectNode
from impl.origin.definition.interface import RoutedNode
from impl.origin.definition.origin import ATTRIBUTE, Origin, StoredKey, encode, origin_of
from impl.origin.exclusive.resolver import Resolver
from impl.services.recovery.contents import SAVED, section_of
from impl.services.recovery.layout import CONFIGURATION, SETTINGS, Configuration, SavedRegister, Section
from impl.services.recovery.record import CheckpointRecord
from impl.services.recovery.store import SectionWriter
from impl.services.registers import live_head, whole_body

ATTEMPTS_MAX: Final = 20


@dataclass(frozen=True)
class SettingsCut:
    """The `Cut` that saves the checkpoint's settings: buckets, accounts, keys, shares and the configuration.

    Its digest consists of two words. The first covers the registers, and the second this node's configuration.
    """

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
            saved = await save_registers(
                self.node, writer, record, {path: heads[path] for path in heads if path != CANARY}
            )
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
        return f"{digest_of(record, generations_of(heads))} {digest_of(record, own)}"


async def modes_in(node: RoutedNode, resolver: Resolver, bucket: str) -> set[str]:
    """Return the set of modes by which a bucket's objects reach an origin.

    The result is {"log"}, {"shared"}, or any of "write_through", "write_back" and "none", because modes can differ by
    prefix. A bucket without any origin gives {"none"}.

    Raises:
        NoQuorum: The bucket cannot be read.
    """
    if node.is_logged(BUCKETS_START + bucket):
        return {"log"}
    origin = origin_of(await node.head(BUCKETS_START + bucket)) if resolver.bucket_of(f"{bucket}/") else None
    if origin is not None and origin.is_shared:
        return {"shared"}
    if (tier := (await resolver.route(start := f"{bucket}/")).target) is None:
        return {"none"}
    return {*tier.modes_below(start)}


async def catalog_modes(node: RoutedNode, resolver: Resolver, bucket: str) -> set[str]:
    """Return the set of modes by which the files of a bucket's tables reach an origin.

    The result is that of `modes_in`, except that it is {"none"} while the origin lacks files or gets no new ones.
    """
    origin = origin_of(await node.head(BUCKETS_START + bucket))
    return {"none"} if origin and origin.is_partial else await modes_in(node, resolver, bucket)


async def listed(node: ObjectNode, prefix: str) -> dict[str, Head]:
    """Return the heads of all paths with a prefix, by path, including tombstones.

    Because tombstones are included, two equal results mean that nothing changed between the calls.
    """
    heads: dict[str, Head] = {}
    after = None
    while True:
        page = await node.list(prefix, node.advanced.list_page_paths, after, include_deleted=True)
        heads.update(page.items)
        if (after := page.next_after) is None:
            return heads


async def save_registers(
    node: ObjectNode, writer: SectionWriter, record: CheckpointRecord, heads: dict[str, Head]
) -> dict[str, SavedRegister]:
    """Add the live registers among `heads` to a checkpoint section, and return their entries by path.

    Each entry is at least as new as its listed head. A register that turns out to have been deleted is omitted.
    """

    async def add(path: str) -> SavedRegister:
        return await writer.add(path, revision_of(record, heads[path]), partial(_read, node, record, path))

    saved = await each(add, [path for path, head in heads.items() if not head.deleted])
    return {one.path: one for one in saved if one.revision}


async def _read(node: ObjectNode, record: CheckpointRecord, path: str) -> SavedRegister:
    """Read a register with its whole body, as a checkpoint entry. The revision is "" if it does not exist."""
    if (head := await live_head(node, path)) is None:
        return SavedRegister(path, "", "", b"")
    body = await whole_body(node, path, head)
    attributes = head.attributes
    if path.startswith(BUCKETS_START) and (origin := origin_of(head)) and origin.is_transferred:
        # The former origin is being released, so a recovery must not depend on it.
        attributes = with_attribute(attributes, ATTRIBUTE, encode(after) if (after := origin.after_transfer) else "")
    return SavedRegister(path, revision_of(record, head), head.etag or "", body, head.content_type, attributes)


def _origin_keys(saved: SavedRegister) -> list[str]:
    if not saved.path.startswith(BUCKETS_START) or not (text := attribute(saved.attributes, ATTRIBUTE)):
        return []
    origin = msgspec.json.decode(text, type=Origin)
    return [one.credentials.path for one in (origin, origin.previous) if one and isinstance(one.credentials, StoredKey)]


def _retired(saved: SavedRegister, record: CheckpointRecord, now_ms: int) -> SavedRegister:
    """Return the canary's entry with the master keys in `record.retired_keys` marked as retired.

    The keys are retired once this checkpoint is published, so a recovery must not ask for them.
    """
    assert isinstance(saved.body, bytes)
    canary = msgspec.json.decode(saved.body, type=Canary)
    for key_id in record.retired_keys:
        if canary[key_id].state == "retiring":
            canary[key_id] = replace(canary[key_id], state="retired", retired_ms=now_ms)
    return replace(saved, body=msgspec.json.encode(canary))


def revision_of(record: CheckpointRecord, head: Head) -> str:
    """Return a string that identifies one state of a register: the site's epoch, the generation and the time.

    The time is included because a restored cluster reuses generations.
    """
    return f"{record.epoch} {head.generation} {head.updated_at_ms}"


def generations_of(heads: dict[str, Head]) -> dict[str, int]:
    """Return the generation of each head, by its path."""
    return {path: head.generation for path, head in heads.items()}


def digest_of(record: CheckpointRecord, value: object) -> str:
    """Return a section's digest: a hash of the site's epoch and of `value`, which must identify the section's state."""
    return hashlib.sha256(msgspec.json.encode((record.epoch, value))).hexdigest()[:32]
