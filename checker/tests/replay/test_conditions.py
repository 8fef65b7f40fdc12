"""Conditions that no trace has exercised: what follows `=>` counts only if its premise held."""

import json

import pytest
from typer.testing import CliRunner

from checker.cli.conditions import ScenarioRow, by_scenario
from checker.cli.main import app
from checker.run_file import RunFile
from checker.tests.conftest import LockRun

pytestmark = pytest.mark.gate

LOOSE = "/\\ held <=> holder = n"
SPLIT = "/\\ held => holder = n"


def test_each_scenario_has_its_seeds_and_the_parts_that_only_it_evaluated() -> None:
    runs = [("kills", 7, {"a", "b"}), ("kills", 3, {"b", "c"}), ("quiet", None, {"a"})]
    assert by_scenario([(RunFile(scenario=name, seed=seed), parts) for name, seed, parts in runs]) == [
        ScenarioRow("kills", "3..7", runs=2, evaluated=3, only_here=2),
        ScenarioRow("quiet", "", runs=1, evaluated=1, only_here=0),
    ]


def test_a_consequent_counts_as_evaluated_only_once_its_premise_has_held(lock: LockRun) -> None:
    module = lock.manifest.parent / "Lock.tla"
    module.write_text(module.read_text().replace(LOOSE, SPLIT))

    def outcome() -> tuple[int, list[tuple[str, str, int]]]:
        run = str(lock.write())
        result = CliRunner().invoke(app, ["conditions", run, "--manifest", str(lock.manifest), "--json"])
        parts = json.loads(result.stdout)["parts"]
        return result.exit_code, [(part["action"], part["part"], part["runs"]) for part in parts]

    lock.turns(1)  # the node that looks does not hold it
    assert outcome() == (1, [("Look", "holder = n", 0)])
    taken = lock.add("a", "Take", "door", "a.1.4", fence=25, was_fence=15, mode="hasty")
    lock.add("a", "Look", "door", taken, fence=25, held=True)
    assert outcome() == (0, [("Look", "holder = n", 1)])
