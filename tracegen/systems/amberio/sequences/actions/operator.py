"""What an operator action works with."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.model.steps import ROOT, Step
from tracegen.systems.amberio.scripting import BrokenPromise, expect, send_once, until
from tracegen.systems.amberio.sequences.deployment import Deployment
from tracegen.systems.amberio.sequences.requests import Requests

POLL_S: Final = 0.1
HEALTH_S: Final = 2.0


@dataclass(frozen=True)
class Operator:
    """What an action works with. `state` is the model's before the action."""

    deployment: Deployment
    requests: Requests
    state: State

    async def call(self, operation: str, /, at: str = "", **parameters: Any) -> Any:
        """The response to a request with the root key, at this node or any. Raises BrokenPromise if it is an error."""
        step = Step(0, ROOT, operation, **parameters)
        reply = (await self.requests.execute(step, self.state, at)).reply
        if reply.error:
            raise BrokenPromise(f"{step!r:.300} fails with {reply.error}: {reply.message}")
        return reply.document

    async def stop(self, nodes: Sequence[str]) -> None:
        """Stop these nodes together, as SIGTERM does."""
        codes = await asyncio.gather(*map(self.deployment.cluster.terminate, nodes))
        expect(f"the exit codes of {nodes}", codes, [0] * len(nodes))

    async def start(self, nodes: Sequence[str]) -> None:
        """Start these nodes together, and wait until all members that run are healthy."""
        cluster = self.deployment.cluster
        await asyncio.gather(*map(cluster.start_node, nodes))
        await self.await_health([node for node in self.state.nodes if cluster.state(node) == "running"])

    async def restart(self, nodes: Sequence[str]) -> None:
        """Stop all of these, and then start them."""
        await self.stop(nodes)
        await self.start(nodes)

    async def await_health(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            await until(f"{node} is healthy", partial(self.is_healthy, node), POLL_S)

    async def is_healthy(self, node: str) -> bool:
        """Would a load balancer use it?"""
        response = await send_once(self.deployment.cluster, node, "GET", "/_/api/v1/healthz", None, {}, HEALTH_S)
        return response is not None and response.status == 200
