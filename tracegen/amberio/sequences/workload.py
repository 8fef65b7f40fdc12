"""A sequence as the workload of a run, on any backend."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from tracegen.amberio import TEST_FILE
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.model.oracle import Mismatch
from tracegen.amberio.model.patterns import ANY
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.driver import Driver
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.generator import Generator, Steps
from tracegen.core.errors import HarnessError
from tracegen.core.workload import LoadPhase, RunContext, Workload

_IMPORTS: Final = {
    "model.patterns": ("ANY",),
    "model.rules.select": ("Records",),
    "model.steps": ("Chosen", "Content", "Moment", "Step"),
    "sequences.features": ("Setup",),
    "sequences.run": ("replay",),
}


class SequenceWorkload(Workload):
    """The workload that executes given or generated steps, and checks them against the reference model.

    It stops at the first failure, which `failure` then describes. `kind` is equal for failures with the same cause.
    """

    def __init__(
        self, setup: Setup, deployment: Deployment, context: RunContext, steps: Sequence[Step] | Generator
    ) -> None:
        self.setup = setup
        self.driver = Driver(setup, deployment, context)
        self.failure = ""
        self.kind: object = None
        self._steps = steps
        self._paths = context.paths

    async def run(self, phase: LoadPhase) -> None:
        try:
            for concurrent in self._sequence():
                await self.driver.take(concurrent)
            await self.driver.finish()
        except Mismatch as error:
            self.failure, self.kind = str(error), error.kind
        except HarnessError as error:
            self.failure, self.kind = str(error), kind_of(str(error))
        finally:
            await self.driver.abandon()

    async def stop(self) -> list[str]:
        (self._paths.root / TEST_FILE).write_text(as_test(self.setup, self.driver.taken), encoding="utf-8")
        return [self.failure] if self.failure else []

    def report_fields(self) -> Mapping[str, object]:
        return self.driver.deployment.traces.finish("the reference model")

    def _sequence(self) -> Iterator[Steps]:
        if isinstance(self._steps, Generator):
            return self._steps.sequence(lambda: self.driver.state)
        return _grouped(self._steps)


def as_test(setup: Setup, steps: Sequence[Step]) -> str:
    """Return the source of a Python test module that replays these steps in the simulator."""
    lines = "".join(f"        {each!r},\n" for each in (setup, *steps)).replace(repr(ANY), "ANY")
    test = f"\n\ndef test_sequence() -> None:\n    replay(\n{lines}    )\n"
    words = set(re.findall(r"(\w+)[(),]", test))
    used = {module: ", ".join(name for name in names if name in words) for module, names in _IMPORTS.items()}
    return "".join(f"from tracegen.amberio.{module} import {names}\n" for module, names in used.items() if names) + test


def kind_of(failure: str) -> str:
    """Return a key that groups failures by cause: the start of the failure's message, without digits."""
    return re.sub(r"\d", "", failure)[:50]


def _grouped(steps: Sequence[Step]) -> Iterator[Steps]:
    """Split steps into concurrent groups. A step whose predecessor was removed begins a new group."""
    first = 0
    for at, step in enumerate(steps[1:], start=1):
        if not step.is_concurrent or step.number != steps[at - 1].number + 1:
            yield steps[first:at]
            first = at
    if steps:
        yield steps[first:]
