"""Every mutant is caught where the catalogue says.

These tests measure the harness, so most of them run every night. The gate has one mutant for each of the three checks
of a simulated cluster, and one for the incidents: they show that the gate's own simulations can fail.
"""

import tempfile
from functools import cache
from pathlib import Path

import pytest

from tracegen.amberio.mutants import catalogue
from tracegen.amberio.search.mutants import MutantSearch, catches, simulated_cases
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.amberio.targets.table import cases_of, find_target
from tracegen.amberio.tests.sim.test_crash import need_fuse

RUNS_MAX = {"model": 30, "model-cluster": 30, "store": 100, "volumes": 100, "bit-rot": 1, "incidents": 8}
SEEDS = range(1, 11)
OF_STRIPES = {name for name in catalogue.names() if name.startswith("stripe-")}

BY_TRACE = ("accept-below-promise", "oldest-of-group-wins", "refused-but-written", "version-not-kept")
BY_HISTORY = ("etag-of-previous", "list-skips-unresolved", "retry-new-write-id")
BY_RUN = ("range-off-by-one", "part-not-fsynced", "parts-of-one")
IN_THE_GATE = "archived-body-is-lost"


def suite_of(name: str, in_the_gate: str) -> pytest.MarkDecorator:
    return pytest.mark.gate if name == in_the_gate else pytest.mark.deep


def cases_for(name: str, target: str, scenario: str) -> list[Case]:
    """Return the cases within which a mutant must be caught.

    There are fewer than `tracegen mutants` would try, so that a test fails when a mutant gets harder to catch.
    """
    if target == "behaviours":
        return cases_of(target, [scenario])
    if target == "cluster" and scenario:
        return simulated_cases(target, scenario)[: 9 if name in OF_STRIPES else 17]
    return simulated_cases(target, scenario)[: RUNS_MAX.get(target)]


def needs_baseline(name: str, case: Case) -> bool:
    """Return whether a case that has caught a mutant must also run without it, because no other test does that."""
    if case.target == "incidents":
        return case not in cases_of("incidents")
    return bool(find_target(case.target).generator) and f"cluster/{case.scenario}" not in catalogue.find(name).caught_in


@cache
def findings_without_mutant(case: Case) -> tuple[str, ...]:
    """Return what a case finds in the unchanged server. The result is kept, because one case catches many mutants."""
    with tempfile.TemporaryDirectory() as runs:
        return run_case(case, Path(runs)).found


def caught(name: str, cases: list[Case], runs: Path) -> RunResult:
    """Return the result of the first case that catches a mutant, or fail the test.

    A mutant of stripes must be caught by a run that finishes, which its counts show. This applies only to the target
    `cluster`, because incidents have no counts.
    """
    for case in cases:
        result = run_case(case, runs, [name])
        assert not result.is_crash, result.found
        must_end = name in OF_STRIPES and case.target == "cluster"
        if catches(catalogue.find(name), case, result) and (result.counts or not must_end):
            if needs_baseline(name, case):
                assert findings_without_mutant(case) == (), case.name
            print(f"{case.name} catches {name}")
            return result
    pytest.fail(f"{len(cases)} runs do not catch {name}")


@pytest.mark.parametrize(
    ("name", "target", "scenario"),
    [
        pytest.param(name, *where, id=f"{name}-in-{where[0]}", marks=suite_of(name, IN_THE_GATE))
        for name in catalogue.names()
        for where in catalogue.find(name).targets.items()
    ],
)
def test_a_mutant_is_caught_where_the_catalogue_says(name: str, target: str, scenario: str, tmp_path: Path) -> None:
    if target == "crash":
        need_fuse()
    caught(name, cases_for(name, target, scenario), tmp_path)


@pytest.mark.parametrize(
    ("name", "side"),
    [
        pytest.param(name, side, marks=suite_of(name, names[0]))
        for side, names in {"trace": BY_TRACE, "history": BY_HISTORY, "run": BY_RUN}.items()
        for name in names
    ],
)
def test_a_mutant_is_caught_within_a_few_seeds_by_the_expected_check(name: str, side: str, tmp_path: Path) -> None:
    result = caught(name, cases_of("cluster", (), SEEDS), tmp_path)
    assert side in result.by
    assert (Path(result.kept) / "history.ndjson").is_file()


@pytest.mark.deep
def test_a_search_in_forked_processes_gives_the_same_result(tmp_path: Path) -> None:
    name, cases = "promise-lower", cases_of("cluster", (), SEEDS)
    search = MutantSearch({name: catalogue.find(name)}, tmp_path / "there", jobs=2)
    search.alone({name: cases})
    here, there = caught(name, cases, tmp_path / "here"), search.records[name].caught
    assert there is not None and (there.case, there.counts, there.found) == (here.case, here.counts, here.found)
