"""Deletes this node's shards that nothing needs. Spec: MarkShard, CollectShard and RetireShard.

A shard is garbage once no replica of its slot references its stripe, and no unfinished upload names it. It is
marked in one pass, and deleted in a later one if that still holds. The grace period in between gives a write the time
to get its head accepted with all its shards. If a write takes longer, it has fewer spare shards until they are
repaired, or is refused (names.py). Nothing is collected while the membership changes.
"""

import asyncio
from collections.abc import Callable, Sequence

from impl.base.errors import AmberioError
from impl.base.model import BODY_SLOT, attribute
from impl.bodies import shard
from impl.node.context import NodeContext
from impl.node.coordinator.lister import Lister
from impl.node.erasure.calls import DenyStripes, FindShards, FoundShards, RetireShard, StripeQuery
from impl.node.erasure.holder import GcMark, Key, StripeTotals, causes, shape, traced
from impl.node.erasure.holders import Holders, Seen
from impl.node.erasure.homes import Homes
from impl.node.erasure.names import Named, StripePinning
from impl.node.maintenance.garbage_collector import heads_of_uploads, uploaded
from impl.protocol import stripe_events as events
from impl.protocol.garbage import named_by_uploads

Denials = dict[str, str]
"""A mapping from each replica that has reported a stripe as unreferenced to the id of its trace event."""


class Garbage:
    """Asks the cluster which stripes are garbage, because no head and no unfinished upload refers to them."""

    def __init__(self, context: NodeContext, holders: Holders, names: StripePinning, lister: Lister) -> None:
        self._names = names
        self._clock = context.clock
        self._holders = holders
        self._lister = lister
        self._epochs = context.epochs

    async def among(self, asks: Sequence[StripeQuery]) -> tuple[list[Denials | None], float]:
        """Determine which of up to `advanced.stripes_batch` stripes are garbage.

        Returns:
            A list with an item for each query, and the monotonic time at which the listing of unfinished uploads began.
            An item is None if the stripe may be needed. Otherwise it has the reports of all replicas that they do not
            refer to the stripe.
        """
        denials, listed_s = await self._denials(asks), self._clock.monotonic_s()
        unnamed = {ask.stripe for ask, denied in zip(asks, denials, strict=True) if denied is not None}
        if unnamed:
            async for refs in uploaded(self._lister):
                unnamed -= refs
        return [denied if ask.stripe in unnamed else None for ask, denied in zip(asks, denials, strict=True)], listed_s

    async def named_among(self, stripes: Sequence[Named]) -> list[Named]:
        """Return the (slot, stripe) pairs to which a head or an unfinished upload may refer in that very slot.

        `among` is more cautious: it also keeps a stripe if an upload has the same one in another slot.
        """
        denials = await self._denials([StripeQuery(*named) for named in stripes])
        unnamed = {named for named, denied in zip(stripes, denials, strict=True) if denied is not None}
        if unnamed:
            async for heads in heads_of_uploads(self._lister):
                for head in heads:
                    own, refs = attribute(head.attributes, BODY_SLOT), named_by_uploads([head])
                    unnamed -= {(slot, ref) for slot, ref in unnamed if ref in refs and own in ("", str(slot))}
        return [named for named in stripes if named not in unnamed]

    async def _deny(self, call: DenyStripes) -> object:
        return await self._names.deny(call.asks, call.epoch)

    async def _denials(self, asks: Sequence[StripeQuery]) -> list[Denials | None]:
        """Return, for each stripe, all replicas' reports that it is unreferenced, or None if one is missing."""
        membership = self._epochs.current
        denials: list[Denials] = [{} for _ in asks]

        async def ask_replica(node: str) -> None:
            own = [at for at, ask in enumerate(asks) if node in membership.groups[ask.slot].nodes]
            call = DenyStripes([asks[at] for at in own], membership.epoch)
            responses = await self._holders.ask_all([node] if own else [], call, list[str | None], self._deny)
            for response in responses.values():
                for at, event in zip(own, response, strict=True):
                    if event is not None:
                        denials[at][node] = event

        if asks and membership.is_stable:
            await asyncio.gather(*map(ask_replica, membership.serving))
        groups = (membership.groups[ask.slot] for ask in asks)
        return [of if len(of) == len(group.nodes) else None for group, of in zip(groups, denials, strict=True)]


