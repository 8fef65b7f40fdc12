"""TLC replays what nodes decided about locked versions, and refuses a decision that the spec does not allow."""

import json
import subprocess
from pathlib import Path

import pytest

from integration.traces.recombination import BIN, ROOT
from tracegen.search.seeds import run_case
from tracegen.systems.amberio.targets.case import Case

pytestmark = pytest.mark.deep


@pytest.mark.parametrize(("mutants", "status"), [([], "accepted"), (["lock-bypass-of-compliance"], "refused")])
def test_decisions_about_locks_are_checked_by_the_spec(mutants: list[str], status: str, tmp_path: Path) -> None:
    cases = (Case(seed, "model-cluster", "locality,object_lock,versioning") for seed in range(1, 11))
    results = (run_case(case, tmp_path, mutants, keep=True) for case in cases)
    run = next(Path(each.kept) for each in results if each.found or not mutants)
    command = [
        str(BIN / "checker"),
        "verify",
        str(run / "traces"),
        "--manifest",
        "spec/retention/manifest.toml",
        "--json",
    ]
    done = subprocess.run(command, capture_output=True, timeout=400, cwd=ROOT, check=False)
    assert json.loads(done.stdout)["status"] == status
