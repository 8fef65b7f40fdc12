"""TLC replays a simulated cluster whose membership changes, and refuses one that counts the wrong quorums."""

import asyncio
from pathlib import Path

import pytest

from tracegen import scenario as scenarios
from tracegen.checking import verify
from tracegen.places import RunPlaces
from tracegen.swarm.trial import try_seed


@pytest.mark.deep
@pytest.mark.parametrize("mutants", [(), ("move-quorum-of-the-target",), ("move-copies-without-promises",)])
def test_tlc_judges_moves(mutants: tuple[str, ...], tmp_path: Path) -> None:
    status = "refused" if mutants else "accepted"
    outcome = try_seed(1, mutants, tmp_path, is_wanted=True, scenario=scenarios.find("members-swapped"))
    checked = asyncio.run(verify(RunPlaces(Path(outcome.kept)), "--jvms=1"))
    assert (checked.verdict.status, bool(checked.verdict.refused)) == (status, bool(mutants)), checked.text


@pytest.mark.deep
def test_tlc_replays_many_epochs_with_forgotten_deletions(tmp_path: Path) -> None:
    """Without `Once` of MembershipTrace, the time for this is exponential in the number of epochs."""
    outcome = try_seed(1, (), tmp_path, is_wanted=True, scenario=scenarios.find("members-rolling"))
    checked = asyncio.run(verify(RunPlaces(Path(outcome.kept)), "--jvms=1"))
    assert checked.verdict.status == "accepted", checked.text
