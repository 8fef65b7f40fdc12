"""Tracks the shipments that are in progress, so that other nodes do not repeat them, and a flush can wait for them.

A flush must wait for the shipments that could undo its work. For example, n1 is still sending an object when a client
deletes it. A flush through n2 would find the origin without the object, and report success. The object would then
appear at the origin, until n1 has shipped the deletion.

A request that nobody waits for any more can do the same, for up to `archive.request_lifetime_s`. Such a *late* request
is possible in three cases:

    a node got no response        it remembers the path and the generation
    a node has crashed            any path is affected; the node's disks lack the record of an orderly stop
    a node does not respond       any path is affected, until no other node has heard from it for a request's lifetime

A flush reports an unknown outcome while a late request is possible and could undo one of its heads. A write-back body
that such a request could destroy is not sent meanwhile, because later changes rely on it once it is shipped.
"""

import asyncio
import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final, NamedTuple

from impl.base.errors import AmberioError, Overloaded
from impl.base.model import Head
from impl.node.context import NodeContext
from impl.node.replica.records import OriginRecords
from impl.origin.cache.calls.shipping import ListShipments, Shipments
from impl.origin.cache.calls.transport import NodeCalls
from impl.origin.exclusive.resolver import Resolver
from impl.origin.remote.bucket.retries import ON_ABANDONED
from impl.origin.remote.client.client import TALLY
from impl.origin.remote.client.link import Traffic
from impl.protocol.lineage import earlier_operations, is_first, is_reversible

STOPPED: Final = "stopped without requests"
"""The name of the counter with the last incarnation that left no request on its way to an origin."""
ABANDONED_MAX: Final = 1000
"""The maximum number of paths whose abandoned requests a node remembers. Beyond it, any path is affected."""
POLL_S: Final = 0.1
FRESH_S: Final = 1.0


class _Abandoned(NamedTuple):
    """The oldest generation of a path's abandoned requests, and the monotonic time until which any may arrive."""

    generation: int
    until_s: float


