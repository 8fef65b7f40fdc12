"""Reports what this node holds, for receivers and for the ledger (`calls.py`)."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from impl.base.errors import AmberioError, ChecksumMismatch, InternalError, NotReady, RegisterLost
from impl.base.model import BODY_SLOT, UPLOAD_PARTS_START, Register, attribute, replicated
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.node.membership import calls
from impl.node.membership.calls import MoveProgress, RowCopies, RowCopy
from impl.node.replica.replica import Replica
from impl.protocol import events
from impl.protocol.messages import Read, Reply, State
from impl.protocol.tiering import may_evict
from impl.storage import engines
from impl.storage.multidisk.mirror import Mirror


class Inventory:
    """Reports this node's rows, parts and progress to the nodes that receive slots or verify copies."""

    def __init__(self, context: NodeContext, replica: Replica, progress: MoveProgress) -> None:
        self._advanced = context.settings.advanced
        self._replica = replica
        self._load = context.load
        self._context = context
        self._store = context.store
        self._parts = context.parts
        self._progress = progress

    async def respond(self, call: calls.MoveCall) -> object:
        """Execute a request, and return the response that its class describes, or raise AmberioError."""
        match call:
            case calls.GetProgress():
                return self._progress
            case calls.GetUsage():
                sizes = await self._parts.sizes(tuple(self._context.topology.slots))
                return sum(sizes.values()) + await asyncio.to_thread(self._database_bytes)
            case calls.GetLoad():
                return self._load.share()
            case calls.GetFloors(slots, wants_event):
                await self._fence(slots)
                floors = self._store.registers.floors(sorted(slots))
                return calls.TracedFloors(floors, self._trace_fence(slots)) if wants_event else floors
            case calls.ListPaths(slots, after):
                await self._fence(slots)
                return await self._store.queries.known_page(slots, after, self._advanced.verify_page_rows)
            case calls.ReadRows(read, rows):
                return await self._report(read, rows)
            case calls.ListParts(slots):
                await self._fence(slots)
                return [part for part in await self._parts.names(sorted(slots)) if self._parts.is_name(part[1])]
            case calls.CheckRows(after, only):
                return await (self._at(only) if only else self._page(after))
            case calls.CheckPart(slot, digest):
                return await self._is_good(slot, digest)
            case calls.CountCopies(slot, digests):
                return await self._count_copies(slot, digests)

    async def _count_copies(self, slot: int, digests: Sequence[str]) -> calls.DiskCopies:
        table, engine = self._context.directories.table, self._store.disks.by_slot[slot].engine
        intact = sum(not directory.failure for directory in engine.copies) if isinstance(engine, Mirror) else 1
        for digest in digests:
            count = partial(self._context.part_files.count_intact, slot, digest, self._parts.fits(digest))
            try:
                intact = min(intact, await asyncio.to_thread(count))
            except OSError:
                intact = 0
        return calls.DiskCopies(intact, min(table.copies, len(table.weights)))

    async def _report(self, read: str, rows: Sequence[tuple[str, bool]]) -> calls.States:
        """Return the response to `ReadRows`, as one read for each path would (spec: Report).

        The store fetches all rows with one query.
        """
        replies: dict[str, Reply] = {}
        are_all_in = asyncio.Event()

        def note(path: str, reply: Reply) -> None:
            replies[path] = reply
            if len(replies) == len(rows):
                are_all_in.set()

        for path, _ in rows:
            self._replica.handle(Read(path, read, body=True), partial(note, path))
        await are_all_in.wait()
        states, size_bytes = {}, 0
        for path, with_head in rows:
            state = replies[path]
            if not isinstance(state, State):
                continue
            if not with_head:
                states[path] = replace(state, head=None)
            elif size_bytes < self._advanced.scan_bytes_max // 4:
                states[path] = state
                size_bytes += len(wire.encode(state))
        return states

    async def _is_good(self, slot: int, digest: str) -> bool:
        try:
            return await self._parts.check(slot, digest) is not None
        except (ChecksumMismatch, InternalError):  # corrupt, or on a sector that cannot be read
            return False

    async def _fence(self, slots: frozenset[int]) -> None:
        """Wait until the disk has everything that this node will ever answer in earlier epochs (spec: Fence).

        Raises NotReady if one of the slots is on a disk that has failed, is behind, or may have been rolled back.
        """
        await self._context.quiesce()
        store = self._store
        is_serving = all(store.disks.health.values()) or all(map(store.disks.is_serving, slots))
        if not is_serving or not store.disks.behind.isdisjoint(slots) or not self._context.marks.is_confirmed:
            raise NotReady("a disk has failed, or has not caught up")

    def _trace_fence(self, slots: frozenset[int]) -> str:
        total_slots, epoch = len(self._context.topology.groups), self._context.record.kept
        fenced = events.FenceMove(slots=tuple(sorted(slots)), total_slots=total_slots, epoch=epoch)
        return self._context.tracer.emit(fenced)

    async def _page(self, after: str) -> RowCopies:
        checked = await self._store.queries.check_page(after, self._advanced.verify_page_rows)
        if not all(self._store.disks.health.values()):
            raise NotReady("a disk has failed, so the page would leave out objects")
        copies = {row.path: self._copy(row.path, row.register) for row in checked.intact}
        return RowCopies(copies, checked.next_after, tuple(row.path for row in checked.corrupt))

    async def _at(self, paths: Sequence[str]) -> RowCopies:
        copies, corrupt = {}, []
        for path in paths:
            with suppress(AmberioError):
                try:
                    copies[path] = self._copy(path, await self._store.registers.read(path))
                except RegisterLost:
                    corrupt.append(path)
        return RowCopies(copies, corrupt=tuple(corrupt))

    def _copy(self, path: str, register: Register) -> RowCopy:
        head = register.head
        if head is None or not (versions := head.bodies):
            return RowCopy(register.accepted, True, 0, ())
        if path.startswith(UPLOAD_PARTS_START):
            slot = attribute(head.attributes, BODY_SLOT)
            return RowCopy(register.accepted, False, 0, (), uploaded=(int(slot), head.parts) if slot else None)
        may_be_evicted = self._context.settings.shipping.is_cache(register.origin) and may_evict(register)
        needed = versions[:-1] if may_be_evicted else versions
        stripes = (ref for ref in head.parts if may_be_evicted and ref.code is not None)  # shards are never evicted
        is_archived = head.is_imported or (not head.deleted and register.archived >= head.generation)
        is_archived &= not any(each.is_imported for each in head.older)  # the origin has no older version
        inline_bytes = sum(each.size_bytes for each in versions if not each.parts and not each.is_imported)
        return RowCopy(
            register.accepted,
            is_tombstone=False,
            inline_bytes=inline_bytes,
            parts=(*(ref for each in needed for ref in each.parts), *stripes),
            evictable=tuple(replicated(head.parts)) if may_be_evicted else (),
            archived=head.generation if is_archived else 0,
            is_imported=any(each.is_imported for each in versions),
        )

    def _database_bytes(self) -> int:
        context, size_bytes = self._context, 0
        for directory in context.directories.serving.values():
            with suppress(OSError):  # an estimate can do without a disk that fails
                size_bytes += engines.size_bytes(
                    context.settings.storage.engine, directory.path, context.environment.disk
                )
        return size_bytes
