"""The runs with which `make reach` measures the harness's coverage.

The first seeds of several targets run first. Further sequences of operations are then directed at the coverage goals
that those runs have missed.
"""

import gc
import shutil
from collections.abc import Callable, Iterable, Set
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Final, NamedTuple

import typer
from tracegen.amberio.sequences.directed import DirectedGenerator, directed_setup
from tracegen.amberio.sequences.goals import EXCEPTIONS, SUCCEEDS, Goal, all_goals, reached_by, setup_for

from checker.progress import Progress
from ci.reach import processes, statements
from tracegen.amberio.cluster.checking import own_cpu_s
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.generator import Generator
from tracegen.amberio.sequences.run import run_sequence
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.model import setup_of

OUTPUT: Final = Path("build/reach").absolute()
SEEDS: Final = {
    "model": 10,
    "cluster": 3,
    "cluster:brief-membership": 2,
    "cluster:cache": 2,
    "cluster:erasure": 4,
    "store": 5,
    "log-tier": 1,
    "volumes": 1,
}
"""The number of seeds of each simulator target that run before any directed runs."""
OTHER_APIS: Final = [
    Setup.named(seed, 1, features)
    for features in ("sharing,users,sessions", "administration", "origins,large_bodies")
    for seed in (1, 2, 3)
]
"""The setups of the runs that try every operation of the APIs that have no coverage goals.

These are Iceberg, Delta Sharing, the internal API and shared buckets.
"""
CLUSTER_NODES: Final = 3
MEASURED_ROUNDS: Final = 2
"""The number of directed sequences on one node that also count statements, which triples their time."""
SHARE_MIN: Final = 0.8
PACKAGE_SHARE_MIN: Final = 0.6
SHOWN_MAX: Final = 30


class Tally(NamedTuple):
    """The combined result of some runs: the coverage goals that they reached, their failures and their CPU time."""

    reached: frozenset[Goal] = frozenset()
    failures: tuple[str, ...] = ()
    cpu_s: float = 0.0

    def plus(self, other: "Tally") -> "Tally":
        return Tally(self.reached | other.reached, self.failures + other.failures, self.cpu_s + other.cpu_s)


def main(jobs: int = 2, max_runs: int = 120) -> None:
    """Measure and print how many of the coverage goals and of the server's statements the harness reaches.

    The exit code is 1 if the coverage is less than required, or if a run fails.
    """
    shutil.rmtree(OUTPUT, ignore_errors=True)
    OUTPUT.mkdir(parents=True)
    wanted = set().union(*all_goals().values()).difference(*EXCEPTIONS.values())
    on_one_node = {goal for goal in wanted if (setup := setup_for(goal)) and setup.nodes == 1}  # far cheaper to run
    cases = [Case(seed, target) for target, count in SEEDS.items() for seed in range(1, count + 1)]
    tally, runs = Tally(), 0

    def run_all(pool: ProcessPoolExecutor, work: Iterable[Callable[[], Tally]]) -> None:
        nonlocal tally, runs
        for result in pool.map(_timed, work):
            tally, runs = tally.plus(result), runs + 1
            left = wanted - tally.reached
            example = f", such as {' '.join(min(left))}" if left else ""
            progress.notify(f"{runs} runs, {len(tally.failures)} failures, {len(left)} goals left{example}")

    def next_round() -> list[Callable[[], Tally]]:
        """Direct one sequence on a cluster, and one on a single node if that has goals left."""
        missing = wanted - tally.reached
        # The cluster helps with the other goals in the end. Some need traces, which a single node may not write.
        on_cluster = partial(_directed, missing - on_one_node or missing, runs, CLUSTER_NODES)
        return [on_cluster, partial(_directed, own, runs + 1)] if (own := missing & on_one_node) else [on_cluster]

    with Progress("reach") as progress:
        with statements.measuring(OUTPUT), ProcessPoolExecutor(jobs, get_context("spawn")) as pool:
            run_all(pool, [partial(_on_processes, name) for name in processes.RUNS])
            run_all(pool, [partial(_simulated, case) for case in cases])
            run_all(pool, [partial(_every_operation, setup) for setup in OTHER_APIS])
            for _ in range(MEASURED_ROUNDS):
                run_all(pool, [partial(_directed, on_one_node - tally.reached, runs)])
        with ProcessPoolExecutor(jobs, get_context("spawn")) as pool:
            while wanted - tally.reached and runs < max_runs:
                run_all(pool, next_round())
    are_met = [_report_goals(tally.reached), _report_statements(), not tally.failures]
    print(*tally.failures, f"{runs} runs in {tally.cpu_s / 60:.1f} CPU-minutes; {len(tally.failures)} failed", sep="\n")
    raise typer.Exit(0 if all(are_met) else 1)


def _timed(work: Callable[[], Tally]) -> Tally:
    began_s, tally = own_cpu_s(), work()  # with the time of child processes
    gc.collect(1)
    return tally._replace(cpu_s=own_cpu_s() - began_s)


def _on_processes(name: str) -> Tally:
    (folder := OUTPUT / name).mkdir()
    problems = processes.RUNS[name](folder)
    return Tally(failures=(f"{folder}: {problems}",) if problems else ())


def _simulated(case: Case) -> Tally:
    if case.target == "model":
        return _sequence(setup := setup_of(case), Generator(setup))
    return Tally(failures=tuple(f"{case.name}: {text}" for text in run_case(case, OUTPUT).found[:1]))


def _directed(missing: Set[Goal], seed: int, nodes_min: int = 1) -> Tally:
    return _sequence(setup := directed_setup(missing, seed, nodes_min), DirectedGenerator(setup, missing))


def _every_operation(setup: Setup) -> Tally:
    return _sequence(setup, DirectedGenerator(setup, {Goal(each, SUCCEEDS) for each in Generator(setup).operations}))


def _sequence(setup: Setup, generator: Generator) -> Tally:
    """Run a generated sequence of operations, and return the goals that it reached or its failure.

    A failing sequence is saved in `OUTPUT` as a test module.
    """
    if not (result := run_sequence(setup, generator)).failure:
        return Tally(frozenset(reached_by(result, generator.used)))
    (file := OUTPUT / f"test_{setup.seed}_on_{setup.nodes}.py").write_text(result.as_test(), encoding="utf-8")
    return Tally(failures=(f"{file}: {result.failure}",))


def _report_goals(reached: frozenset[Goal]) -> bool:
    is_met = True
    for title, goals in all_goals().items():
        print(f"{title:30}{len(reached.intersection(goals)):6} of {len(goals)}")
        left = set(goals) - reached
        for reason, excepted in {**EXCEPTIONS, "MISSING": left.difference(*EXCEPTIONS.values())}.items():
            if own := sorted(left.intersection(excepted)):
                print(f"    {reason} ({len(own)}): {', '.join(map(' '.join, own[:SHOWN_MAX]))}")
                is_met &= reason in EXCEPTIONS
    return is_met


def _report_statements() -> bool:
    packages = statements.by_package(OUTPUT)
    ran, there = map(sum, zip(*packages.values(), strict=True))
    rows = [("statements in functions", ran, there, SHARE_MIN)]
    rows += [(f"    {name}", *counts, PACKAGE_SHARE_MIN) for name, counts in packages.items()]
    for title, ran, there, least in rows:
        print(
            f"{title:30}{ran:6} of {there:<6}{ran / there:5.0%}{'' if ran >= least * there else f'  BELOW {least:.0%}'}"
        )
    return all(ran >= least * there for _, ran, there, least in rows)