class RunningShipments:
    """The shipments that are in progress on this node, and a client for those of the other nodes."""

    def __init__(self, context: NodeContext, resolver: Resolver) -> None:
        self._resolver = resolver
        self._others: dict[str, Shipments] = {}
        self._asked_s = -math.inf
        self._asking = asyncio.Lock()
        self._context = context
        self._calls = NodeCalls(context, self.respond)
        self._generations: dict[str, int] = {}
        self.traffic: dict[str, Traffic] = {}
        """What each running shipment has sent so far, by its path."""
        self._records = OriginRecords(context, "s")
        self._lifetime_s = context.settings.shipping.request_lifetime_s
        self._abandoned: dict[str, _Abandoned] = {}
        self._inherited_until_s = context.clock.monotonic_s() + self._lifetime_s
        self._unlisted_until_s = -math.inf

    async def close(self) -> None:
        """Record on disk that this process leaves no request behind, if so. Call this once shipping has ended."""
        records = self._context.store.records
        with suppress(AmberioError):  # The next start then assumes a crash.
            if not (self._generations or self._abandoned_now() or await self._has_unknown()):
                await records.set_counter(STOPPED, records.incarnation)

    @contextmanager
    def tracking(self, path: str, generation: int) -> Iterator[None]:
        """List a path as being shipped for the duration of the `with` block.

        `generation` is the generation of the head when the shipment begins. Blocks for the same path must not overlap.
        """
        self._generations[path], self.traffic[path] = generation, Traffic()
        tally, on_abandoned = TALLY.set(self.traffic[path]), ON_ABANDONED.set(partial(self._abandon, path, generation))
        try:
            yield
        finally:
            del self._generations[path], self.traffic[path]
            TALLY.reset(tally)
            ON_ABANDONED.reset(on_abandoned)

    async def respond(self, call: ListShipments) -> Shipments:
        """Return this node's shipments, each with the generation that was given to `tracking`."""
        has_reversible, has_unknown = call.with_unfinalized and await self._has_reversible(), await self._has_unknown()
        tiers = (tier for tier in self._resolver.tiers() if not tier.trouble)
        return Shipments(
            dict(self._generations),
            tuple(tier.id for tier in tiers if tier.monitor.link.uploads.is_moving),
            {path: each.generation for path, each in self._abandoned_now().items()},
            has_unknown,
            self._context.liveness.heard_within(self._lifetime_s),
            has_reversible,
        )

    async def is_left_to_another(self, path: str, origin: str, queued_at: str | None) -> bool:
        """Return whether another node is shipping a path, or has it queued, and is making progress at its origin.

        On a slow link, a shipment may take minutes, and wait for hours. Sending it from here too would only halve the
        link. `queued_at` is a node that is known to have the path queued. The answer may be FRESH_S old.
        """
        async with self._asking:
            if self._context.clock.monotonic_s() - self._asked_s > FRESH_S:
                others = [node for node in self._live_nodes() if node != self._calls.node_id]
                self._others, _ = await self._calls.ask_each(dict.fromkeys(others, ListShipments()), Shipments)
                self._asked_s = self._context.clock.monotonic_s()
        moving = ((node, each) for node, each in self._others.items() if origin in each.moving)
        return any(node == queued_at or path in each.generations for node, each in moving)

    async def await_older(self, heads: Mapping[str, Head]) -> dict[str, str]:
        """Wait until no node that responds is shipping one of these paths in a lower generation than that of its head.

        Returns:
            The paths whose heads a late request could still undo at the origin, each with an explanation.
        """
        if not heads:
            return {}
        generations = {path: head.generation for path, head in heads.items()}
        by_node: dict[str, Shipments] = {}
        nodes = self._live_nodes()
        while True:
            responses, _ = await self._calls.ask_each(dict.fromkeys(nodes, ListShipments()), Shipments)
            by_node = {node: each for node, each in by_node.items() if node not in nodes} | responses
            if not (nodes := [node for node, each in responses.items() if _has_older(each.generations, generations)]):
                break
            await self._context.clock.sleep(POLL_S)
        late, of_any = {}, _why_any_path(by_node)
        for path, head in heads.items():
            cause = _why_abandoned(by_node, path, head) or of_any
            if cause and self._may_undo(path, head) and not await self._records.is_finalized(path, head.generation):
                late[path] = self._explain(path, cause)
        return late

    async def require_no_older(self, path: str, head: Head) -> None:
        """Raise Overloaded if a request for an earlier head of a path may still reach the origin (spec: IsFinal).

        The caller must be shipping the path. Another node's shipment is not waited for, as it may be calling this too.
        """
        by_node, _ = await self._calls.ask_each(dict.fromkeys(self._live_nodes(), ListShipments()), Shipments)
        for node, each in by_node.items():
            if node != self._calls.node_id and _has_older(each.generations, {path: head.generation}):
                raise Overloaded(f"{node} is still shipping an earlier write of {path!r}")
        if cause := _why_abandoned(by_node, path, head) or _why_any_path(by_node):
            raise Overloaded(self._explain(path, cause))

    async def why_late(self) -> str | None:
        """Return why a late request may still undo a shipment of any path, or None if none can."""
        if not self._resolver.tiers():
            return None
        ask = partial(self._calls.ask_each, response_type=Shipments)
        by_node, _ = await ask(dict.fromkeys(self._live_nodes(), ListShipments()))
        senders = (f"{node} got no response to a request" for node, each in by_node.items() if each.abandoned)
        if (cause := _why_any_path(by_node) or next(senders, None)) is None:
            return None
        by_node, failures = await ask(dict.fromkeys(by_node, ListShipments(with_unfinalized=True)))
        return cause if failures or any(each.has_reversible for each in by_node.values()) else None

    def _explain(self, path: str, cause: str) -> str:
        return (
            f"it is unknown whether {path!r} stays as it is at the origin, because {cause}; "
            f"a late request can arrive for up to {self._lifetime_s:g} s (archive.request_lifetime_s)"
        )

    def _may_undo(self, path: str, head: Head) -> bool:
        """Return whether a request for an earlier head could succeed at an origin that holds this head."""
        if not head.origin or head.is_imported or is_first(head):
            return False
        tier = next((each for each in self._resolver.tiers() if each.id == head.origin), None)
        return tier is not None and (is_reversible(head) or not tier.checks_conditions(earlier_operations(head)))

    async def _has_reversible(self) -> bool:
        store, after = self._context.store, ""
        while page := await store.queries.unfinalized(after, self._context.settings.advanced.job_page_rows):
            for path, _ in page:
                if (head := (await store.registers.read(path)).head) and self._may_undo(path, head):
                    return True
            after = page[-1][0]
        return False

    def _abandon(self, path: str, generation: int) -> None:
        until_s, abandoned = self._context.clock.monotonic_s() + self._lifetime_s, self._abandoned_now()
        if known := abandoned.get(path):
            abandoned[path] = _Abandoned(min(known.generation, generation), until_s)
        elif len(abandoned) < ABANDONED_MAX:
            abandoned[path] = _Abandoned(generation, until_s)
        else:
            self._unlisted_until_s = until_s

    def _abandoned_now(self) -> dict[str, _Abandoned]:
        now_s = self._context.clock.monotonic_s()
        self._abandoned = {path: each for path, each in self._abandoned.items() if now_s < each.until_s}
        return self._abandoned

    async def _has_unknown(self) -> bool:
        """Return whether requests of an earlier process, or more than this one remembers, may still arrive."""
        records, now_s = self._context.store.records, self._context.clock.monotonic_s()
        if now_s < self._inherited_until_s:
            if await records.counter(STOPPED) != records.incarnation - 1:
                return True
            self._inherited_until_s = -math.inf
        return now_s < self._unlisted_until_s

    def _live_nodes(self) -> list[str]:
        return [node for node in self._calls.nodes() if self._context.liveness.status(node).status != "down"]


def _has_older(running: Mapping[str, int], generations: Mapping[str, int]) -> bool:
    return any(generation < generations.get(path, 0) for path, generation in running.items())


def _why_abandoned(by_node: Mapping[str, Shipments], path: str, head: Head) -> str | None:
    """Return which node has abandoned a request for an earlier head of a path, or else None."""
    senders = (node for node, each in by_node.items() if each.abandoned.get(path, math.inf) < head.generation)
    return next((f"{node} got no response to an earlier request" for node in senders), None)


def _why_any_path(by_node: Mapping[str, Shipments]) -> str | None:
    """Return why a late request is possible for any path, given the responses of the nodes, or else None."""
    silent = sorted({peer for each in by_node.values() for peer in each.peers} - by_node.keys())
    causes = [
        *(f"{node} does not respond" for node in silent),
        *(f"{node} has crashed or lost track of its requests" for node, each in by_node.items() if each.has_unknown),
    ]
    return next(iter(causes), None if by_node else "no node responds")
