"""The generator of a sequence's random steps, each drawn from the model's current state. It does no I/O."""

import importlib
import pkgutil
import random
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Any, Final

from tracegen.amberio.model.oracle import predict
from tracegen.amberio.model.request import is_read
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
BUILD_UP_SHARE: Final = 0.3
"""The share of a run's steps that come before `every_action` forces actions, so that these find data."""
MISSING_ACTION_SHARE: Final = 0.3
"""The probability that a later step is an operator action which the run has not taken yet."""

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
    """The source of about `count` random steps for a run with the given setup.

    Attributes:
        used: The features that each generated step exercises, by step number.
        forks: Pairs of a number of steps and a seed. After that many steps, the sequence continues from the new seed
            (see `SequencePlan`).
    """

    forks: Sequence[tuple[int, int]] = ()

    def __init__(self, setup: Setup, count: int = STEPS) -> None:
        self.operations = sorted(name for name, each in DRAWS.items() if each.feature in ("", *setup.features))
        self.used: dict[int, set[str]] = {}
        self._count = count
        self._missing_actions = {name for name in self.operations if name.startswith("operator:")}
        self._postponed: list[str] = []
        self._recent: dict[str, Any] = {}
        self._setup = setup
        self._weights = self._weights_for(setup.features if len(setup.features) <= FEW_FEATURES else (), 3)

    def seeded_sequence(self, state: Callable[[], State]) -> Iterator[Steps]:
        """Yield the groups of steps of a run, as `sequence` does, with randomness from the setup's seed and `forks`."""
        rng, forks = random.Random(f"{self._setup.seed}/steps"), list(self.forks)
        for steps in self.sequence(state, rng):
            yield steps
            if forks and len(self.used) >= forks[0][0]:
                rng.seed(forks.pop(0)[1])

    def sequence(self, state: Callable[[], State], rng: random.Random) -> Iterator[Steps]:
        """Yield all steps of a run, in groups that are executed concurrently.

        Args:
            state: A function that returns the model's state after the steps yielded so far.
        """
        features = sorted({DRAWS[name].feature for name in self.operations})
        for start in range(0, self._count, PHASE_STEPS):
            if start and "phases" in self._setup.features:
                self._weights = self._weights_for(rng.choices(features, k=PHASE_FEATURES), PHASE_FACTOR)
            while len(self.used) < min(start + PHASE_STEPS, self._count):
                yield self._missing_action(state(), rng) or self.steps(state(), rng)

    def any_operation(self, rng: random.Random) -> str:
        """Draw the name of one of the run's operations, according to their current weights."""
        return rng.choices(self.operations, cum_weights=self._weights)[0]

    def steps(self, state: State, rng: random.Random) -> list[Step]:
        """Draw the next step or group of concurrent steps, and record it as part of the sequence."""
        steps = [self._next(state, rng)]
        if steps[0].api == "operator":
            return self._with_last_writes(state, rng, steps[0])
        if "rivals" in state.features and (rival := self._rival_at_event(state, rng, steps[0])):
            return [*steps, rival]
        if "concurrency" in state.features and _may_race(steps[0]) and rng.random() < CONCURRENT_SHARE:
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
        return self._record(step.but(is_concurrent=True, at_event=at_event), draw) if _is_kept(draw, step) else None

    def _with_last_writes(self, state: State, rng: random.Random, action: Step) -> list[Step]:
        """Return the group for a recorded step: the step alone, or concurrent writes and then a sudden LoseSite."""
        if action.name != "LoseSite" or "sudden_loss" not in state.features or rng.random() >= SUDDEN_SHARE:
            return [action]
        used, writes = self.used.pop(action.number), dict[object, Step]()
        operations = [name for name in INTERRUPTIBLE if name in self.operations]
        for operation in rng.choices(operations, k=DRAWS_MAX):
            with suppress(Prerequisite):
                step = self.draw_step(draw := Draw(rng, state), operation)
                subject = step.parameters.get("Bucket"), step.parameters.get("Key")
                fits = subject not in writes and len(writes) < LAST_WRITES_MAX and is_interruptible(state, step)
                if fits and not draw.must_fail and predict(state, step).state:
                    writes[subject] = self._record(step.but(is_concurrent=bool(writes), is_repeated=False), draw)
        if writes:
            at_event = rng.randint(KINDS_OF_A_WRITE // 2, KINDS_OF_A_WRITE + KINDS_OF_A_SHIPMENT + 2)
            action = Step(
                len(self.used) + 1, ROOT, action.operation, is_concurrent=True, at_event=at_event, **action.parameters
            )
            used.add("sudden_loss")
        self.used[action.number] = used
        return [*writes.values(), action]

    def _weights_for(self, favoured: Sequence[str], factor: int) -> list[float]:
        """Return the operations' cumulative weights, with the favoured features' requests multiplied by `factor`."""

        def weight(name: str) -> float:
            is_favoured = DRAWS[name].feature in favoured and not name.startswith(("operator", "fault"))
            drawn = random.Random(f"{self._setup.seed}/{name}").choice((0.4, 1, 1, 2.5))
            return DRAWS[name].weight * (factor * drawn if is_favoured else drawn)

        return list(accumulate(map(weight, self.operations)))

    def _next(self, state: State, rng: random.Random, rival: Step | None = None) -> Step:
        while True:
            operation = rng.choice(self.operations) if rival and rng.random() < EVEN_SHARE else self.any_operation(rng)
            if self._postponed and not rival:
                operation = self._postponed.pop()
            if rival and not any(each.fullmatch(operation) and each.fullmatch(rival.operation) for each in ATOMIC):
                continue
            draw = Draw(rng, state, rival, self._recent)
            try:
                step = self.draw_step(draw, operation if state.buckets or rival or draw.maybe() else "s3:CreateBucket")
            except Prerequisite as first:
                self._postponed += [operation, str(first)]
                continue
            if rival and draw.uses("concurrency", 1.0):
                step = step.but(is_concurrent=True)
            if (not rival or _may_race(step)) and _is_kept(draw, step):
                return self._record(step, draw)

    def _missing_action(self, state: State, rng: random.Random) -> list[Step]:
        """Return a permitted operator action that the run has not taken yet, or [].

        An action is returned only sometimes, and only with the feature `every_action`.
        """
        is_due = "every_action" in self._setup.features and len(self.used) >= BUILD_UP_SHARE * self._count
        if not is_due or rng.random() >= MISSING_ACTION_SHARE:
            return []
        for operation in rng.sample(sorted(self._missing_actions), len(self._missing_actions)):
            with suppress(Prerequisite):
                draw = Draw(rng, state, None, self._recent)
                if _is_kept(draw, step := self.draw_step(draw, operation)):
                    return self._with_last_writes(state, rng, self._record(step, draw))
        return []

    def _record(self, step: Step, draw: Draw) -> Step:
        self.used[step.number] = draw.used
        self._recent |= step.parameters
        self._missing_actions.discard(step.operation)
        return step

    def draw_step(self, draw: Draw, operation: str) -> Step:
        """Draw the caller and arguments of a candidate step, without recording it or predicting whether it succeeds.

        Raises:
            Prerequisite: A step of another operation should come first.
        """
        drawn, (api, name) = DRAWS[operation], operation.split(":")
        draw.uses(drawn.feature, 1.0)
        arguments = dict(drawn.parameters(draw))
        if api in ("operator", "fault"):
            return Step(len(self.used) + 1, ROOT, operation, **arguments)
        if api == "admin":
            draw.account = ROOT
        if api in ("s3", "shared") and "via" not in arguments:
            arguments |= _of_any_s3_request(draw, name)
        if not is_read(name) and draw.uses("retries", 0.25):
            arguments["is_repeated"] = True
        return Step(len(self.used) + 1, caller(draw), operation, **arguments)


def _is_kept(draw: Draw, step: Step) -> bool:
    if step.api == "fault" or (prediction := predict(draw.state, step)).state:
        return not draw.must_fail
    is_absent = any(error.startswith("404") for error in prediction.errors)
    return step.api != "operator" and draw.maybe(KEPT_IF_ABSENT_SHARE if is_absent else KEPT_SHARE)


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