class ShardCollector:
    """Deletes this node's shards that are unreferenced, or that have been moved to other nodes.

    `grace_s` returns the time that must pass between marking an unreferenced shard and deleting it.
    """

    def __init__(
        self,
        context: NodeContext,
        holders: Holders,
        garbage: Garbage,
        homes: Homes,
        totals: StripeTotals,
        *,
        grace_s: Callable[[], float],
    ) -> None:
        self._advanced = context.settings.advanced
        self._holders = holders
        self._own = holders.own
        self._garbage = garbage
        self._homes = homes
        self._epochs = context.epochs
        self._totals = totals
        self._clock = context.clock
        self._grace_s = grace_s

    async def run_pass(self) -> None:
        """Mark this node's unreferenced shards, and delete those whose marks are older than the grace period.

        Raises AmberioError if the shards or the unfinished uploads cannot be listed.
        """
        keys: list[Key] = []
        gone = dict(self._own.marks)
        slots = range(len(self._epochs.current.groups))
        for first in range(0, len(slots), self._advanced.local_slots_batch):
            keys += (await self._own.listed(slots[first : first + self._advanced.local_slots_batch])).names
            while len(keys) >= self._advanced.stripes_batch or (
                keys and first + self._advanced.local_slots_batch >= len(slots)
            ):
                for key in keys[: self._advanced.stripes_batch]:
                    gone.pop(key, None)
                await self._check(keys[: self._advanced.stripes_batch])
                del keys[: self._advanced.stripes_batch]
        for mark in gone.values():
            self._own.unmark(mark)

    async def retire(self, call: RetireShard) -> bool:
        """Delete this node's surplus copy of a shard, and return whether it was deleted (spec: RetireShard).

        The copy is kept if it is in use, or unless all copies in `call.target` are verified and spread over as many
        nodes as possible. It is also kept if the membership changes meanwhile. Raises AmberioError if one of their
        nodes does not respond.
        """
        mark = self._own.mark((call.slot, shard.name_of(call.stripe, call.index)))
        if mark is None:
            return False
        epoch = self._epochs.current.epoch
        try:
            nodes, verified = self._homes.active, await self._verify(call, mark)
            if len(verified) < len(call.target) or len({node for node, _ in verified}) < min(len(verified), nodes):
                return False
            if epoch != self._epochs.current.epoch:
                return False
            retired = events.RetireShard(
                stripe=traced(call.slot, call.stripe),
                task=mark.task,
                cause=causes(*verified.values()),
                index=call.index,
                code=shape(call.stripe),
                target=tuple(verified),
                nodes=nodes,
            )
            is_deleted = await self._own.delete(mark, retired)
        finally:
            self._own.unmark(mark)
        self._totals.shards["retired"] += is_deleted
        return is_deleted

    async def _verify(self, call: RetireShard, mark: GcMark) -> Seen:
        verified: Seen = {}
        for node, index in call.target:
            ask = StripeQuery(call.slot, call.stripe, mark.task, mark.event, (index,))
            (found,) = await self._holders.ask(node, FindShards([ask], verifies=True), list[FoundShards])
            verified.update({(node, at): found.event for at in found.indexes})
        return verified

    async def _check(self, keys: Sequence[Key]) -> None:
        began_s, epoch = self._clock.monotonic_s(), self._epochs.current.epoch
        marks = {key: self._own.marks.get(key) for key in keys}
        due = {key: mark for key, mark in marks.items() if mark and began_s - mark.since_s >= self._grace_s()}
        asks = {}
        for key in keys:
            if found := shard.named(key[1]):
                asks[key] = (
                    StripeQuery(key[0], found[0], due[key].task, due[key].event)
                    if key in due
                    else StripeQuery(key[0], found[0])
                )
        responses, listed_s = await self._garbage.among(list(asks.values()))
        denials = dict(zip(asks, responses, strict=True))
        for key in keys:
            denied = denials.get(key, {})  # any other file was left by an interrupted write
            if denied is None:
                continue  # a mark stays, as a replica may only have been down: to accept a head would have removed it
            if key not in self._own.marks:
                if len(self._own.marks) < self._advanced.shard_timers_max:
                    self._own.mark(key)
            # the record of an upload's part is written without a check, so what is known of those must be recent
            elif key in due and self._clock.monotonic_s() - listed_s <= self._grace_s() / 2:
                await self._collect(due[key], denied, epoch)

    async def _collect(self, mark: GcMark, denied: Denials, epoch: int) -> None:
        event = None
        if found := shard.named(mark.key[1]):
            stripe, cause = traced(mark.key[0], found[0]), causes(*denied.values())
            replicas = self._epochs.current.groups[mark.key[0]].nodes
            if epoch != self._epochs.current.epoch:
                return
            if set(replicas) != denied.keys():
                return
            event = events.CollectShard(stripe=stripe, task=mark.task, cause=cause, index=found[1], replicas=replicas)
        try:
            self._totals.shards["collected"] += await self._own.delete(mark, event)
        except AmberioError:
            self._own.unmark(mark)  # one bad disk must not keep the others full
