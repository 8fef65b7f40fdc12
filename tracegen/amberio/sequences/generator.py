"""The generator of a sequence's random steps, each drawn from the model's current state. It does no I/O."""

import importlib
import pkgutil
import random
import re
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Any, Final

from tracegen.amberio.model.oracle import predict
from tracegen.amberio.model.request import Check, is_read
from tracegen.amberio.model.rules.recovery import INTERRUPTIBLE, is_at_origin, is_interruptible
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import ACCOUNTS, ROOT, Step
from tracegen.amberio.sequences import draws
from tracegen.amberio.sequences.clients.s3 import operation_model
from tracegen.amberio.sequences.draws.access import caller
from tracegen.amberio.sequences.draws.draw import DRAWS, Draw, Prerequisite
from tracegen.amberio.sequences.features import Setup
from tracegen.clients.signatures import CHUNKED

for _module in pkgutil.iter_modules(draws.__path__):
    importlib.import_module(f"{draws.__name__}.{_module.name}")

ATOMIC: Final = (
    re.compile("(s3|grpc|native):(Put|Get|Head|Delete)(Object|Blob)(Stream|Tagging|Acl|Retention|LegalHold)?"),
    re.compile("s3:((Put|Get|Delete)(Bucket(Versioning|Tagging|Cors|Encryption)|ObjectLockConfiguration)|.*Resource)"),
    re.compile("shared:(Put|Get|Head|Delete)Object"),
    re.compile("iceberg:(AppendRows|CommitTransaction|LoadTable)"),
)
"""Sets of operations that are linearizable among each other: each takes effect in one register or transaction."""
STEPS: Final = 250
FEW_FEATURES: Final = 6
"""The largest number of features for which a run gives extra weight to the requests of those features.

Without the extra weight, plain puts and gets would fill the run.
"""
PHASE_STEPS: Final = 50
PHASE_FEATURES: Final = 4
PHASE_FACTOR: Final = 8
"""The weight multiplier for the few features that each phase favours, in runs with the feature `phases`.

Steps are concentrated in this way because a bug often needs several steps that build on each other.
"""
CONCURRENT_SHARE: Final = 0.3
EVEN_SHARE: Final = 0.7
"""The share of concurrent steps whose operation is drawn without weights, so that rare operations race too."""
KEPT_SHARE: Final = 0.5
"""The probability of keeping a drawn request for which the model predicts an error."""
KEPT_IF_ABSENT_SHARE: Final = 0.1
"""The probability of keeping a request that is predicted to fail with 404, as most do early in a run."""
KEPT_IF_IDLE_SHARE: Final = 0.2
"""The probability of keeping a request for a setting that has no effect, or recurs within `IDLE_STEPS` steps."""
IDLE_STEPS: Final = 6
KEPT_WITH_POLICIES_SHARE: Final = 0.5
"""A further factor in runs with bucket policies, unless the caller has some of a request's permissions but not all.

Only such a request shows that the server has forgotten one of several checks.
"""
RECALLED_CHECKS: Final = 200
"""The number of the latest checks of permissions from which policies are drawn."""

KINDS_OF_A_WRITE: Final = 6
"""The approximate number of kinds of trace events that a write causes."""
KINDS_OF_A_SHIPMENT: Final = 6
"""The approximate number of further kinds of trace events that sending a write to an origin causes."""
RIVAL_SHARE: Final = 0.3
SUDDEN_SHARE: Final = 0.8
LAST_WRITES_MAX: Final = 3
DRAWS_MAX: Final = 20

Steps = Sequence[Step]
"""A group of steps that are executed together: a single step, or several concurrent steps."""


