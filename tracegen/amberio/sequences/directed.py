"""Sequences that aim at coverage goals (`goals.py`), by keeping only the drawn steps that reach a missing goal."""

import random
from collections.abc import Callable, Iterable, Iterator, Set
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from typing import Final

from tracegen.amberio.model.oracle import Oracle, predict
from tracegen.amberio.model.request import RULES
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.draws.draw import DRAWS, Draw, Prerequisite
from tracegen.amberio.sequences.features import FEATURES, Setup
from tracegen.amberio.sequences.generator import Generator, Steps
from tracegen.amberio.sequences.goals import DENIALS, DENIED, SUCCEEDS, Goal, configured, goals_of, setup_for

ROUNDS: Final = 4
UNDIRECTED_STEPS: Final = 40
"""The number of ordinary steps with which each round begins. A cluster divides it by its number of nodes."""
REHEARSALS_MIN: Final = 4
REHEARSALS_MAX: Final = 64
DRAWS_FOR_AN_OPERATION: Final = 40
DRAWS_FOR_ERRORS: Final = 150
DRAWS_FOR_FEATURES: Final = 600
DRAWS_FOR_A_PREPARATION: Final = 1500


def directed_setup(missing: Set[Goal], seed: int, nodes_min: int = 1) -> Setup:
    """Return a setup in which a directed sequence is likely to reach many of the missing goals.

    A setup that permits a goal may still prevent it. For example, a site cannot be lost before it has an origin.
    Several setups are therefore rehearsed on the model alone, which costs far less than a run. The rehearsals
    continue, up to a limit, until one of them reaches a goal.
    """
    reached: dict[Setup, int] = {}
    for number in range(REHEARSALS_MAX):
        if number >= REHEARSALS_MIN and any(reached.values()):
            break
        drawn = _permitting_setup(missing, seed * REHEARSALS_MAX + number)
        setup = replace(drawn, nodes=max(drawn.nodes, nodes_min))
        reached[setup] = len(_rehearse(setup, missing))
    return max(reached, key=lambda setup: (reached[setup], -len(setup.features)))


def _permitting_setup(missing: Set[Goal], seed: int) -> Setup:
    """Draw a setup that permits many of the goals. It has a cluster only if the first goal drawn needs one."""
    rng = random.Random(seed)
    first, *others = rng.sample(sorted(missing), len(missing))
    chosen, best = set(first), setup_for(first)
    assert best is not None
    extras_share = rng.random()  # an operation may need more than its own feature
    drawn = [(name,) for name, feature in FEATURES.items() if rng.random() < extras_share * feature.share]
    for names in (*others, *drawn):
        if not chosen.issuperset(names) and (wider := setup_for(chosen.union(names))) and wider.nodes == best.nodes:
            chosen, best = chosen.union(names), wider
    return replace(best, seed=seed)


def _rehearse(setup: Setup, missing: Set[Goal]) -> Set[Goal]:
    """Return the missing goals that a directed sequence reaches if each step has the outcome that the model expects."""
    generator, states, outcomes = DirectedGenerator(setup, missing), [setup.initial_state()], []
    for step in chain.from_iterable(generator.seeded_sequence(lambda: states[-1])):
        state, error = _expected_outcome(states[-1], step)
        states.append(state)
        outcomes.append((step, error))
    return missing & set(goals_of(setup, outcomes, generator.used))


def _expected_outcome(state: State, step: Step) -> tuple[State, str]:
    """Return the model's state after a step and the jobs that it causes, and the step's error if it fails."""
    if step.api == "fault":
        return state, ""
    if not (prediction := predict(state, step)).state:
        return state, min(prediction.errors)
    if not RULES[step.operation].is_read:
        Oracle(prediction.state).run_jobs(step)
    return prediction.state, ""


