"""Generated sequences pass on the unmutated server, on every backend; with a bug, they shrink to a test."""

import asyncio
from pathlib import Path

import pytest

from integration.support.packages import need
from tracegen.amberio.mutants.process import call_with
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.generator import Generator
from tracegen.amberio.sequences.run import run_sequence, shrink
from tracegen.amberio.targets.case import Case, findings
from tracegen.core.run_paths import RunPaths
from tracegen.runner.run import run
from tracegen.systems.loading import default_scenario, load

pytestmark = pytest.mark.gate


@pytest.mark.deep
@pytest.mark.parametrize("case", [Case(1, "model"), Case(2, "model")], ids=lambda case: case.name)
def test_the_server_does_what_the_model_says(case: Case, tmp_path: Path) -> None:
    assert run_case(case, tmp_path).found == ()


@pytest.mark.deep
def test_a_seed_gives_the_same_steps_and_responses_again() -> None:
    setup = Setup(1, 3, ("retries", "concurrency", "faults", "versioning", "uploads"))
    runs = [run_sequence(setup, Generator(setup, 50)).observed for _ in range(2)]
    # the admin API names the temporary directory
    first, second = ([repr(each) for each in seen if not each.step.operation.startswith("admin:")] for seen in runs)
    assert len(first) >= 50
    assert first == second


@pytest.mark.deep
def test_a_failure_shrinks_to_a_test_that_fails_only_with_the_bug() -> None:
    mutants = ["range-off-by-one"]
    shrunk = call_with(mutants, shrink, call_with(mutants, run_sequence, Setup(1, 1, ("native", "tags"))))
    assert len(shrunk.steps) <= 4
    program = shrunk.as_test() + "test_sequence()"
    exec(program, {})
    with pytest.raises(Exception, match="predicted"):
        call_with(mutants, exec, program, {})


@pytest.mark.deep
@pytest.mark.parametrize(
    ("backend", "workers"),
    [("process", "2"), pytest.param("docker", "1", marks=pytest.mark.containers)],
)
def test_real_nodes_do_what_the_model_says_and_tlc_accepts_their_traces(
    backend: str, workers: str, tmp_path: Path
) -> None:
    need("faketime")
    features = "faults,concurrency,versioning,uploads,large_bodies,encryption,users,policies,restarts"
    system = load("amberio_model", {"features": features, "steps": "100", "workers": workers})
    verdict = asyncio.run(run(system, default_scenario(system), RunPaths(tmp_path / "run"), backend=backend))
    assert verdict.status == "accepted", (findings(verdict), verdict.reasons)
