"""Runs a sequence in the simulator, and reduces one that fails to a test."""

import random
import tempfile
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from tracegen.core.ddmin import ddmin
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import IN_MEMORY, RunPaths
from tracegen.systems.amberio.model.oracle import Mismatch, Observation
from tracegen.systems.amberio.model.steps import Step
from tracegen.systems.amberio.sequences.driver import Driver
from tracegen.systems.amberio.sequences.features import Setup
from tracegen.systems.amberio.sequences.generator import Generator
from tracegen.systems.amberio.sequences.simulated import SimDeployment
from tracegen.systems.amberio.sim.simulation import simulation

STEPS: Final = 250
SIMULATED_S_MAX: Final = 3600.0
SHRINK_RUNS_MAX: Final = 300


@dataclass
class SequenceResult:
    """`failure` is "" if all was as the model says; `kind` is the same for failures of the same cause."""

    setup: Setup
    steps: Sequence[Step] = ()
    failure: str = ""
    kind: object = None
    observed: list[Observation] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)

    def as_test(self) -> str:
        """The source of a test that fails in the same way."""
        lines = "".join(f"        {each!r},\n" for each in (self.setup, *self.steps))
        return f"def test_sequence() -> None:\n    replay(\n{lines}    )\n"


def run_sequence(setup: Setup, steps: Sequence[Step] | None = None) -> SequenceResult:
    """Run these steps, or generate some."""
    result = SequenceResult(setup)
    with tempfile.TemporaryDirectory(dir=IN_MEMORY) as scratch, simulation(setup.seed, SIMULATED_S_MAX) as sim:
        driver = Driver(SimDeployment(setup, sim, RunPaths(Path(scratch))))
        result.steps, result.counts, result.observed = driver.taken, driver.requests.counts, driver.requests.observed
        try:
            sim.run(_follow(driver, _generated(driver) if steps is None else ([step] for step in steps)))
        except Mismatch as error:
            result.failure, result.kind = str(error), error.kind
        except HarnessError as error:
            result.failure, result.kind = str(error), str(error)[:30]
        except Exception as error:
            result.failure, result.kind = traceback.format_exc(-4), repr(error)[:30]
        if sim.loop.errors:
            result.failure, result.kind = "\n".join([result.failure, *sim.loop.errors[:3]]), sim.loop.errors[0][:40]
    return result


def replay(setup: Setup, *steps: Step) -> None:
    """Raises AssertionError unless the server does what the model says."""
    failure = run_sequence(setup, steps).failure
    assert not failure, failure


def shrink(failing: SequenceResult) -> SequenceResult:
    """Leave out the steps, parameters and features that a failure does not need."""
    best, runs = failing, iter(range(SHRINK_RUNS_MAX))

    def fails(steps: Sequence[Step], setup: Setup | None = None) -> bool:
        nonlocal best
        if next(runs, None) is None or (result := run_sequence(setup or best.setup, steps)).kind != failing.kind:
            return False
        best = result
        return True

    for operation, _ in Counter(step.operation for step in best.steps[:-1]).most_common():
        fails([step for step in best.steps if step.operation != operation or step is best.steps[-1]])
    ddmin(best.steps, fails)
    for number, name in [(step.number, name) for step in best.steps for name in step.arguments]:
        fails([step.but(**{name: None}) if step.number == number else step for step in best.steps])
    ddmin(best.setup.features, lambda kept: fails(best.steps, replace(best.setup, features=tuple(kept)).permitted()))
    return best


def _generated(driver: Driver) -> Iterator[Sequence[Step]]:
    setup = driver.deployment.setup
    generator, rng = Generator(setup), random.Random(f"{setup.seed}/steps")
    while len(driver.taken) < STEPS:
        yield generator.steps(driver.state, rng)


async def _follow(driver: Driver, groups: Iterator[Sequence[Step]]) -> None:
    await driver.deployment.cluster.start()
    for concurrent in groups:
        await driver.take(concurrent)
    await driver.read_back()
