"""The script behind `make corpus`, which chooses the simulated runs that the gate repeats at every merge.

Each candidate runs once, while its processor time and its coverage are measured. The coverage of a run consists of the
server's statements, the states of the spec, and the faults that took effect. The corpus first gets the cheapest runs
that meet `requirements`. The remaining time goes to the runs that add the most coverage for each CPU-second.
"""

import ast
import json
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import cache, partial
from multiprocessing import get_context
from pathlib import Path
from typing import Annotated, Final, NoReturn

import msgspec
import typer

from checker.support.progress import Progress
from tracegen.amberio.cluster.reached import Reached
from tracegen.amberio.mutants.catalogue import SOURCES
from tracegen.amberio.search.aiming.change import server_sources
from tracegen.amberio.search.aiming.probes import MEASURING
from tracegen.amberio.search.aiming.statements import statements_of
from tracegen.amberio.search.coverage import features, ranked
from tracegen.amberio.search.exploration import MeasuredRun, run_measured
from tracegen.amberio.search.mutants import written_scenarios
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.sequences.draws.draw import DRAWS
from tracegen.amberio.sequences.features import FEATURES
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.model import nodes_of
from tracegen.amberio.targets.table import cases_of
from tracegen.core.errors import HarnessError
from tracegen.search.workers import Job, Workers

CORPUS: Final = Path(__file__).with_suffix(".toml")
OUTPUT: Final = SOURCES / "build/corpus"
MODEL_TARGETS: Final = ("narrow", "narrow-cluster")
CANDIDATES: Final = {
    "narrow": 150,
    "narrow-cluster": 30,
    "model": 3,
    "model-cluster": 2,
    "cluster:faults": 12,
    "cluster:corners": 3,
    "cluster:hangs": 2,
    "cluster:membership": 2,
    "cluster:brief-membership": 4,
    "cluster:erasure": 4,
    "cluster:damage": 3,
    "cluster:disks": 3,
    "cluster:glitches": 3,
    "cluster:rolling": 3,
    "cluster:lookups": 3,
    "cluster:uplink": 3,
    "cluster:s3-errors": 3,
    "cluster:cache": 6,
    "cluster:cache-uplink": 4,
    "volumes": 3,
    "log-tier": 4,
    "store": 10,
    "bit-rot": 1,
}
"""The number of seeds that are tried for the corpus, for each target of the simulator.

The written scenarios are candidates, too. Targets with fixed scripts, such as `incidents`, have their own tests in the
gate.
"""
FOCUSED_SEEDS: Final = (1, 2, 3, 4)
ON_ONE_NODE: Final = ("operator:CheckAuditLog", "operator:CheckRateLimits")
"""The operator actions that the reference model does not allow on a cluster."""
HEADER: Final = """\
# The simulated runs of the gate (integration/simulation/test_corpus.py). `make corpus` chooses them.
# To repeat one: `tracegen sim SCENARIO`, or `tracegen sim --target TARGET --seeds SEED`.
# For a key TARGET/FEATURES, append FEATURES to the second command.
"""

Requirement = tuple[str, str]
"""A simulator target, and a feature or operator action that one of the target's runs must exercise.

If the second member is "", any run of the target is enough.
"""


class Measurement(msgspec.Struct, frozen=True):
    """The result of one candidate run for the corpus: its CPU time, the requirements that it meets, and its coverage.

    `failure` is the run's first finding, or "" if the run passed.
    """

    cpu_s: float
    meets: frozenset[Requirement]
    covers: frozenset[Reached]
    failure: str = ""


def read_corpus(file: Path = CORPUS) -> list[Case]:
    """Return the simulated runs that a corpus file lists. A written scenario uses the seed in its own file."""
    listed = msgspec.toml.decode(file.read_bytes())
    seeds = [Case(seed, *key.split("/")) for key, own in listed["seeds"].items() for seed in own]
    return seeds + [case for name in listed["scenarios"] for case in cases_of("cluster", [name])]


