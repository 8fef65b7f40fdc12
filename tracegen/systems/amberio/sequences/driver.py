"""Executes the steps of a sequence, and has the oracle check each response."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from tracegen.systems.amberio.model.oracle import Mismatch, Observation, Oracle, predict
from tracegen.systems.amberio.model.request import RULES
from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.model.steps import Reply, Step
from tracegen.systems.amberio.sequences.actions.operator import Operator
from tracegen.systems.amberio.sequences.actions.table import ACTIONS, CLAIMS
from tracegen.systems.amberio.sequences.deployment import Deployment
from tracegen.systems.amberio.sequences.requests import NotLearned, Requests

POLLS_S: Final = (0.1, 0.2, 0.3, 0.5, 0.5, 1, 1, 2, 4, 8, 16, 32)
"""The pauses between reads that wait for a background job."""


class Driver:
    """`taken` has the steps so far. All methods raise Mismatch or BrokenPromise."""

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.requests = Requests(deployment)
        self.taken: list[Step] = []
        self._oracle = Oracle(State(frozenset(deployment.setup.features), deployment.setup.shape.founders))

    @property
    def state(self) -> State:
        """One of the possible states."""
        return self._oracle.states[0]

    async def take(self, concurrent: Sequence[Step]) -> None:
        """Execute one step, or several at once, and wait for the background work that they cause."""
        self.taken += concurrent
        if concurrent[0].api == "operator":
            await self._act(concurrent[0])
            return
        with suppress(NotLearned):
            self._oracle.observe([await self.requests.execute(concurrent[0], self.state)])
            if not all(RULES[step.operation].is_read for step in concurrent):
                await self._await_jobs(concurrent[0])

    async def read_back(self) -> None:
        """Read all that the model holds."""
        for step in self._oracle.read_back():
            await self._read(step)

    async def _act(self, step: Step) -> None:
        if predict(self.state, step).state is None:
            return  # the manual does not allow it now
        await ACTIONS[step.name](Operator(self.deployment, self.requests, self.state), **step.parameters)
        self.requests.observed.append(done := Observation(step, Reply()))
        self._oracle.observe([done])
        await self._await_jobs(step)
        for check in CLAIMS:  # first, as reads repair what they find
            await check(Operator(self.deployment, self.requests, self.state))
        await self.read_back()

    async def _read(self, step: Step) -> None:
        with suppress(NotLearned):
            self._oracle.observe([await self.requests.execute(step, self.state)])

    async def _await_jobs(self, after: Step) -> None:
        for step in self._oracle.run_jobs(after):
            for pause_s in POLLS_S:
                with suppress(Mismatch):
                    await self._read(step)
                    break
                await asyncio.sleep(pause_s)
            else:
                await self._read(step)
