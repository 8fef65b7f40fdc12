"""TLC replays what nodes decided about locked versions, and refuses a decision that the spec does not allow."""

import json
import subprocess
from pathlib import Path

import pytest

from integration.traces.recombination import BIN, ROOT, run_of_simulator

pytestmark = pytest.mark.deep


@pytest.mark.parametrize(("mutants", "status"), [([], "accepted"), (["lock-bypass-of-compliance"], "refused")])
def test_decisions_about_locks_are_checked_by_the_spec(mutants: list[str], status: str, tmp_path: Path) -> None:
    run = run_of_simulator(tmp_path / "run", "locks-and-clocks", mutants=mutants)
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
