"""Traces and histories that were tampered with are refused; each exception is undetectable, with the reason on record.

`python -m integration.traces.tampering` prints the whole table.
"""

from pathlib import Path

import pytest

from integration.traces.recombination import run_of_simulator
from integration.traces.tampering import (
    INVISIBLE,
    SCENARIO,
    Records,
    is_invisible,
    objection,
    objections,
    read,
    tampered,
    tampered_files,
    tampered_operations,
)

pytestmark = pytest.mark.gate

WAYS_MIN = 200
A_FEW = (
    "history: of another run",
    "traces: of another run",
    "trace n1.1: of another run",
    "put (ok): dropped",
    "put (ok): doubled",
    "put (ok): another size_bytes",
    "put (ok): another write_id",
    "put (refused): another condition",
    "get (ok): another generation",
    "get (ok): another sha256",
    "list (ok): another paths",
)


@pytest.fixture(scope="module")
def runs(tmp_path_factory: pytest.TempPathFactory) -> tuple[Records, Records]:
    """Two runs of the same scenario."""
    folder = tmp_path_factory.mktemp("tampering")
    return read(run_of_simulator(folder / "run", SCENARIO, seed=5)), read(
        run_of_simulator(folder / "other", SCENARIO, seed=6)
    )


def test_records_that_nobody_touched_are_accepted(runs: tuple[Records, Records], tmp_path: Path) -> None:
    assert objection(runs[0].write(tmp_path / "run")) == ""


def test_responses_and_files_that_were_tampered_with_are_refused_without_a_replay(
    runs: tuple[Records, Records], tmp_path: Path
) -> None:
    """Only a few kinds of tampering are tried here. The slower test below covers the others."""
    ways = {each.name: each for each in [*tampered_files(*runs), *tampered_operations(runs[0])]}
    accepted = [name for name in A_FEW if not objection(ways[name].records.write(tmp_path / name))]
    assert accepted == []


@pytest.mark.parametrize(
    "name", ["Read: dropped", "put (failed): dropped", "put (ok): another outcome", "Promise: swapped with its effect"]
)
def test_detectable_tampering_is_not_listed_as_undetectable(name: str) -> None:
    assert not is_invisible(name)


@pytest.mark.deep
def test_all_tampering_is_refused_unless_it_is_listed_as_undetectable(
    runs: tuple[Records, Records], tmp_path: Path
) -> None:
    found = objections(tampered(*runs), runs[0], tmp_path)
    accepted = {name for name, objection in found.items() if not objection}
    assert len(found) - len(accepted) >= WAYS_MIN
    assert [name for name in sorted(accepted) if not is_invisible(name)] == []
    assert all(INVISIBLE.values())
