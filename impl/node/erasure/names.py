"""Protects the stripes to which this replica's heads refer. Spec: PinStripe, AdmitStripe, NameStripe, DenyStripe.

A replica accepts a head with stripes only once it has found enough of their shards itself, however long ago they were
written. From before that check until the head is durable, the stripes are *pinned*: the replica does not report them to
any holder as unreferenced.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import structlog

from impl.base.errors import AmberioError, ChecksumMismatch, NotReady
from impl.base.model import UPLOAD_PARTS_START, PartRef
from impl.bodies import shard
from impl.node.context import NodeContext
from impl.node.erasure.calls import FindShards, FoundShards, StripeQuery
from impl.node.erasure.gathering import HEDGE_S
from impl.node.erasure.holder import causes, shape, traced
from impl.node.erasure.holders import Holders, Seen, or_error
from impl.node.erasure.homes import Homes
from impl.node.erasure.stripes import Stripes
from impl.node.erasure.trace import ReferenceTrace
from impl.node.interface import Source
from impl.protocol import stripe_events as events
from impl.protocol.striping import is_decodable, stripes_of

PAGE_PAUSE_S: Final = 0.005

log = structlog.get_logger(__name__)
Named = tuple[int, PartRef]
"""A (slot, stripe) pair."""


class StripePinning:
    """Protects from garbage collection the stripes to which this replica's heads refer, or are about to refer."""

    def __init__(self, context: NodeContext, holders: Holders, homes: Homes, stripes: Stripes) -> None:
        self._advanced = context.settings.advanced
        self._topology = context.topology
        self._store = context.store
        self._holders = holders
        self._homes = homes
        self._stripes = stripes
        self._marks = context.marks
        self._tracer = context.tracer
        self._clock = context.clock
        self.pins: Counter[Named] = Counter()
        self._walks: dict[object, set[Named]] = {}
        self._references = ReferenceTrace(context, holders.own.new_task)

    @contextmanager
    def pinned(self, slot: int, stripes: Sequence[PartRef]) -> Iterator[list[StripeQuery]]:
        """Return a context in which this replica does not report these stripes as unreferenced (spec: PinStripe).

        The context yields one query for each stripe, to be passed to `admit`.
        """
        task, pins = self._holders.own.new_task(), Counter((slot, stripe) for stripe in stripes)
        self.pins += pins
        for needed in self._walks.values():
            needed.update(pins)
        try:
            yield [
                StripeQuery(slot, stripe, task, self._trace(events.PinStripe, slot, stripe, task)) for stripe in stripes
            ]
        finally:
            self.pins -= pins
            for stripe in stripes:
                self._trace(events.UnpinStripe, slot, stripe, task)

    async def admit(
        self, asks: Sequence[StripeQuery], source: Source | None, *, may_be_lost: bool
    ) -> list[StripeQuery]:
        """Check that enough shards exist to decode each pinned stripe, and return the queries that passed.

        Args:
            asks: The queries that `pinned` has yielded.
            source: A function that fetches a stripe from the origin so that it can be stored again, or None.
            may_be_lost: If true, a stripe that is certainly lost is left out of the result, and raises no error.

        Raises:
            NotReady: Too few shards of some stripe were found.
        """
        admitted = list(asks)
        for ask in await self._undecodable(asks):
            if source is None and not may_be_lost:
                raise NotReady(f"too few nodes have confirmed their shards of part {ask.stripe.digest}")
            try:
                await self._stripes.read(ask.slot, ask.stripe, range(ask.stripe.size_bytes), source)
            except AmberioError as error:
                if not (may_be_lost and isinstance(error, ChecksumMismatch)):
                    raise NotReady(f"a head names a stripe that cannot be read: {error}") from error
                log.error("a body is lost: too few of its shards are left", slot=ask.slot, reason=str(error))
                admitted.remove(ask)
            else:
                if await self._undecodable([ask]):
                    raise NotReady(f"too few nodes have confirmed their shards of part {ask.stripe.digest}")
        return admitted

    def name(self, ask: StripeQuery) -> None:
        """Record in the trace that this replica now accepts a head that refers to the stripe (spec: NameStripe)."""
        self._trace(events.NameStripe, ask.slot, ask.stripe, ask.task)

    async def deny(self, asks: Sequence[StripeQuery], epoch: int) -> list[str | None]:
        """Determine which of these stripes no head of this replica refers to, or is about to (spec: DenyStripe).

        Returns:
            An item for each query: the id of the trace event ("" without tracing) if the stripe is unreferenced, and
                None if it may be needed.

        Raises:
            NotReady: This node is not in the membership epoch `epoch`, or does not know yet that its disks were not
                rolled back.
        """
        self._check_able(epoch)
        asked, walk = {(ask.slot, ask.stripe) for ask in asks}, object()
        needed = self._walks[walk] = set(self.pins)
        unknown = {slot for slot, _ in asked if not self._knows(slot)}
        try:
            await self._store.registers.await_steps()  # a step whose caller was cancelled has lost its pins
            async for slot, stripes in self._named():
                if stripes is None:
                    unknown.add(slot)
                needed.update(asked.intersection((slot, stripe) for stripe in stripes or ()))
        finally:
            del self._walks[walk]
        self._check_able(epoch)
        self._references.release_uncertain()
        return [
            None
            if (ask.slot, ask.stripe) in needed or ask.slot in unknown or not self._knows(ask.slot)
            else self._trace(events.DenyStripe, ask.slot, ask.stripe, ask.task, ask.cause)
            for ask in asks
        ]

    async def _named(self) -> AsyncIterator[tuple[int, list[PartRef] | None]]:
        """Yield the slot and the stripes of each local head. A corrupt row may refer to any stripe, and has None."""
        after: str | None = ""
        while after is not None:
            page = await self._store.queries.registers_with_parts(after, self._advanced.scan_page_rows)
            after = page.next_after
            for row in page.corrupt:
                yield self._topology.locate(row.path)[0], None
            for path, slot, register in page.registers:
                if not path.startswith(UPLOAD_PARTS_START):  # `Garbage` lists these; their stripes are elsewhere
                    yield slot, stripes_of(register.head)
            await self._clock.sleep(PAGE_PAUSE_S)

    def _knows(self, slot: int) -> bool:
        is_replica = self._topology.node_id in self._topology.groups[slot].nodes
        return is_replica and self._store.disks.is_serving(slot) and slot not in self._store.disks.behind

    def _check_able(self, epoch: int) -> None:
        if self._topology.epoch != epoch or not self._marks.is_confirmed:
            raise NotReady("the membership has changed, or this node has only just started")

    async def _undecodable(self, asks: Sequence[StripeQuery]) -> list[StripeQuery]:
        """Return the queries of the stripes for which too few shards were found to decode them.

        The homes are asked first, and all other nodes if that is slow or not enough. The search ends as soon as all
        stripes are decodable.
        """
        seen: list[Seen] = [{} for _ in asks]

        async def find(node: str) -> None:
            response = await or_error(self._holders.ask(node, FindShards(list(asks)), list[FoundShards]))
            for copies, found in zip(seen, response, strict=True) if isinstance(response, list) else ():
                copies.update({(node, index): found.event for index in found.indexes})

        def is_short(at: int) -> bool:
            code = shard.code_of(asks[at].stripe)
            return len(seen[at]) < code.k or not is_decodable(code, (index for _, index in seen[at]))

        codes = dict.fromkeys(shard.code_of(ask.stripe) for ask in asks)
        homes = dict.fromkeys(node for code in codes for node in self._homes.of(asks[0].slot, code).nodes)
        others = [node for node in self._holders.nodes if node not in homes]
        pending, left = [asyncio.create_task(find(node)) for node in homes], list(range(len(asks)))
        try:
            while (left := list(filter(is_short, left))) and (pending or others):
                timeout_s = HEDGE_S if others else None
                if (
                    not pending
                    or not (await asyncio.wait(pending, timeout=timeout_s, return_when="FIRST_COMPLETED"))[0]
                ):
                    pending, others = pending + [asyncio.create_task(find(node)) for node in others], []
                pending = [task for task in pending if not task.done()]
        finally:
            for task in pending:
                task.cancel()
        for at, (ask, copies) in enumerate(zip(asks, seen, strict=True)) if self._tracer.is_complete else ():
            if ask.task is not None and not is_short(at):
                stripe, cause = traced(ask.slot, ask.stripe), causes(*copies.values())
                code, counted = shape(ask.stripe), tuple(copies)
                self._tracer.emit(
                    events.AdmitStripe(stripe=stripe, task=ask.task, cause=cause, code=code, counted=counted)
                )
        return [asks[at] for at in left]

    def _trace(
        self,
        kind: type[events.PinStripe | events.NameStripe | events.UnpinStripe | events.DenyStripe],
        slot: int,
        stripe: PartRef,
        task: events.Task | None,
        cause: str = "",
    ) -> str:
        if task is None or not self._tracer.is_complete:
            return ""
        if kind is events.DenyStripe:
            self._holders.own.trace_view(slot, stripe, task)
        return self._tracer.emit(kind(stripe=traced(slot, stripe), task=task, cause=causes(cause)))
