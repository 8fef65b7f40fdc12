"""Narrow sequences: a few features, a handful of operations and two or three keys, for some dozens of steps.

A bug usually needs three to five particular steps on one object. A run that draws from hundreds of operations hardly
ever takes them, while a run that has only those operations takes them in many orders. Everything here is derived from
what the features (`features.py`) and the operations (`draws`) declare. This module does no I/O.
"""

import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate
from math import sqrt
from typing import Final

from tracegen.amberio.model.oracle import predict
from tracegen.amberio.model.state import State
from tracegen.amberio.sequences.draws.draw import AWKWARD_KEYS, DRAWS, KEYS, Draw, Prerequisite
from tracegen.amberio.sequences.features import FEATURES, NOTHING, Setup, Subject
from tracegen.amberio.sequences.generator import DRAWS_MAX, Generator, Steps
from tracegen.core.errors import HarnessError

STEPS: Final = 80
CLUSTER_STEPS: Final = 50
COSTLY_STEPS_MAX: Final = 3
"""The number of operator actions and faults in a run. Each costs as much as dozens of requests."""
CHEAP_ACTIONS: Final = (
    *("operator:PassDays", "operator:SwitchTargets", "operator:AwaitTtl", "operator:AwaitCollection"),
    "operator:ManageExclusive",
)
"""The operator actions that are drawn like requests."""
FAULT_KINDS_MAX: Final = 2
COMPANION_SHARE: Final = 0.35
BACKGROUND: Final = {
    "one_read_back": 1.0,
    "small_limits": 0.85,
    "locality": 0.4,
    "reads_after_writes": 0.3,
    "large_bodies": 0.35,
    "versioning": 0.25,
    **dict.fromkeys(("metadata", "checksums", "conditions"), 0.3),  # These add parameters, but no steps.
    "faults": 0.7,
}
"""The probability that a run gets each of these features, which change what most other features do."""
BASIC_OPERATIONS: Final[Mapping[Subject, Sequence[str]]] = {
    Subject.BODIES: ("s3:GetObject", "s3:GetObjectAttributes", "s3:DeleteObject"),
    Subject.VERSIONS: (
        *("s3:GetObject", "s3:DeleteObject", "s3:DeleteObjects"),
        *("s3:ListObjects", "s3:ListObjectsV2", "s3:ListObjectVersions"),
    ),
    Subject.PROPERTIES: ("s3:GetObject", "s3:HeadObject", "s3:GetObjectAttributes"),
    Subject.BUCKETS: (
        *("s3:CreateBucket", "s3:DeleteBucket", "s3:HeadBucket", "s3:ListBuckets", "s3:GetBucketVersioning"),
        "operator:RecreateBucket",
    ),
    Subject.RIGHTS: (
        *("s3:GetObject", "s3:DeleteObject", "s3:DeleteObjects", "s3:ListObjectsV2", "s3:CreateBucket"),
        *("s3:PutPublicAccessBlock", "s3:GetPublicAccessBlock", "s3:DeletePublicAccessBlock"),
    ),
    Subject.ORIGIN: ("s3:GetObject", "s3:DeleteObject", "s3:ListObjectsV2"),
    Subject.CACHE: ("s3:HeadObject", "s3:DeleteObjects", "s3:ListObjectsV2"),
    Subject.DISKS: ("s3:GetObject", "s3:DeleteObject", "s3:ListObjectsV2"),
}
"""The operations that belong to no feature, by the state that they change or show. PutObject goes with all of them."""


def operations_of(feature: str) -> list[str]:
    """Return the operations, operator actions and faults that only runs with this feature have."""
    return sorted(name for name, each in DRAWS.items() if each.feature == feature)


def touched_by(names: Iterable[str]) -> Subject:
    """Return the state that any of the named features or operations touches."""
    touched = NOTHING
    for name in names:
        if feature := _feature_of(name):
            touched |= FEATURES[feature].touches
        for subject in (subject for subject, basic in BASIC_OPERATIONS.items() if name in basic):
            touched |= subject
    return touched