class Generator:
    """The source of about `count` random steps, from all operations that a setup's features permit."""

    def __init__(self, setup: Setup, count: int = STEPS) -> None:
        self.setup = setup
        self.operations = sorted(name for name, each in DRAWS.items() if each.feature in ("", *setup.features))
        self._count = count
        self._drawn = 0
        self._checked = deque[Check](maxlen=RECALLED_CHECKS)
        self._latest = deque[str](maxlen=IDLE_STEPS)
        self._keys: Sequence[str] = ()
        self._postponed: list[str] = []
        self._recent: dict[str, Any] = {}
        self._weights = self._weights_for(setup.features if len(setup.features) <= FEW_FEATURES else (), 3)

    @property
    def traits(self) -> tuple[str, ...]:
        """The features, and any operations, that distinguish this run from others."""
        return self.setup.features

    def sequence(self, state: Callable[[], State]) -> Iterator[Steps]:
        """Yield all steps of a run, in groups that are executed concurrently. The setup's seed determines them.

        Args:
            state: A function that returns the model's state after the steps yielded so far.
        """
        rng = random.Random(f"{self.setup.seed}/steps")
        features = sorted({DRAWS[name].feature for name in self.operations})
        for start in range(0, self._count, PHASE_STEPS):
            if start and "phases" in self.setup.features:
                self._weights = self._weights_for(rng.choices(features, k=PHASE_FEATURES), PHASE_FACTOR)
            while self._drawn < min(start + PHASE_STEPS, self._count):
                yield self.steps(state(), rng)

    def steps(self, state: State, rng: random.Random) -> list[Step]:
        """Draw the next step or group of concurrent steps, and record it as part of the sequence."""
        steps = [self._next(state, rng)]
        if steps[0].api == "operator":
            return self._with_last_writes(state, rng, steps[0])
        if "rivals" in state.features and (rival := self._rival_at_event(state, rng, steps[0])):
            return [*steps, rival]
        may_race = _may_race(steps[0]) and steps[0].operation in self.operations
        if "concurrency" in state.features and may_race and rng.random() < CONCURRENT_SHARE:
            steps += [self._next(state, rng, steps[0]) for _ in range(rng.choice((1, 1, 2)))]
        return steps

    def _rival_at_event(self, state: State, rng: random.Random, first: Step) -> Step | None:
        """Sometimes return a write of the same object, which waits for one of the events that `first` causes."""
        bucket = state.own_buckets.get(first.parameters.get("Bucket", ""))
        if not (bucket and ATOMIC[0].fullmatch(first.operation) and _may_race(first)):
            return None
        if not (draw := Draw(rng, state, first, self._recent)).uses("rivals", RIVAL_SHARE):
            return None
        kinds = KINDS_OF_A_WRITE + KINDS_OF_A_SHIPMENT * is_at_origin(state, bucket)
        at_event = rng.randint(1, 2 if is_read(first.name) else kinds)
        step = self.draw_step(draw, draw.pick("s3:PutObject", "s3:PutObject", "s3:DeleteObject"))
        return self._record(step.but(is_concurrent=True, at_event=at_event)) if self._is_kept(draw, step) else None

    def _with_last_writes(self, state: State, rng: random.Random, action: Step) -> list[Step]:
        """Return the group for a recorded step: the step alone, or concurrent writes and then a sudden LoseSite."""
        if action.name != "LoseSite" or "sudden_loss" not in state.features or rng.random() >= SUDDEN_SHARE:
            return [action]
        self._drawn, writes = action.number - 1, dict[object, Step]()
        operations = [name for name in INTERRUPTIBLE if DRAWS[name].feature in ("", *state.features)]
        for operation in rng.choices(operations, k=DRAWS_MAX):
            with suppress(Prerequisite):
                step = self.draw_step(draw := Draw(rng, state, keys=self._keys), operation)
                subject = step.parameters.get("Bucket"), step.parameters.get("Key")
                fits = subject not in writes and len(writes) < LAST_WRITES_MAX and is_interruptible(state, step)
                if fits and not draw.must_fail and predict(state, step).state:
                    writes[subject] = self._record(step.but(is_concurrent=bool(writes), is_repeated=False))
        if writes:
            at_event = rng.randint(KINDS_OF_A_WRITE // 2, KINDS_OF_A_WRITE + KINDS_OF_A_SHIPMENT + 2)
            action = Step(
                self._drawn + 1, ROOT, action.operation, is_concurrent=True, at_event=at_event, **action.parameters
            )
        self._drawn = action.number
        return [*writes.values(), action]

    def _weights_for(self, favoured: Sequence[str], factor: int) -> list[float]:
        """Return the operations' cumulative weights, with the favoured features' requests multiplied by `factor`."""

        def weight(name: str) -> float:
            is_favoured = DRAWS[name].feature in favoured and not name.startswith(("operator", "fault"))
            drawn = random.Random(f"{self.setup.seed}/{name}").choice((0.4, 1, 1, 2.5))
            return DRAWS[name].weight * (factor * drawn if is_favoured else drawn)

        return list(accumulate(map(weight, self.operations)))

    def _any_operation(self, rng: random.Random) -> str:
        return rng.choices(self.operations, cum_weights=self._weights)[0]

    def _next(self, state: State, rng: random.Random, rival: Step | None = None) -> Step:
        while True:
            operation = rng.choice(self.operations) if rival and rng.random() < EVEN_SHARE else self._any_operation(rng)
            if self._postponed and not rival:
                operation = self._postponed.pop()
            if rival and not _are_atomic(operation, rival.operation):
                continue
            draw = Draw(rng, state, rival, self._recent, self._keys)
            try:
                step = self.draw_step(draw, operation if state.buckets or rival or draw.maybe() else "s3:CreateBucket")
            except Prerequisite as first:
                self._postponed += [operation, str(first)]
                continue
            if rival:
                step = step.but(is_concurrent=True)
            if (not rival or _may_race(step)) and self._is_kept(draw, step):
                return self._record(step)

    def _is_kept(self, draw: Draw, step: Step) -> bool:
        """Decide whether to take a candidate step, by how much its predicted outcome can show."""
        if step.api == "fault":
            return not draw.must_fail
        prediction = predict(draw.state, step)
        self._checked += prediction.checked
        if draw.must_fail if prediction.state else step.api == "operator":
            return False
        if {each.is_allowed for each in prediction.checked} == {True, False}:
            return True
        if not draw.rival and draw.uses("policies", 1 - KEPT_WITH_POLICIES_SHARE):
            return False
        if prediction.state:
            return not self._is_idle(step, draw.state, prediction.state) or draw.maybe(KEPT_IF_IDLE_SHARE)
        is_absent = any(error.startswith("404") for error in prediction.errors)
        return draw.maybe(KEPT_IF_ABSENT_SHARE if is_absent else KEPT_SHARE)

    def _is_idle(self, step: Step, before: State, after: State) -> bool:
        """Return whether a step concerns settings or identities, and changes nothing or repeats a recent operation."""
        if step.api not in ("s3", "iam") or step.is_concurrent or re.search("Object(?!Lock)|Part|Upload", step.name):
            return False
        return step.operation in self._latest or (not is_read(step.name) and after == before)

    def _record(self, step: Step) -> Step:
        self._drawn = step.number
        self._latest.append(step.operation)
        self._recent |= step.parameters
        return step

    def draw_step(self, draw: Draw, operation: str) -> Step:
        """Draw the caller and arguments of a candidate step, without recording it or predicting whether it succeeds.

        Raises:
            Prerequisite: A step of another operation should come first.
        """
        drawn, (api, name) = DRAWS[operation], operation.split(":")
        draw.checked = self._checked
        arguments = dict(drawn.parameters(draw))
        if api in ("operator", "fault"):
            return Step(self._drawn + 1, ROOT, operation, **arguments)
        if api == "admin":
            draw.account = ROOT
        if api in ("s3", "shared") and "via" not in arguments:
            arguments |= _of_any_s3_request(draw, name)
        if not is_read(name) and draw.uses("retries", 0.25):
            arguments["is_repeated"] = True
        return Step(self._drawn + 1, caller(draw), operation, **arguments)


def _are_atomic(one: str, other: str) -> bool:
    return any(each.fullmatch(one) and each.fullmatch(other) for each in ATOMIC)


def _may_race(step: Step) -> bool:
    """Return whether a step may be concurrent: its operation must be atomic, and it must have no date condition.

    The model can compare a date only with the one version from which it was taken.
    """
    has_date = any(name.endswith("Since") for name in step.parameters)
    return not has_date and any(each.fullmatch(step.operation) for each in ATOMIC)


def _of_any_s3_request(draw: Draw, name: str) -> dict[str, Any]:
    drawn, members = {}, operation_model(name).input_shape.members
    if draw.uses("signatures", 0.7):
        ways = ("sigv4", "sigv4", "presigned", "virtual-host", "bearer")
        older = () if name.endswith("Resource") else ("sigv2", "presigned-v2")  # S3 Control has only version 4
        drawn["via"] = draw.pick(*ways, *older, *(CHUNKED if "Body" in members else ()))
    if "ExpectedBucketOwner" in members and draw.maybe(0.03):
        drawn["ExpectedBucketOwner"] = draw.pick(*ACCOUNTS)
    if "RequestPayer" in members and draw.uses("bucket_settings"):
        drawn["RequestPayer"] = "requester"
    return drawn