def write_corpus(cases: Iterable[Case], file: Path = CORPUS) -> None:
    """Write a list of simulated runs to a corpus file, in the format that `read_corpus` reads."""
    scenarios, seeds = [], defaultdict(list)
    for case in cases:
        if case.target == "cluster":
            scenarios.append(str(case.scenario))
        else:
            seeds[f'"{case.target}/{case.scenario}"' if case.scenario else f'"{case.target}"'].append(case.seed)
    lines = [HEADER, f"scenarios = {json.dumps(sorted(scenarios), indent=4)}", "", "[seeds]"]
    lines += [f"{target} = {sorted(own)}" for target, own in sorted(seeds.items())]
    file.write_text("\n".join(lines) + "\n", encoding="utf-8")


def requirements() -> set[Requirement]:
    """Return the (target, feature or operator action) pairs that the gate's simulated runs must exercise.

    Every target must run. The reference model must exercise each possible feature and action, both on one node and on a
    cluster.
    """
    required = {(target, "") for target in CANDIDATES}
    for target in MODEL_TARGETS:
        nodes = nodes_of(Case(1, target))
        possible = tuple(name for name, feature in FEATURES.items() if feature.nodes_min <= nodes)
        actions = (name for name in DRAWS if name.startswith("operator:") and DRAWS[name].feature in ("", *possible))
        required |= {(target, name) for name in (*possible, *actions) if nodes == 1 or name not in ON_ONE_NODE}
    return required


def met_by(case: Case, result: RunResult) -> frozenset[Requirement]:
    """Return (target, name) for each feature and operator action that a finished run exercised, and (target, "")."""
    return frozenset((case.target, name) for name in ("", *result.exercised)) & frozenset(requirements())


def choose(measured: Mapping[str, Measurement], cpu_s: float) -> list[str]:
    """Return the names of the candidate runs that add the most coverage per CPU-second, within `cpu_s` in total.

    The result meets every requirement that any candidate meets, even if that exceeds the budget.
    """
    missing = {requirement for each in measured.values() for requirement in each.meets}
    chosen: list[str] = []
    while missing:
        chosen.append(max(measured, key=lambda name: len(missing & measured[name].meets) / measured[name].cpu_s))
        missing -= measured[chosen[-1]].meets
    order = ranked({name: each.covers for name, each in measured.items()}, lambda name: measured[name].cpu_s, chosen)
    for name in order[len(chosen) :]:
        if sum(measured[each].cpu_s for each in (*chosen, name)) <= cpu_s:
            chosen.append(name)
    return chosen


def main(
    share: Annotated[float, typer.Option(min=0, max=1, help="The corpus's share of all candidates' CPU time.")] = 0.25,
    jobs: Annotated[int, typer.Option(min=1, help="The number of processes.")] = 2,
    reuse: Annotated[bool, typer.Option("--reuse", help="Keep the measurements of the last call.")] = False,
    complete: Annotated[bool, typer.Option("--complete", help="Keep the corpus, and add only what it lacks.")] = False,
) -> None:
    """Measure the candidates, and write ci/corpus.toml.

    Exits with 1 if a candidate fails, or if no candidate meets some requirement.
    """
    if complete:
        _exit_with(_complete(jobs))
    cases = {case.name: case for case in _candidates()}
    measured = _measure_all(list(cases.values()), jobs, reuse)
    focused = _focused_candidates(
        requirements().difference(*(each.meets for each in measured.values() if not each.failure))
    )
    cases |= {case.name: case for case in focused}
    measured |= _measure_all(focused, jobs, reuse)
    passed = {name: each for name, each in measured.items() if not each.failure}
    chosen = choose(passed, share * sum(each.cpu_s for each in passed.values()))
    write_corpus(cases[name] for name in chosen)
    for title, runs in (("candidates", list(passed.values())), ("corpus", [passed[name] for name in chosen])):
        is_line = Counter(kind.endswith(".py") for kind, *_ in {point for each in runs for point in each.covers})
        print(
            f"{title}: {len(runs)} runs in {sum(each.cpu_s for each in runs):.0f} CPU-seconds cover "
            f"{is_line[True]:,} lines of the server, and {is_line[False]:,} combinations of spec states and faults"
        )
    problems = [f"{name} fails, and was left out: {each.failure}" for name, each in measured.items() if each.failure]
    for target, name in sorted(requirements().difference(*(each.meets for each in passed.values()))):
        problems.append(
            f"No candidate of {target} exercises {name or 'anything'}; extend FOCUSED_SEEDS in ci/corpus.py."
        )
    _exit_with(problems)


