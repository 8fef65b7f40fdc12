"""Seals, spills and releases the heads that are kept for shipping. Spec: Seal and Release of Order.tla.

In an outage, a key that is created and deleted again and again keeps one head for each creation. All but a few of them
are *spilled* into registers of their own, so that a write costs the same however long the chain is.
"""

from contextlib import suppress
from typing import Final

import msgspec
import structlog
from msgspec.structs import replace

from impl.base.errors import AmberioError, ChecksumMismatch, ReplacedMeanwhile
from impl.base.model import KEPT_START, Head, attribute, kept_in, kept_path, version_path
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.protocol.operations import Condition, Delete, DropKept, Put, ReleaseKept, Seal, Spill, Write
from impl.protocol.order import INLINE_MAX, due, order_of, to_spill

_ATTRIBUTE: Final = "kept"
"""The attribute of a spilled head's register with that head, less its body, and the stub of its successor, as JSON."""

_decode: Final = msgspec.json.Decoder(tuple[Head, Head]).decode
log = structlog.get_logger(__name__)


class KeptHeads:
    """The component that changes which replaced heads a path keeps. Each method may raise the errors of a write."""

    def __init__(self, context: NodeContext, reader: Reader, coordinator: Coordinator) -> None:
        self._context = context
        self._reader = reader
        self._coordinator = coordinator

    async def seal(self, path: str) -> None:
        """Make sure that the path's current head is shipped, even if it is replaced meanwhile."""
        await self._coordinator.run(path, Seal())

    async def due(self, path: str, head: Head) -> Head:
        """Return the entry of a chosen head's chain that must be shipped next, with its body.

        Raises ReplacedMeanwhile if another node has released the entry, and ChecksumMismatch if it is lost.
        """
        entry = due(head)
        if not order_of(entry).is_spilled:
            return entry
        register = await self._register(path, entry.generation)
        stored, _ = _decode(attribute(register.attributes, _ATTRIBUTE))
        return replace(entry, body=register.body, parts=register.parts, attributes=stored.attributes, is_indexed=False)

    async def release(self, path: str, entry: Head) -> None:
        """Remove a kept head from the front of its chain, because it has been shipped or is given up."""
        successor = None
        if order_of(entry).is_spilled:
            with suppress(ChecksumMismatch):  # The heads that it links to are lost with it.
                register = await self._register(path, entry.generation)
                _, successor = _decode(attribute(register.attributes, _ATTRIBUTE))
        await self._coordinator.run(path, ReleaseKept(entry.generation, successor))
        if successor is not None:
            with suppress(AmberioError):  # `sweep` deletes it later.
                await self._write(kept_path(path, entry.generation), Delete())

    async def drop(self, path: str, generation: int) -> None:
        """Give up all heads that the head with this generation keeps. `sweep` deletes their registers."""
        await self._coordinator.run(path, DropKept(generation))

    async def spill(self, path: str, head: Head | None) -> None:
        """Shorten the chain of a head that a write has just produced. A failure is left to the next write."""
        try:
            for _ in range(INLINE_MAX):
                if head is None or (pair := to_spill(head)) is None:
                    return
                await self._store(path, *pair)
                head = (await self._coordinator.run(path, Spill(pair[0].generation))).result.head
        except AmberioError as error:
            log.warning("replaced heads stay in their chain for now", path=path, reason=str(error))

    async def sweep(self) -> None:
        """Delete the registers that a failure or a drop has left, where this node is the first replica."""
        context, after, has_more = self._context, None, True
        while has_more:
            rows = await context.store.queries.scan(KEPT_START, after, context.settings.advanced.scan_page_rows)
            for name, register in rows.registers:
                is_ours = (
                    context.liveness.first_live(context.topology.locate(name)[1].nodes) == context.topology.node_id
                )
                if is_ours and not register.is_tombstone and not await self._is_in_chain(*kept_in(name)):
                    await self._write(name, Delete())
            after, has_more = rows.end, rows.has_more

    async def _is_in_chain(self, path: str, generation: int) -> bool:
        head = await self._reader.head(path)
        return head is not None and bool(head.kept) and head.kept[0].generation <= generation

    async def _register(self, path: str, generation: int) -> Head:
        register = await self._reader.head(kept_path(path, generation))
        if register is not None and not register.deleted:
            return register
        if await self._is_in_chain(path, generation):
            raise ChecksumMismatch(f"generation {generation} of {path!r} was kept for shipping, but is lost")
        raise ReplacedMeanwhile(f"{path!r} was shipped by another node meanwhile; try again")

    async def _store(self, path: str, entry: Head, successor: Head) -> None:
        source = await self._reader.head(version_path(path, entry.version)) if entry.is_indexed else entry
        if source is None or source.deleted:
            raise ReplacedMeanwhile(f"a kept version of {path!r} has been shipped and removed")
        described = msgspec.json.encode((replace(entry, body=None, parts=()), successor)).decode()
        put = Put(
            condition=Condition("absent"),
            etag=entry.etag,
            size_bytes=entry.stored_bytes,
            body=source.body,
            parts=source.parts,
            attributes=((_ATTRIBUTE, described),),
        )
        await self._write(kept_path(path, entry.generation), put)

    async def _write(self, name: str, change: Write) -> None:
        change = replace(change, write_id=self._context.random.token(), updated_at_ms=self._context.clock.now_ms())
        await self._coordinator.run(name, change)
