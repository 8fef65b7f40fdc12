"""Turns a failing simulated run into a regression test: a small pytest module that fails until the bug is fixed.

The module lists the run's steps wherever the target has any, so that it outlives changes of the generators:

- A sequence of the reference model becomes its shrunk list of requests and operator actions.
- A cluster's scenario becomes its shrunk list of operations and faults.
- If clients choose their operations while they run (`cache`, `volumes`), only the scenario's faults are reduced.
- The other targets are single scripts that a seed varies. Their test names the script and the seed.

This module only proposes sources. `repeating.py` decides which of them is written.
"""

import re
import tempfile
import textwrap
import tomllib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from checker.verdict.identity import Identity
from tracegen.amberio import TEST_FILE
from tracegen.amberio.cluster.checking import FailedRun, own_cpu_s
from tracegen.amberio.mutants.process import mutants_here
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.search.shrink.shrinking import BUDGET_S, shrink
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import find_target
from tracegen.core.ddmin import ddmin
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.runner.scenario_file import to_toml

RUNS: Final = Path("runs/regressions")
"""The directory in which a regression test keeps its run if it fails."""
COMMENT_COLUMNS: Final = 118
FINDINGS_SHOWN: Final = 3


def replay_seed(target: str, seed: int, scenario: str | AmberioScenario = "") -> None:
    """Simulate one seed of a target, and assert that the run passes. Generated regression tests call this.

    Args:
        target: The name of the simulator target.
        seed: The seed of the run.
        scenario: A scenario or its name, or "" to let the seed decide.

    Raises:
        FailedRun: The run failed. The message lists the first findings.
    """
    result = run_case(Case(seed, target, scenario), RUNS, mutants_here())
    if result.found:
        raise FailedRun("\n".join(_failure_lines(result)), result.verdict.anomalies)


def replay_scenario(target: str, text: str) -> None:
    """Simulate a scenario, given as TOML text, on a target, and assert that the run passes.

    Raises:
        FailedRun: The run failed. The message lists the first findings.
    """
    scenario = _parsed(text)
    replay_seed(target, scenario.seed, scenario)


def as_written(case: Case) -> Case:
    """Return a case with its scenario as a regression test would read it.

    An equal scenario need not give the same run. For example, the order of `mix` decides what a seed draws from it.
    """
    if not isinstance(case.scenario, AmberioScenario):
        return case
    return replace(case, scenario=_parsed(_scenario_text(replace(case.scenario, seed=case.seed))))


def file_name(case: Case) -> str:
    """Return the name of the file for a case's regression test."""
    return f"test_{re.sub('[^a-z0-9]', '_', case.name.lower())}.py"


def whole_tests(case: Case, result: RunResult) -> Iterator[str]:
    """Yield the sources of tests of a whole failing run. One that needs no generator comes first, if there is one."""
    return _with_comment(case, result, _whole_sources(case, result))


def shrunk_tests(case: Case, result: RunResult, finding: Identity) -> Iterator[str]:
    """Shrink a failing run, and yield the sources of tests that may show one of its findings, the smallest first.

    The calling process must have the same mutants as the run.
    """
    return _with_comment(case, result, _shrunk_sources(case, result, finding))


def _failure_lines(result: RunResult) -> list[str]:
    """Return lines that describe a failed run: its case, the failed checks, its directory and its first findings."""
    texts = [line for text in result.found[:FINDINGS_SHOWN] for line in text.strip().splitlines()[-6:]]
    where = f"; kept in {result.kept}" if result.kept else ""
    return [f"{result.case} FAILS ({', '.join(result.by)}){where}"] + [f"    {text}" for text in texts]


def _with_comment(case: Case, result: RunResult, sources: Iterable[str]) -> Iterator[str]:
    finding = "".join(filter(str.isprintable, result.headline))
    lines = [f"A search found this in {case.name}:", *textwrap.wrap(finding, COMMENT_COLUMNS, max_lines=4)]
    # The first two lines are fixed, because Python would read a finding with "coding:" there as an encoding.
    comment = "# A regression test.\n" + "".join(f"# {line}\n" for line in lines)
    return (f"{comment}\n{source}" for source in sources if source)


def _whole_sources(case: Case, result: RunResult) -> Iterator[str]:
    if result.kept and (steps := Path(result.kept, TEST_FILE)).exists():
        yield steps.read_text(encoding="utf-8")
    scenario = case.scenario or find_target(case.target).drawn_scenario(case.seed)
    if isinstance(scenario, AmberioScenario):
        yield _scenario_source(case.target, replace(scenario, seed=case.seed))
    if isinstance(case.scenario, str):
        arguments = f"{case.target!r}, {case.seed}" + (f", {case.scenario!r}" if case.scenario else "")
        yield f"from {__name__} import replay_seed\n\n\ndef test_seed() -> None:\n    replay_seed({arguments})\n"


def _shrunk_sources(case: Case, result: RunResult, finding: Identity) -> Iterator[str]:
    target = find_target(case.target)
    yield target.shrunk_test(case)
    if target.generator and result.kept and not result.is_crash:
        with suppress(HarnessError):  # the run cannot be repeated operation by operation
            yield _scenario_source(case.target, shrink(RunPaths(Path(result.kept)), finding=finding).scenario)
    scenario = as_written(case).scenario or target.drawn_scenario(case.seed)
    if isinstance(scenario, AmberioScenario):
        yield _scenario_source(case.target, _with_fewer_faults(case, replace(scenario, seed=case.seed), finding))


def _with_fewer_faults(case: Case, scenario: AmberioScenario, finding: Identity) -> AmberioScenario:
    end_s = own_cpu_s() + BUDGET_S

    def still_fails(faults: Sequence[FaultSpec]) -> bool:
        if own_cpu_s() >= end_s:
            return False
        with tempfile.TemporaryDirectory() as runs:
            again = run_case(
                replace(case, scenario=replace(scenario, faults=tuple(faults))), Path(runs), mutants_here()
            )
        return finding in again.verdict.findings

    return replace(scenario, faults=ddmin(scenario.faults, still_fails))


def _scenario_source(target: str, scenario: AmberioScenario) -> str:
    return (
        f"from {__name__} import replay_scenario\n\nSCENARIO = r'''\n{_scenario_text(scenario)}'''\n\n\n"
        f"def test_scenario() -> None:\n    replay_scenario({target!r}, SCENARIO)\n"
    )


def _scenario_text(scenario: AmberioScenario) -> str:
    return to_toml(replace(scenario, description="A run of `tracegen search`."))


def _parsed(text: str) -> AmberioScenario:
    return scenarios.parse(tomllib.loads(text), Path("scenario.toml"))
