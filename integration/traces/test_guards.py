"""TLC replays what nodes decided about locked versions, and refuses a decision that the spec does not allow."""

from pathlib import Path

import pytest

from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case

pytestmark = pytest.mark.deep


@pytest.mark.parametrize(("mutants", "status"), [([], "accepted"), (["lock-bypass-of-compliance"], "refused")])
def test_decisions_about_locks_are_checked_by_the_spec(mutants: list[str], status: str, tmp_path: Path) -> None:
    cases = (Case(seed, "model-cluster", "locality,object_lock,versioning") for seed in range(1, 11))
    results = (run_case(case, tmp_path, mutants) for case in cases)
    verdict = next(each.verdict for each in results if each.found or not mutants)
    assert verdict.check("trace").status == status and "guards" in verdict.replay.spec
    assert {event.action for event in verdict.refused_events} == ({"Guard"} if mutants else set())
