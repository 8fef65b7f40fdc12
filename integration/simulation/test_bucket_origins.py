"""The scenarios that have an exclusive origin also pass when the origin is attached to their bucket."""

from dataclasses import replace
from pathlib import Path

import pytest

from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case


def attached(scenario: AmberioScenario) -> AmberioScenario:
    """Return the scenario with the origin as its bucket's own.

    The audit expects that nothing is shipped in the mode `none`. For objects that the origin had before, that holds
    only with `init_scan`, which an attached origin does not have. So scenarios with such objects lose those rules.
    """
    origin = scenario.origin
    rules = tuple(rule for rule in origin.rules if rule.mode != "none" or not origin.holds)
    return replace(scenario, origin=replace(origin, scope="bucket", rules=rules))


@pytest.mark.deep
@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(attached(each), id=each.name)
        for each in map(scenarios.load, sorted(scenarios.scenario_files()))
        if each.origin.kind == "s3"
    ],
)
def test_a_scenario_passes_on_an_attached_origin(scenario: AmberioScenario, tmp_path: Path) -> None:
    result = run_case(Case(scenario.seed, scenario=scenario), tmp_path)
    assert (result.found, result.is_adequate) == ((), True)
    assert result.verdict.status == "accepted"