def partners_of(names: Sequence[str]) -> dict[str, int]:
    """Return the other features that touch the same state as the named ones, with the number of common subjects."""
    touched = touched_by(names)
    common = {name: len(each.touches & touched) for name, each in FEATURES.items() if name not in names}
    return {name: count for name, count in common.items() if count}


def compatible(names: Iterable[str], nodes: int) -> list[str]:
    """Return the features and operations without those that do not exist, or conflict with `nodes` or earlier ones."""
    kept: list[str] = []
    for name in dict.fromkeys(names):
        with suppress(HarnessError):
            _setup(0, nodes, [*kept, name])
            kept.append(name)
    return kept


class NarrowGenerator(Generator):
    """The source of the steps of a narrow run.

    Args:
        focus: The features and operations that the run must have. The seed adds some that touch the same state. If
            there are none, the seed draws a feature first.

    Raises:
        HarnessError: A name is neither a feature nor an operation, or needs more nodes, or excludes another name.
    """

    def __init__(self, seed: int, nodes: int, focus: Sequence[str] = ()) -> None:
        _setup(seed, nodes, focus)
        rng = random.Random(f"{seed}/narrow")
        chosen = _with_partners(rng, nodes, focus if touched_by(focus) else [*focus, _any_feature(rng, nodes)])
        background = [name for name, share in BACKGROUND.items() if rng.random() < share]
        setup = _setup(seed, nodes, compatible([*chosen, *background, *_some_companions(rng, nodes, chosen)], nodes))
        super().__init__(setup, STEPS if nodes == 1 else CLUSTER_STEPS)
        preparation = [name for feature in setup.features for name in FEATURES[feature].prepare]
        self._preparation = ["s3:CreateBucket", *map(self._through_cache, preparation)]
        drawn = [self._through_cache(name) for name in _some_operations(rng, setup, chosen)]
        named = [name for name in focus if name in DRAWS]
        self._costly = _costly_steps(rng, named, [name for name in drawn if name not in preparation])
        weights = {name: sqrt(DRAWS[name].weight) / 2 for name in self._preparation[1:]}
        weights |= {name: sqrt(max(DRAWS[name].weight, 2)) * rng.choice((0.5, 1, 2)) for name in (*drawn, *named)}
        self.operations = [name for name in weights if not _is_costly(name)]
        self._weights = list(accumulate(weights[name] for name in self.operations))
        self._keys = rng.sample(KEYS, rng.choice((2, 3)))
        if "awkward_keys" in setup.features:
            self._keys = [self._keys[0], *rng.sample(AWKWARD_KEYS, 2)]

    @property
    def traits(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys((*self.setup.features, *self.operations, *self._costly)))

    def sequence(self, state: Callable[[], State]) -> Iterator[Steps]:
        """Yield the preparing steps, and then requests, between which the costly steps come at random places."""
        rng = random.Random(f"{self.setup.seed}/steps")
        for operation in self._preparation:
            yield from self._succeeding(operation, state, rng)
        places = sorted(rng.choices(range(self._count // 5, self._count), k=len(self._costly)))
        for place, operation in [*zip(places, self._costly, strict=True), (self._count, "")]:
            while self._drawn < place:
                yield self.steps(state(), rng)
            if operation:
                yield from self._succeeding(operation, state, rng)

    def _succeeding(self, operation: str, state: Callable[[], State], rng: random.Random) -> Iterator[Steps]:
        """Yield a step of an operation that the model expects to succeed, after its prerequisites, or give up."""
        pending = [operation]
        for _ in range(2 * DRAWS_MAX):
            try:
                step = self.draw_step(draw := Draw(rng, state(), None, self._recent, self._keys), pending[-1])
            except Prerequisite as first:
                pending.append(str(first))
                continue
            if step.api == "fault" or (predict(draw.state, step).state and not draw.must_fail):
                yield self._with_last_writes(draw.state, rng, self._record(step))
                pending.pop()
            if not pending:
                return

    def _through_cache(self, operation: str) -> str:
        """Direct an S3 operation at the shared bucket if the run has one, so that all steps concern the same keys."""
        shared = operation.replace("s3:", "shared:")
        return shared if shared in DRAWS and DRAWS[shared].feature in self.setup.features else operation


def _feature_of(name: str) -> str:
    return DRAWS[name].feature if name in DRAWS else name


def _setup(seed: int, nodes: int, names: Iterable[str]) -> Setup:
    return Setup.named(seed, nodes, ",".join(map(_feature_of, names)))


def _is_costly(operation: str) -> bool:
    return operation.startswith(("operator:", "fault:")) and operation not in CHEAP_ACTIONS


def _shuffled(rng: random.Random, weights: Mapping[str, float]) -> list[str]:
    """Return the names in a random order, in which each comes first with a probability proportional to its weight."""
    return sorted(weights, key=lambda name: rng.expovariate(weights[name]))


def _any_feature(rng: random.Random, nodes: int) -> str:
    """Draw a feature. One with more operations and more partners needs more runs, and is drawn more often."""
    weights = {
        name: sqrt((2 + len(operations_of(name))) * len(each.touches)) * each.nodes_min
        for name, each in FEATURES.items()
        if each.touches and each.nodes_min <= nodes
    }
    return _shuffled(rng, weights)[0]


def _with_partners(rng: random.Random, nodes: int, focus: Sequence[str]) -> list[str]:
    """Return the focus, with up to three features that touch the same state, and with the features that they want."""
    partners = _shuffled(rng, {name: common / _burden(name, focus) for name, common in partners_of(focus).items()})
    chosen = compatible([*focus, *partners[: rng.choice((1, 2, 2, 3))]], nodes)
    for name in _setup(0, nodes, chosen).features:
        if (wants := FEATURES[name].wants) and set(wants).isdisjoint(_setup(0, nodes, chosen).features):
            chosen = compatible([*chosen, *rng.sample(wants, len(wants))], nodes)[: len(chosen) + 1]
    return chosen


def _some_companions(rng: random.Random, nodes: int, chosen: Sequence[str]) -> list[str]:
    names = dict.fromkeys(name for each in _setup(0, nodes, chosen).features for name in FEATURES[each].companions)
    return [name for name in names if rng.random() < COMPANION_SHARE]


def _burden(partner: str, focus: Sequence[str]) -> float:
    """Return a measure of how much wider a run becomes with a partner: the state that it and its needs touch."""
    present = {needed for name in filter(None, map(_feature_of, focus)) for needed in (name, *FEATURES[name].needs)}
    added = {partner, *FEATURES[partner].needs} - present
    return sum(len(FEATURES[name].touches) for name in added) ** 1.5 or 1


def _some_operations(rng: random.Random, setup: Setup, chosen: Sequence[str]) -> Iterator[str]:
    """Yield a few operations of each feature, and a few basic ones on the state that the chosen features touch."""

    def sample(names: Iterable[str], count: int) -> list[str]:
        return _shuffled(rng, {name: sqrt(DRAWS[name].weight) for name in names})[:count]

    for feature in setup.features:
        own = operations_of(feature)
        yield from sample(own, rng.randint(1, 2) + (round(sqrt(len(own))) if feature == chosen[0] else 0))
    if basic := [name for subject in touched_by(chosen) for name in BASIC_OPERATIONS.get(subject, ())]:
        yield from ("s3:PutObject", *sample(basic, rng.randint(2, 3)))


def _costly_steps(rng: random.Random, named: Sequence[str], drawn: Sequence[str]) -> list[str]:
    """Return the operator actions and faults that a run takes, in their order. It takes each of the named ones."""
    names = [name for name in dict.fromkeys([*named, *rng.sample(drawn, len(drawn))]) if _is_costly(name)]
    surplus = [name for name in names if name.startswith("fault:")][FAULT_KINDS_MAX:]
    names = [name for name in names if name in named or name not in surplus]
    steps = (2 * names)[: max(COSTLY_STEPS_MAX, sum(map(_is_costly, named)))]
    return rng.sample(steps, len(steps))