def _complete(jobs: int) -> list[str]:
    """Add runs to the corpus file for the requirements that it misses, and return a message for each problem.

    The corpus's runs of the reference model are repeated first, to find out which requirements they meet.
    """
    corpus = read_corpus()
    sequences = [case for case in corpus if case.target in MODEL_TARGETS]
    with ProcessPoolExecutor(jobs, get_context("spawn")) as pool:
        results = list(pool.map(partial(run_case, runs=OUTPUT), sequences))
        missing = requirements().difference(((case.target, "") for case in corpus), *map(met_by, sequences, results))
        for case in _focused_candidates(missing):
            if case in _focused_candidates(missing) and case not in corpus:
                results.append(result := pool.submit(run_case, case, OUTPUT).result())
                if not result.found and missing & met_by(case, result):
                    corpus.append(case)
                    missing -= met_by(case, result)
    write_corpus(corpus)
    problems = [f"{result.case} fails: {result.headline}" for result in results if result.found]
    return problems + [f"No run of {target} exercises {name or 'anything'}." for target, name in sorted(missing)]


def _exit_with(problems: Sequence[str]) -> NoReturn:
    for problem in problems:
        print(problem, file=sys.stderr)
    raise typer.Exit(1 if problems else 0)


def _candidates() -> list[Case]:
    cases = [Case(seed, target) for target, count in CANDIDATES.items() for seed in range(1, count + 1)]
    return cases + cases_of("cluster", written_scenarios())


def _focused_candidates(missing: Iterable[Requirement]) -> list[Case]:
    """Return narrow candidate runs, each of which focuses on one of the missing requirements."""
    return [Case(seed, target, name) for target, name in sorted(missing) if name for seed in FOCUSED_SEEDS]


def _measure_all(cases: Sequence[Case], jobs: int, reuse: bool) -> dict[str, Measurement]:
    OUTPUT.mkdir(parents=True, exist_ok=True)
    files = {case: OUTPUT / f"{case.name}.json" for case in cases}
    pending = [case for case in cases if not (reuse and files[case].exists())]
    results = Workers(OUTPUT, jobs, first=MEASURING).results(
        Job(case.name, partial(run_measured, case)) for case in pending
    )
    by_name = {case.name: case for case in pending}
    with Progress("corpus") as progress:
        for done, (name, run) in enumerate(results, start=1):
            if isinstance(run, HarnessError):
                raise run
            files[by_name[name]].write_bytes(msgspec.json.encode(_measurement(by_name[name], run)))
            progress.notify(f"{done} of {len(pending)} candidates")
    return {case.name: msgspec.json.decode(file.read_bytes(), type=Measurement) for case, file in files.items()}


def _measurement(case: Case, run: MeasuredRun) -> Measurement:
    result, places = run.result, _places()
    covers = features(result.reached, result.effective) | {places[each] for each in run.covered & places.keys()}
    return Measurement(max(result.cpu_s, 0.01), met_by(case, result), covers, result.headline)


@cache
def _places() -> dict[int, Reached]:
    """Return the file and the line of each of the server's statements, by its id."""
    sources = server_sources(SOURCES).items()
    return {
        each.id: (file, str(each.node.lineno))
        for file, text in sources
        for each in statements_of(file, ast.parse(text))
    }


if __name__ == "__main__":
    typer.run(main)
