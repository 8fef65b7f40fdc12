"""Reads the catalog of a bucket for the checkpoint, in a consistent state. Spec: Checkpoint.tla."""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from impl.base.concurrency import each
from impl.base.environment import Clock
from impl.base.errors import Overloaded
from impl.base.model import (
    BUCKETS_START,
    CATALOGS_START,
    Head,
    Rank,
    attribute,
)
from impl.components.lakehouse.catalog import store as catalog
from impl.components.lakehouse.catalog.files import SCHEME
from impl.origin.definition.interface import RoutedNode
from impl.origin.definition.origin import origin_of
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.order.backlog import Backlogs
from impl.services.buckets.transfers import TransferStatus
from impl.services.recovery.cuts import (
    ATTEMPTS_MAX,
    catalog_modes,
    digest_of,
    generations_of,
    listed,
    revision_of,
    save_registers,
)
from impl.services.recovery.layout import Section
from impl.services.recovery.record import CheckpointRecord, add_warehouse
from impl.services.recovery.store import SectionWriter

TRANSFER_POLL_S: Final = 0.5


@dataclass(frozen=True)
class TablesCut:
    """Saves the Iceberg catalog of one bucket in the checkpoint, from which a lost site is recovered.

    The saved state contains no partial transaction, and is finished only when the origin has the files that it names.
    """

    node: RoutedNode
    resolver: Resolver
    backlogs: Backlogs
    transfers: TransferStatus
    resolve_intent: Callable[[str], Awaitable[None]]
    clock: Clock
    bucket: str

    async def digest(self, record: CheckpointRecord) -> str:
        if "none" in await catalog_modes(self.node, self.resolver, self.bucket):
            return ""
        return digest_of(record, generations_of(heads)) if (heads := await self._heads()) else ""

    async def take(self, record: CheckpointRecord, writer: SectionWriter) -> Section:
        bucket, modes = (
            await self.node.head(BUCKETS_START + self.bucket),
            await catalog_modes(self.node, self.resolver, self.bucket),
        )
        if "none" in modes:  # its tables would come back without their files
            return await writer.finish((), "", self.clock.now_ms())
        route = f"{bucket and revision_of(record, bucket)} {sorted(modes)}"
        while not writer.base.registers and not origin_of(bucket) and await self.transfers.progress(""):
            await self.clock.sleep(TRANSFER_POLL_S)
        await add_warehouse(self.node, self.bucket)
        has_backlog = "write_back" in modes or route != writer.base.section.route
        for _ in range(ATTEMPTS_MAX):
            taken_ms, heads = self.clock.now_ms(), await self._heads()
            if intents := [path for path, head in heads.items() if catalog.has_intent(head)]:
                await each(self.resolve_intent, intents)
                continue
            saved, generations = await save_registers(self.node, writer, record, heads), generations_of(heads)
            stamp = await self.backlogs.announced_stamp() if has_backlog else 0  # while no file of theirs is deleted
            if generations_of(await self._heads()) != generations:
                continue
            if "log" in modes:
                await self.node.await_log_shipped()
            if has_backlog:
                await self._await_files(heads.values(), stamp)
            digest = digest_of(record, generations) if heads else ""
            return replace(await writer.finish(saved.values(), digest, taken_ms), route=route)
        raise Overloaded(f"the tables of {self.bucket} change faster than they can be saved")

    async def _await_files(self, heads: Iterable[Head], stamp: int) -> None:
        """Wait for all writes before a stamp except deletions, which themselves wait for this checkpoint."""
        locations = filter(None, (attribute(head.attributes, "location") for head in heads))
        needed = tuple(f"{location.removeprefix(SCHEME)}/" for location in locations)
        await self.backlogs.drain(self.bucket, needed, Rank.OTHER, stamp=stamp)

    async def _heads(self) -> dict[str, Head]:
        return await listed(self.node, f"{CATALOGS_START}{self.bucket}/")
