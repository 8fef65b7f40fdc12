"""Incidents: the honest server keeps each promise, and each incident notices a server that does not."""

from pathlib import Path
from typing import Final

import pytest
from typer.testing import CliRunner

from tracegen.cli.main import app
from tracegen.mutants import catalogue
from tracegen.search.swarm.incidents_command import try_seed, usual_seeds

MUTANTS: Final = [catalogue.files()[name] for name in catalogue.names("incidents")]
QUICK: Final = ("node-with-a-failed-disk-is-replaced", "import-is-replaced", "only-row-rots")


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in QUICK else pytest.mark.sampled(12)) for name in usual_seeds()]
)
def test_the_honest_server_keeps_its_promise(name: str) -> None:
    assert try_seed(name, 1) == try_seed(name, 2) == []


def test_each_incident_has_a_mutant_that_fits_the_source() -> None:
    assert {file.stem for file in MUTANTS if catalogue.changes_of([str(file)])} == usual_seeds().keys()


@pytest.mark.sampled(4)
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda file: file.stem)
def test_an_incident_catches_its_mutant(mutant: Path) -> None:
    ended = CliRunner().invoke(app, ["incidents", mutant.stem, f"--mutant={mutant}"])
    assert ended.exit_code == 0 and "BROKEN" in ended.output, ended.output


def test_an_unknown_name_lists_the_incidents() -> None:
    ended = CliRunner().invoke(app, ["incidents", "flood"])
    assert ended.exit_code == 2 and "body-is-lost" in ended.output
