"""Runs the first seeds of the harness, and then sequences that are directed at the goals which those have missed."""

import gc
import shutil
import time
from collections.abc import Iterable, Set
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Final, NamedTuple

import typer

from checker.progress import Progress
from ci.reach import statements
from ci.reach.directed import DirectedGenerator, directed_setup
from ci.reach.goals import EXCEPTIONS, Goal, all_goals, reached_by
from tracegen.search.seeds import run_case
from tracegen.systems.amberio.sequences.features import Setup
from tracegen.systems.amberio.sequences.generator import Generator
from tracegen.systems.amberio.sequences.run import run_sequence
from tracegen.systems.amberio.targets.case import Case
from tracegen.systems.amberio.targets.model import setup_of

OUTPUT: Final = Path("build/reach").absolute()
SEEDS: Final = {"model": 12, "cluster": 3, "erasure": 4, "store": 5, "log-tier": 1, "volumes": 1}
"""How many seeds of each target come first."""
ON_PROCESSES: Final = Case(1, "model-cluster", "log_tier,select,grpc,notifications,administration,restarts", "process")
"""For what the simulator replaces: sockets, files and worker processes."""
SHARE_MIN: Final = 0.8
PACKAGE_SHARE_MIN: Final = 0.6
SHOWN_MAX: Final = 30


class Tally(NamedTuple):
    """The goals that some runs have reached, their failures, and their processor time."""

    reached: frozenset[Goal] = frozenset()
    failures: tuple[str, ...] = ()
    cpu_s: float = 0.0

    def plus(self, other: "Tally") -> "Tally":
        return Tally(self.reached | other.reached, self.failures + other.failures, self.cpu_s + other.cpu_s)


def main(jobs: int = 2, cpu_minutes: float = 20) -> None:
    """Print what the harness reaches. Exits with 1 if that is less than required, or if a run fails."""
    shutil.rmtree(OUTPUT, ignore_errors=True)
    OUTPUT.mkdir(parents=True)
    wanted = set().union(*all_goals().values()).difference(*EXCEPTIONS.values())
    cases = [Case(seed, target) for target, count in SEEDS.items() for seed in range(1, count + 1)]
    tally, runs = Tally(), 0
    with Progress("reach") as progress:

        def run_all(pool: ProcessPoolExecutor, work: Iterable[Case | Setup], missing: Set[Goal] = frozenset()) -> None:
            nonlocal tally, runs
            for result in pool.map(partial(run, missing=missing), work):
                tally, runs = tally.plus(result), runs + 1
                progress.notify(
                    f"{runs} runs, {len(wanted - tally.reached)} goals left, {len(tally.failures)} failures"
                )

        with statements.measuring(OUTPUT), ProcessPoolExecutor(jobs, get_context("spawn")) as pool:
            run_all(pool, [ON_PROCESSES, *(setup_of(each) if "model" in each.target else each for each in cases)])
            while (missing := wanted - tally.reached) and tally.cpu_s < 60 * cpu_minutes:
                run_all(pool, [directed_setup(missing, runs + at) for at in range(jobs)], missing)
    are_met = [_report_goals(tally.reached), _report_statements(), not tally.failures]
    print(*tally.failures, f"{runs} runs in {tally.cpu_s / 60:.1f} CPU-minutes; {len(tally.failures)} failed", sep="\n")
    raise typer.Exit(0 if all(are_met) else 1)


def run(work: Case | Setup, missing: Set[Goal]) -> Tally:
    """One run. A sequence that fails is written as a test."""
    if isinstance(work, Case):
        ended = run_case(work, OUTPUT)
        return Tally(failures=tuple(f"{work.name}: {text}" for text in ended.found[:1]), cpu_s=ended.cpu_s)
    generator = DirectedGenerator(work, missing) if missing else Generator(work)
    began_s, result = time.process_time(), run_sequence(work, generator)
    gc.collect(1)
    if not result.failure:
        return Tally(frozenset(reached_by(result, generator.used)), (), time.process_time() - began_s)
    (file := OUTPUT / f"test_{work.seed}_on_{work.nodes}.py").write_text(result.as_test(), encoding="utf-8")
    return Tally(frozenset(), (f"{file}: {result.failure}",), time.process_time() - began_s)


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
