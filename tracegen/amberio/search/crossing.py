"""The search of Amberio on real nodes, which runs a written scenario with a fault from another one."""

import random
import shlex
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from checker.verdict.identity import Identity
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultSpec
from tracegen.core.scenario import Scenario
from tracegen.core.system import System
from tracegen.faults.registry import LOSES_COPIES, OF_LINKS, ORIGIN_NEMESES, errors_in
from tracegen.runner.backends import can_do
from tracegen.search.drawing import DrawnScenarios, can_share_a_run
from tracegen.search.strategy import Outcome, SearchSpace
from tracegen.search.workers import Job

CROSSED_SHARE: Final = 0.6
QUIET_S: Final = 1.0
"""The minimum time between two faults of the same sort, so that their effects can be told apart."""


class DrawnRotations(DrawnScenarios):
    """The search that any plug-in gets. Amberio's written scenarios are not run first, because they take hours."""

    runs_per_core = 1

    def saved_jobs(self) -> Sequence[Job[Outcome]]:
        return ()


class CrossedScenarios(DrawnRotations):
    """The strategy that draws from the written scenarios. An added fault may well have no effect in its new place."""

    needs_verdicts = False

    def __init__(self, system: System, space: SearchSpace) -> None:
        if space.targets:
            raise HarnessError("--target is for Amberio's simulator; leave it out, or use --backend sim")
        super().__init__(system, replace(space, faults=()))
        self._catalogue = [scenarios.find(name) for name in scenarios.names()]

    def draw(self, seed: int) -> Scenario:
        return draw(seed, self._catalogue, partial(can_do, self.backend))

    def shrink_command(self, run: Path, identity: Identity) -> str:
        return shlex.join(["tracegen", "shrink", str(run)])


def draw(
    seed: int, catalogue: Sequence[AmberioScenario], is_able: Callable[[AmberioScenario], bool]
) -> AmberioScenario:
    """Return a random scenario of the catalogue, often with one more fault from another scenario.

    The seed determines the result. `is_able` returns whether the backend supports a scenario, and only supported
    scenarios are used.
    """
    able = [scenario for scenario in catalogue if is_able(scenario)]
    rng = random.Random(f"{seed}/crossing")
    base = rng.choice(able)
    others = [fault for other in able if other is not base for fault in other.faults if may_join(fault, base)]
    faults, description = base.faults, base.description
    if others and rng.random() < CROSSED_SHARE:
        more = rng.choice(others)
        faults = (*faults, more)
        description = f"{description} And {more.nemesis} of {more.target} at {more.at_s:g} s."
    return replace(
        base, name=f"crossed-{base.name}", description=description, seed=seed, faults=faults, prefix=base.key_prefix
    )


def may_join(fault: FaultSpec, base: Scenario) -> bool:
    """Return whether a fault is valid in the scenario `base`, and conflicts with none of that scenario's faults."""
    if any(errors_in(fault, base)) or (fault.nemesis in OF_LINKS and len(base.nodes) < 2):
        return False
    if fault.nemesis in LOSES_COPIES and isinstance(base, AmberioScenario) and base.cluster.changes != "none":
        return False  # with a node that is declared dead, that is one loss too many
    if not can_share_a_run([each.nemesis for each in (fault, *base.faults)]):
        return False
    return all(are_compatible(fault, other) for other in base.faults)


def are_compatible(one: FaultSpec, other: FaultSpec) -> bool:
    """Return whether two faults may occur in the same scenario.

    Two faults that both destroy copies of data may not. Two faults of nodes, two of links, or two of the same kind at
    the origin must be at least `QUIET_S` apart.
    """
    if {one.nemesis, other.nemesis} <= LOSES_COPIES:
        return False
    if _sort(one) != _sort(other):
        return True
    first, second = sorted((one, other), key=lambda fault: fault.at_s)
    return first.ends_s + QUIET_S <= second.at_s - second.jitter_s


def _sort(fault: FaultSpec) -> str:
    if fault.nemesis in ORIGIN_NEMESES:
        return fault.nemesis
    return "links" if fault.nemesis in OF_LINKS else "nodes"
