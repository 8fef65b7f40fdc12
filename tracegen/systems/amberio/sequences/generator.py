"""Draws the steps of a sequence, each from the state that the model has by then. Pure."""

import importlib
import pkgutil
import random
from itertools import accumulate
from typing import Any, Final

from tracegen.systems.amberio.model.oracle import predict
from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.model.steps import ACCOUNTS, ROOT, Step
from tracegen.systems.amberio.sequences import draws
from tracegen.systems.amberio.sequences.clients.s3 import operation_model
from tracegen.systems.amberio.sequences.draws.access import caller
from tracegen.systems.amberio.sequences.draws.draw import DRAWS, Draw
from tracegen.systems.amberio.sequences.features import Setup

for _module in pkgutil.iter_modules(draws.__path__):
    importlib.import_module(f"{draws.__name__}.{_module.name}")

KEPT_SHARE: Final = 0.5
"""Of the steps that the model refuses."""
KEPT_IF_ABSENT_SHARE: Final = 0.1
"""The same if what they name does not exist, which is true of most steps early in a run."""


class Generator:
    """`used` has the features that each step exercises, by its number."""

    def __init__(self, setup: Setup) -> None:
        self.operations = sorted(name for name, each in DRAWS.items() if each.feature in ("", *setup.features))
        self.used: dict[int, set[str]] = {}
        factors = {name: random.Random(f"{setup.seed}/{name}").choice((0.4, 1, 1, 2.5)) for name in self.operations}
        self._weights = list(accumulate(DRAWS[name].weight * factor for name, factor in factors.items()))

    def steps(self, state: State, rng: random.Random) -> list[Step]:
        """The next step, or several concurrent ones."""
        while True:
            (operation,) = rng.choices(self.operations, cum_weights=self._weights)
            draw = Draw(rng, state)
            step = self._step(draw, operation if state.buckets or draw.maybe() else "s3:CreateBucket")
            errors, after, _ = predict(state, step)
            is_absent = any(error.startswith("404") for error in errors)
            if after or (step.api != "operator" and draw.maybe(KEPT_IF_ABSENT_SHARE if is_absent else KEPT_SHARE)):
                self.used[step.number] = draw.used
                return [step]

    def _step(self, draw: Draw, operation: str) -> Step:
        drawn = DRAWS[operation]
        draw.uses(drawn.feature, 1.0)
        arguments = drawn.parameters(draw)
        if operation.startswith("admin:"):
            draw.account = ROOT
        if operation.startswith("s3:") and "via" not in arguments:
            arguments = {**arguments, **_of_any_s3_request(draw, operation.removeprefix("s3:"))}
        return Step(
            len(self.used) + 1, ROOT if operation.startswith("operator:") else caller(draw), operation, **arguments
        )


def _of_any_s3_request(draw: Draw, name: str) -> dict[str, Any]:
    drawn, members = {}, operation_model(name).input_shape.members
    if draw.uses("signatures", 0.7):
        drawn["via"] = draw.pick("sigv4", "sigv4", "presigned", "virtual-host")
    if "ExpectedBucketOwner" in members and draw.maybe(0.03):
        drawn["ExpectedBucketOwner"] = draw.pick(*ACCOUNTS)
    if "RequestPayer" in members and draw.uses("bucket_settings"):
        drawn["RequestPayer"] = "requester"
    return drawn
