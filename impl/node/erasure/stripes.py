"""Writes and reads one stripe. Spec: StoreStripe.

A write is done once its shards would survive the loss of any one failure domain. The remaining shards follow, or are
repaired later. In a cluster of one node, the failure domains are the disks, and the write waits for all shards.

A read fetches only its own bytes from the data shards. If one of those cannot be fetched in time, the read decodes
whole shards, because only a whole result can be compared with the writer's digest.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial

from impl.base.errors import AmberioError, ChecksumMismatch, NoQuorum, NotAtOrigin, OriginCorrupted, OriginError
from impl.base.model import PartRef
from impl.bodies import codec, shard
from impl.bodies.shard import Shard
from impl.node.context import NodeContext
from impl.node.erasure.gathering import HEDGE_S, Gathering, by_index
from impl.node.erasure.holder import StripeTotals, causes, shape, traced
from impl.node.erasure.holders import Holders, Seen
from impl.node.erasure.homes import Homes
from impl.node.parts.replication import Lanes
from impl.protocol import stripe_events as events
from impl.protocol.striping import Copy, is_durable


class Stripes:
    """Writes and reads stripes, which are parts that are erasure-coded into shards on several nodes or disks."""

    def __init__(self, context: NodeContext, holders: Holders, homes: Homes, totals: StripeTotals) -> None:
        self.code_of = homes.code_of
        self.lanes = Lanes(context.timing.part_s, context.settings.advanced)
        self._holders = holders
        self._homes = homes
        self._epochs = context.epochs
        self._totals = totals
        self._tracer = context.tracer

    async def try_to_store(self, slot: int, stripe: PartRef, chunks: Sequence[bytes]) -> bool:
        """Store a part as a stripe, and return whether that made it durable.

        The result is False if too few nodes took their shards. The caller should then replicate the part instead.
        """
        try:
            await self.store(slot, stripe, chunks)
        except NoQuorum:
            self._totals.stripes["replicated"] += 1
            return False
        return True

    async def store(self, slot: int, stripe: PartRef, chunks: Sequence[bytes], *, whole: bool = False) -> None:
        """Encode the bytes of a part into shards, and store those on their assigned nodes (spec: StoreStripe).

        Return once the stripe would survive the loss of any one failure domain or, if `whole` is true, once every shard
        is stored. Raises NoQuorum if too few shards could be stored.
        """
        members = None
        while members != (now := self._epochs.current.members):  # a node that has begun to leave does not count
            await self._scatter(slot, stripe, chunks, whole)
            members = now
        self._totals.stripes["written"] += 1

    async def read(
        self, slot: int, stripe: PartRef, span: range, source: Callable[[PartRef], Awaitable[bytes]] | None = None
    ) -> bytes:
        """Return the verified bytes of a stripe at the offsets in `span`.

        If too few shards can be fetched and `source` is given, the part is fetched from there, and stored again.

        Raises:
            ChecksumMismatch: The stripe is lost.
            NoQuorum: The stripe cannot be read now, but an unreachable node or origin may still have it.
        """
        try:
            return await self._from_shards(slot, stripe, span)
        except (ChecksumMismatch, NoQuorum) as error:
            if source is None:
                raise
            try:
                content = await source(stripe)
            except OriginError as too:
                kind = type(error) if isinstance(too, NotAtOrigin | OriginCorrupted) else NoQuorum
                raise kind(f"{error}; the origin: {too}") from too
        with suppress(NoQuorum):
            await self.store(slot, stripe, [content])
        return content[span.start : span.stop]

    async def _from_shards(self, slot: int, stripe: PartRef, span: range) -> bytes:
        code = shard.code_of(stripe)
        each_bytes = codec.shard_bytes(code, stripe.size_bytes)
        spans = {
            index: range(max(0, span.start - index * each_bytes), min(span.stop - index * each_bytes, each_bytes))
            for index in codec.covering(code, stripe.size_bytes, span)
        }
        gathering = Gathering(self._holders, slot, stripe, _at_home(self._homes.of(slot, code).nodes), spans)
        pieces = by_index(await gathering.run(spans))
        self._totals.stripes.update(read=1, hedged=int(gathering.was_hedged))
        if pieces.keys() == spans.keys():
            shard.common_digests(stripe, pieces)
            return b"".join(piece.content for piece in pieces.values())
        self._totals.stripes["decoded"] += 1
        shards = await asyncio.to_thread(shard.rebuilt, stripe, pieces, spans)
        if gathering.has_missed:
            self._holders.own.on_damage(slot, stripe)
        return b"".join(each.content[spans[each.number].start : spans[each.number].stop] for each in shards)

    async def _scatter(self, slot: int, stripe: PartRef, chunks: Sequence[bytes], whole: bool) -> None:
        code = shard.code_of(stripe)
        layout = self._homes.of(slot, code)
        targets, task = _at_home(layout.nodes), self._holders.own.new_task()
        self._holders.own.trace_view(slot, stripe, task)
        stored: Seen = {}

        def suffice(copies: Collection[Copy]) -> bool:
            return len(copies) == code.width if whole or layout.is_by_disk else is_durable(code, copies, layout.domain)

        def check_hope(left: Collection[Copy]) -> None:
            if not suffice([*stored, *(copy for copy in left if copy not in stored and self._holders.is_up(copy[0]))]):
                raise NoQuorum(f"too few of the nodes {', '.join(layout.nodes)} accepted their shards of {code}")

        async def put(node: str, one: Shard) -> None:
            stored[node, one.number] = await self._holders.put(node, slot, one, task)

        def ended(sending: asyncio.Task[AmberioError | None]) -> None:
            if sending.cancelled() or sending.exception() or sending.result():
                self._holders.own.on_damage(slot, stripe)

        check_hope(targets)
        shards = await asyncio.to_thread(shard.split, stripe, chunks)
        sends = [(node, len(shards[index].content), partial(put, node, shards[index])) for node, index in targets]
        del shards  # each is freed once it is sent
        with self.lanes.sending(sends) as tasks:
            left = dict(zip(tasks, targets, strict=True))
            while not suffice(stored):
                check_hope(left.values())
                await asyncio.wait(left, timeout=HEDGE_S, return_when=asyncio.FIRST_COMPLETED)
                left = {each: copy for each, copy in left.items() if not each.done()}
            for each in tasks:
                each.add_done_callback(ended)
        if layout.is_by_disk:
            await self._check_disks(slot, stripe, task, stored)
            return
        self._tracer.emit(
            events.StoreStripe(
                stripe=traced(slot, stripe),
                task=task,
                cause=causes(*stored.values()),
                code=shape(stripe),
                counted=tuple(stored),
            )
        )

    async def _check_disks(self, slot: int, stripe: PartRef, task: events.Task, stored: Seen) -> None:
        """Raise NoQuorum unless the stripe survives the loss of any one disk (spec: StoreOnDisks)."""
        disks = await self._holders.own.disks_of(slot, stripe)
        on_disks = tuple((str(disk), index) for index, disk in disks.items())
        if not is_durable(shard.code_of(stripe), on_disks):
            raise NoQuorum(f"too few disks are in service for the shards of {stripe.code}")
        self._tracer.emit(
            events.StoreOnDisks(
                stripe=traced(slot, stripe),
                task=task,
                cause=causes(*stored.values()),
                code=shape(stripe),
                counted=tuple(stored),
                on_disks=on_disks,
            )
        )


def _at_home(nodes: Sequence[str]) -> list[Copy]:
    return [(node, index) for index, node in enumerate(nodes)]
