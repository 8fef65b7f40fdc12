"""Tracks the shipments that are in progress, so that other nodes do not repeat them, and a flush can wait for them.

A flush must wait for the shipments that could undo its work. For example, n1 is still sending an object when a client
deletes it. A flush through n2 would find the origin without the object, and report success. The object would then
appear at the origin, until n1 has shipped the deletion.

A request whose sender has given up, crashed or become unreachable cannot be awaited. Finalization repairs its effect.
"""

import asyncio
import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from impl.node.context import NodeContext
from impl.origin.client.client import TALLY
from impl.origin.client.link import Traffic
from impl.origin.exclusive.resolver import Resolver
from impl.origin.pages.calls import ListShipments, NodeCalls, Shipments

POLL_S: Final = 0.1
FRESH_S: Final = 1.0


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

    @contextmanager
    def tracking(self, path: str, generation: int) -> Iterator[None]:
        """List a path as being shipped for the duration of the `with` block.

        `generation` is the generation of the head when the shipment begins. Blocks for the same path must not overlap.
        """
        self._generations[path], self.traffic[path] = generation, Traffic()
        token = TALLY.set(self.traffic[path])
        try:
            yield
        finally:
            del self._generations[path], self.traffic[path]
            TALLY.reset(token)

    async def respond(self, call: ListShipments) -> Shipments:
        """Return this node's shipments, each with the generation that was given to `tracking`."""
        tiers = (tier for tier in self._resolver.tiers() if not tier.trouble)
        return Shipments(
            dict(self._generations), tuple(tier.id for tier in tiers if tier.monitor.link.uploads.is_moving)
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

    async def await_older(self, generations: Mapping[str, int]) -> None:
        """Wait until no node that responds is shipping one of these paths in a lower generation than the given one."""
        context = self._context
        if not generations:
            return
        nodes = self._live_nodes()
        while nodes := await self._shipping_older(nodes, generations):
            await context.clock.sleep(POLL_S)

    def _live_nodes(self) -> list[str]:
        return [node for node in self._calls.nodes() if self._context.liveness.status(node).status != "down"]

    async def _shipping_older(self, nodes: list[str], generations: Mapping[str, int]) -> list[str]:
        by_node, _ = await self._calls.ask_each(dict.fromkeys(nodes, ListShipments()), Shipments)
        return [
            node
            for node, running in by_node.items()
            if any(generation < generations.get(path, 0) for path, generation in running.generations.items())
        ]
