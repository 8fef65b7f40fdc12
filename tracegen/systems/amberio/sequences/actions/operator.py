"""What an operator action works with."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from tracegen.systems.amberio.model.patterns import Including, difference
from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.model.steps import ROOT, Document, Step
from tracegen.systems.amberio.scripting import BrokenPromise, expect, send_once, until
from tracegen.systems.amberio.sequences.deployment import Deployment
from tracegen.systems.amberio.sequences.features import Sections
from tracegen.systems.amberio.sequences.requests import Requests

POLL_S: Final = 0.1
START_S: Final = 60.0
HEALTH_S: Final = 2.0
PAUSES_S: Final = tuple(0.05 * 1.3**attempt for attempt in range(22))
"""About a minute in all."""


async def eventually(what: str, ask: Callable[[], Awaitable[Any]], pattern: object) -> Any:
    """The first result that matches a pattern. Raises BrokenPromise if none does in time."""
    for pause_s in PAUSES_S:
        if not (differs := difference(pattern, found := await ask(), {})):
            return found
        await asyncio.sleep(pause_s)
    raise BrokenPromise(f"{what}{differs}, even after {sum(PAUSES_S):.0f} s: {found!r:.1500}")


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

    async def poll(self, operation: str, fields: Document, /, at: str = "", **parameters: Any) -> Any:
        """Repeat a `call` until its response has these fields, which may be patterns."""
        return await eventually(operation, partial(self.call, operation, at, **parameters), Including(fields))

    @property
    def running(self) -> list[str]:
        """The nodes that run, whether or not they are members."""
        return [node for node in self.deployment.cluster.nodes if self.deployment.cluster.state(node) == "running"]

    def configure(self, sections: Sections) -> None:
        """Change these settings in the files of all nodes."""
        for node in self.deployment.cluster.nodes:
            self.deployment.configure(node, sections)

    async def stop(self, nodes: Sequence[str]) -> None:
        """Stop these nodes together, as SIGTERM does."""
        codes = await asyncio.gather(*map(self.deployment.cluster.terminate, nodes))
        expect(f"the exit codes of {nodes}", codes, [0] * len(nodes))

    async def start(self, nodes: Sequence[str]) -> None:
        """Start these nodes together, and wait until all members that run are healthy."""
        await self.launch(nodes)
        await self.await_health([node for node in self.state.nodes if node in self.running])

    async def launch(self, nodes: Sequence[str]) -> None:
        """Start these nodes together, and wait until they accept requests."""
        try:
            await asyncio.wait_for(asyncio.gather(*map(self.deployment.cluster.start_node, nodes)), START_S)
        except TimeoutError:
            raise BrokenPromise(f"it takes more than {START_S:g} s to start {nodes}") from None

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
