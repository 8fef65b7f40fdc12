"""Sequences that are directed at goals: of the steps that the usual generator draws, they keep those that reach one."""

import random
from collections.abc import Callable, Iterable, Iterator, Set
from contextlib import suppress
from dataclasses import replace
from typing import Final

from tracegen.systems.amberio.model.oracle import predict
from tracegen.systems.amberio.model.state import State
from tracegen.systems.amberio.sequences.draws.draw import Draw, Prerequisite
from tracegen.systems.amberio.sequences.features import FEATURES, Setup
from tracegen.systems.amberio.sequences.generator import Generator, Steps
from tracegen.systems.amberio.sequences.goals import DENIALS, DENIED, SUCCEEDS, Goal, configured, setup_for

ROUNDS: Final = 4
UNDIRECTED_STEPS: Final = 40
"""At the start of each round."""
DRAWS_FOR_AN_OPERATION: Final = 40
DRAWS_FOR_ERRORS: Final = 150
DRAWS_FOR_FEATURES: Final = 600


def directed_setup(missing: Set[Goal], seed: int) -> Setup:
    """A setup that permits many of these goals. It has a cluster only if the first of them needs one."""
    rng = random.Random(seed)
    first, *others = rng.sample(sorted(missing), len(missing))
    chosen, best = set(first), setup_for(first)
    assert best is not None
    # an operation may need more than its own feature
    drawn = [(name,) for name, feature in FEATURES.items() if rng.random() < feature.share]
    for names in (*others, *drawn):
        if not chosen.issuperset(names) and (wider := setup_for(chosen.union(names))) and wider.nodes == best.nodes:
            chosen, best = chosen.union(names), wider
    return replace(best, seed=seed)


class DirectedGenerator(Generator):
    """Tries operations and features first, and then the operator actions that they have not yet come before.

    If `known_errors` has pairs of an operation and an error, it also takes steps that are predicted to get others.
    """

    def __init__(self, setup: Setup, missing: Set[Goal], known_errors: Iterable[tuple[str, str]] = ()) -> None:
        super().__init__(setup)
        self._known_errors = set(known_errors)
        self._missing = {goal for goal in missing if goal.first in self.operations}
        self._unused = {name for goal in missing for name in goal if name in setup.features} - configured(setup)
        self._actions = sorted({goal.first for goal in self._missing if goal.second in setup.features})

    def sequence(self, state: Callable[[], State], rng: random.Random) -> Iterator[Steps]:
        actions = rng.sample(self._actions, len(self._actions))
        for number in range(1, ROUNDS + 1):
            for _ in range(UNDIRECTED_STEPS):
                yield self.steps(state(), rng)
            of_operations = sorted(goal for goal in self._missing if goal.second not in FEATURES)
            for goal in rng.sample(of_operations, len(of_operations)):
                yield from self._reach(goal, state, rng)
            for _ in range(DRAWS_FOR_FEATURES):
                with suppress(Prerequisite):
                    yield from self._try(self.any_operation(rng), state, rng) if self._unused else ()
            for _ in range(DRAWS_FOR_ERRORS if self._known_errors else 0):
                with suppress(Prerequisite):
                    yield from self._try_for_error(self.any_operation(rng), state(), rng)
            if number == ROUNDS - 1:
                self._missing |= {Goal(action, SUCCEEDS) for action in actions}
                for action in actions:
                    yield from self._reach(Goal(action, SUCCEEDS), state, rng)

    def _reach(self, goal: Goal, state: Callable[[], State], rng: random.Random) -> Iterator[Steps]:
        for _ in range(DRAWS_FOR_AN_OPERATION):
            if goal in self._missing:
                try:
                    yield from self._try(goal.first, state, rng)
                except Prerequisite as first:
                    self._missing.add(needed := Goal(str(first), SUCCEEDS))
                    yield from self._reach(needed, state, rng)

    def _try_for_error(self, operation: str, state: State, rng: random.Random) -> Iterator[Steps]:
        """Draw one request, and take it if it must fail with just one error, which is new. Raises Prerequisite."""
        step = self.draw_step(draw := Draw(rng, state), operation)
        if step.api in ("fault", "operator") or (prediction := predict(state, step)).state:
            return
        error, *others = set(prediction.errors)
        if not others and error not in DENIALS and (operation, error) not in self._known_errors:
            self._known_errors.add((operation, error))
            yield [self._record(step, draw)]

    def _try(self, operation: str, state: Callable[[], State], rng: random.Random) -> Iterator[Steps]:
        """Draw one step, and take it if the model says that it reaches something. Raises Prerequisite."""
        step = self.draw_step(draw := Draw(rng, state()), operation)
        prediction = None if step.api == "fault" else predict(draw.state, step)
        if not prediction or step.api == "invalid" or (prediction.state and not draw.must_fail):
            goal, features = Goal(operation, SUCCEEDS), draw.used & self._unused
        elif not prediction.state and DENIALS.issuperset(prediction.errors):
            goal, features = Goal(operation, DENIED), set()
        else:
            return
        if goal in self._missing or features:
            self._missing.discard(goal)
            self._unused -= features
            self.used[step.number] = draw.used
            yield self._with_last_writes(draw.state, rng, step)