class DirectedGenerator(Generator):
    """A generator that selects the steps which the model expects to reach the `missing` coverage goals.

    It first tries the missing operations and features, and then the operator actions that have yet to follow those
    features.

    Args:
        known_errors: The (operation, error) pairs already seen. If there are any, the generator also takes steps that
            are predicted to fail with a new error.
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
            for _ in range(UNDIRECTED_STEPS // self._setup.nodes):
                yield self.steps(state(), rng)
            of_operations = sorted(goal for goal in self._missing if goal.second not in FEATURES)
            for goal in rng.sample(of_operations, len(of_operations)):
                yield from self._reach(goal, state, rng)
            if blocked := [goal for goal in of_operations if goal in self._missing and goal.second == SUCCEEDS]:
                yield from self._prepare_and_reach(rng.choice(blocked), state, rng)
            for _ in range(DRAWS_FOR_FEATURES):
                with suppress(Prerequisite):
                    yield from self._try(self.any_operation(rng), state, rng) if self._unused else ()
            for feature in sorted(self._unused):
                yield from self._use(feature, state, rng)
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

    def _prepare_and_reach(self, goal: Goal, state: Callable[[], State], rng: random.Random) -> Iterator[Steps]:
        """Search the model for one request after which the goal's operation can succeed, and yield both.

        For example, RestoreObject succeeds only after a lifecycle rule has moved a version to a cold class.
        """
        for _ in range(DRAWS_FOR_A_PREPARATION):
            operation = self.any_operation(rng)
            if operation.startswith(("fault:", "operator:")) or RULES[operation].is_read:
                continue
            with suppress(Prerequisite):
                step = self.draw_step(draw := Draw(rng, state()), operation)
                prepared, error = _expected_outcome(draw.state, step)
                if not error and not draw.must_fail and self._draws_success(goal.first, prepared, rng):
                    yield [self._record(step, draw)]
                    yield from self._reach(goal, state, rng)
                    return

    def _draws_success(self, operation: str, state: State, rng: random.Random) -> bool:
        step = self.draw_step(draw := Draw(rng, state), operation)
        return not draw.must_fail and not _expected_outcome(state, step)[1]

    def _use(self, feature: str, state: Callable[[], State], rng: random.Random) -> Iterator[Steps]:
        """Try the operations of a feature, and of the features that it needs, until a step uses the feature."""
        operations = [name for name in self.operations if DRAWS[name].feature in (feature, *FEATURES[feature].needs)]
        for _ in range(DRAWS_FOR_AN_OPERATION):
            if operations and feature in self._unused:
                with suppress(Prerequisite):
                    yield from self._try(rng.choice(operations), state, rng)

    def _try_for_error(self, operation: str, state: State, rng: random.Random) -> Iterator[Steps]:
        """Draw one request, and yield it if its only possible outcome is an error that has not been seen yet.

        Raises:
            Prerequisite: Another operation must come first.
        """
        step = self.draw_step(draw := Draw(rng, state), operation)
        if step.api in ("fault", "operator") or (prediction := predict(state, step)).state:
            return
        error, *others = set(prediction.errors)
        if not others and error not in DENIALS and (operation, error) not in self._known_errors:
            self._known_errors.add((operation, error))
            yield [self._record(step, draw)]

    def _try(self, operation: str, state: Callable[[], State], rng: random.Random) -> Iterator[Steps]:
        """Draw one step, and yield it if it is predicted to reach a missing goal or to use an unused feature.

        Raises:
            Prerequisite: Another operation must come first.
        """
        step = self.draw_step(draw := Draw(rng, state()), operation)
        prediction = None if step.api == "fault" else predict(draw.state, step)
        if not prediction or step.api == "invalid" or (prediction.state and not draw.must_fail):
            goal = Goal(operation, SUCCEEDS)
        elif not prediction.state and DENIALS.issuperset(prediction.errors):
            goal = Goal(operation, DENIED)
        else:
            return
        self.used[step.number] = draw.used
        steps = self._with_last_writes(draw.state, rng, step)
        features = self.used[steps[-1].number] & self._unused if goal.second == SUCCEEDS else set()
        if goal in self._missing or features:
            self._missing.discard(goal)
            self._unused -= features
            yield steps
        else:
            for each in steps:
                del self.used[each.number]
