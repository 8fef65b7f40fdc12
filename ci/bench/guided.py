"""Does guidance pay? Tuples reached against seeds spent, drawn at random and guided, with the same budget.

`python -m ci.bench.guided` prints the curve. A tuple is an action with its branch and the class of the state before it
(`systems/amberio/reached.py`); full coverage is what the random seeds reach in all. Each side has a process of its own.
"""

import shutil
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from multiprocessing import get_context
from pathlib import Path
from typing import Annotated

import typer

from tracegen.core.run_paths import RunPaths
from tracegen.search.guidance import Guide
from tracegen.systems.amberio.generator.base import draw
from tracegen.systems.amberio.reached import Reached, reached_by_run
from tracegen.systems.amberio.scenario import AmberioScenario
from tracegen.systems.amberio.simulator import simulate

SEEDS = 2000
MARKS = (10, 20, 50, 100, 200, 300, 500, 750, 1000, 1250, 1500, 2000)


@dataclass
class Curve:
    """What the first n seeds reached, for each n: how many tuples in total, and which were new."""

    firsts: dict[Reached, int] = field(default_factory=dict)
    """The number of seeds it took to reach each tuple."""
    operations: list[int] = field(default_factory=list)
    """The total number of operations after each seed."""

    def add(self, tuples: frozenset[Reached], operations: int) -> None:
        self.operations.append(operations + (self.operations[-1] if self.operations else 0))
        for each in tuples:
            self.firsts.setdefault(each, len(self.operations))

    def count(self, seeds: int) -> int:
        return sum(first <= seeds for first in self.firsts.values())

    def seeds_for(self, count: int) -> int | None:
        """How many seeds it took to reach this many tuples; None if they were not reached."""
        firsts = sorted(self.firsts.values())
        return firsts[count - 1] if len(firsts) >= count else None


def run(scenario: AmberioScenario, seed: int, run_paths: RunPaths) -> tuple[frozenset[Reached], int]:
    """What one run reached, and how many operations it had."""
    shutil.rmtree(run_paths.root, ignore_errors=True)
    report = simulate(scenario, seed, run_paths)
    return reached_by_run(run_paths.root), report.operations["total"]


def measure(guided: bool, seeds: int, first_seed: int) -> Curve:
    curve, guide = Curve(), Guide(draw, str(first_seed))
    with tempfile.TemporaryDirectory() as directory:
        for seed in range(first_seed, first_seed + seeds):
            scenario = guide.next(seed) if guided else draw(seed)
            tuples, operations = run(scenario, seed, RunPaths(Path(directory) / "run"))
            guide.report(seed, scenario, tuples)
            curve.add(tuples, operations)
            if len(curve.operations) in MARKS:
                side = "guided" if guided else "random"
                print(f"{side}: {len(curve.operations)} seeds, {len(curve.firsts)} tuples", file=sys.stderr, flush=True)
    return curve


def table(random: Curve, guided: Curve) -> list[str]:
    lines = ["   seeds   random   guided   thousand operations (random, guided)"]
    for seeds in MARKS:
        if seeds <= len(random.operations):
            spent = [curve.operations[seeds - 1] / 1000 for curve in (random, guided)]
            lines.append(f"{seeds:8}{random.count(seeds):9}{guided.count(seeds):9}   {spent[0]:.0f}, {spent[1]:.0f}")
    everything = len(random.firsts)
    seeds = len(random.operations)
    lines.append("")
    for share in (0.9, 0.95, 0.99, 1.0):
        goal = round(share * everything)
        needs = [str(curve.seeds_for(goal) or f"more than {seeds}") for curve in (random, guided)]
        lines.append(f"{share:4.0%} of {everything} tuples: {needs[0]} random seeds, {needs[1]} guided seeds")
    missed = sorted(random.firsts.keys() - guided.firsts.keys())
    half = sum(guided.firsts.get(each, seeds + 1) <= seeds // 2 for each in random.firsts)
    lines.append(f"({everything} is what {seeds} random seeds reach)")
    lines.append(
        f"of just these, {half} are reached by {seeds // 2} guided seeds, {everything - len(missed)} by {seeds}"
    )
    lines.append(f"guided seeds reach {len(guided.firsts.keys() - random.firsts.keys())} that no random seed does")
    return lines


def main(
    seeds: Annotated[int, typer.Option(help="How many seeds of each kind.")] = SEEDS,
    first: Annotated[int, typer.Option(help="The first seed.")] = 1,
) -> None:
    """Compare what random and guided seeds reach of the spec."""
    with ProcessPoolExecutor(2, get_context("forkserver")) as pool:
        sides = [pool.submit(measure, guided, seeds, first) for guided in (False, True)]
        random, guided = (side.result() for side in sides)
    print("\n".join(table(random, guided)))


if __name__ == "__main__":
    typer.run(main)
