"""From spec to code: the server's own acceptors, proposer and storage follow behaviours that TLC generates."""

import pytest

from tracegen.mutants.process import call_with
from tracegen.systems.amberio.targets.behaviours import WalkStep, mismatches, read, walk

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module")
def behaviours(is_small: bool) -> list[list[WalkStep]]:
    return list(walk(30 if is_small else 300, 1))


def test_the_code_follows_every_behaviour_of_the_spec(behaviours: list[list[WalkStep]]) -> None:
    assert mismatches(behaviours) == []


def test_the_behaviours_take_every_step_that_the_spec_has(behaviours: list[list[WalkStep]]) -> None:
    taken = {str(printed.step[0]) for behaviour in behaviours for printed in behaviour}
    assert taken == {
        *("Init", "Prepare", "Promise", "RefusePrepare", "Claim", "Propose", "Accept", "Adopt", "RefuseAccept"),
        *("Acknowledge", "ReadBegins", "Report", "Read", "Restart"),
    }


@pytest.mark.deep
@pytest.mark.parametrize(
    "mutant",
    [
        "accept-below-promise",
        "forget-promise-on-restart",
        "reuse-generation",
        "ignore-write-id",
        "ignore-if-none-match",
        "version-not-kept",
        "newest-version-deleted",
        "null-version-kept",
    ],
)
def test_broken_code_parts_from_the_spec(behaviours: list[list[WalkStep]], mutant: str) -> None:
    assert call_with([mutant], mismatches, behaviours) != []


def test_a_state_that_tlc_prints_twice_is_one_step() -> None:
    def line(level: int) -> str:
        return f'"<<\\"step\\", {level}, <<\\"Init\\">>, <<<<0, 0, <<0, FALSE, 0, <<>>, <<>>>>>>>>>>"'

    assert [len(behaviour) for behaviour in read([line(1), line(1), line(2), line(2), line(1)])] == [2, 1]
