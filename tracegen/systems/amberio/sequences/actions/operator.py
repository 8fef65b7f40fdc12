"""What an operator action works with."""

from dataclasses import dataclass
from typing import Any

from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.model.steps import ROOT, Step
from tracegen.systems.amberio.scripting import BrokenPromise
from tracegen.systems.amberio.sequences.deployment import Deployment
from tracegen.systems.amberio.sequences.requests import Requests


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
