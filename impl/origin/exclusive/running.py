"""Tracks the shipments that are in progress, so that a flush can wait for those that could undo its work.

For example, n1 is still sending an object when a client deletes it. A flush through n2 would find the origin without
the object, and report success. The object would then appear at the origin, until n1 has shipped the deletion.

A request whose sender has given up, crashed or become unreachable cannot be awaited. Finalization repairs its effect.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from impl.node.context import NodeContext
from impl.origin.pages.calls import ListShipments, NodeCalls

POLL_S: Final = 0.1


class RunningShipments:
    """The shipments that are in progress on this node, and a client for those of the other nodes."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._calls = NodeCalls(context, self.respond)
        self._generations: dict[str, int] = {}

    @contextmanager
    def tracking(self, path: str, generation: int) -> Iterator[None]:
        """List a path as being shipped for the duration of the `with` block.

        `generation` is the generation of the head when the shipment begins. Blocks for the same path must not overlap.
        """
        self._generations[path] = generation
        try:
            yield
        finally:
            del self._generations[path]

    async def respond(self, call: ListShipments) -> dict[str, int]:
        """Return a mapping from each path that this node is shipping to the generation that was given to `tracking`."""
        return dict(self._generations)

    async def await_older(self, generations: Mapping[str, int]) -> None:
        """Wait until no node that responds is shipping one of these paths in a lower generation than the given one."""
        context = self._context
        if not generations:
            return
        nodes = [node for node in self._calls.nodes() if context.liveness.status(node).status != "down"]
        while nodes := await self._shipping_older(nodes, generations):
            await context.clock.sleep(POLL_S)

    async def _shipping_older(self, nodes: list[str], generations: Mapping[str, int]) -> list[str]:
        by_node, _ = await self._calls.ask_each(dict.fromkeys(nodes, ListShipments()), dict[str, int])
        return [
            node
            for node, running in by_node.items()
            if any(generation < generations.get(path, 0) for path, generation in running.items())
        ]
