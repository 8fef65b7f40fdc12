"""The `Operator` that executes the operator actions of a generated sequence."""

from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import ROOT, Document, Reply, Step
from tracegen.amberio.sequences.requests import Requests


class ModelOperator(Operator):
    """An `Operator` that can check its results against `state`, the model's state before the action.

    Its calls may use any API. They are sent with the root key, and recorded as steps.
    """

    def __init__(self, deployment: Deployment, requests: Requests, state: State) -> None:
        super().__init__(deployment)
        self.requests = requests
        self.state = state
        self.members = state.nodes

    def short_of_copies(self) -> set[str] | None:
        """Return the paths of the model's objects that lack an intact copy or shard, or None if that is unknown."""
        paths = {f"{name}/{key}" for name, bucket in self.state.buckets.items() for key in bucket.objects}
        short = self.deployment.short_of_copies(self.members, self.state.factor)
        return None if short is None else paths & short

    async def _execute(self, operation: str, at: str, parameters: Document) -> Reply:
        return (await self.requests.execute(Step(0, ROOT, operation, **parameters), self.state, at)).reply
