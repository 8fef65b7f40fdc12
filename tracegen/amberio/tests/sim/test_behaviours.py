"""From spec to code: the server's own code follows behaviours that TLC generates."""

import re
from dataclasses import replace

import pytest

from checker.behaviours import Behaviours
from checker.errors import CannotCheck
from tracegen.amberio.mutants import catalogue
from tracegen.amberio.mutants.process import call_with
from tracegen.amberio.targets.behaviours.run import ADAPTERS, BEHAVIOURS, BEHAVIOURS_OF, mismatches
from tracegen.amberio.targets.behaviours.walks import module_of, step_names, walk

pytestmark = pytest.mark.gate

SERVICES = sorted(ADAPTERS.keys() - {"register", "versions"})
LEFT_OUT = {"membership": {"Collect"}, "records": {"Acknowledge", "DeleteBody", "Evict", "Expire"}}
"""The actions for which an adapter has no code to run; see spec/README.md."""


@pytest.fixture(scope="module")
def behaviours(is_small: bool) -> Behaviours:
    return walk("register", 30 if is_small else BEHAVIOURS_OF["register"], 1)


def test_the_protocol_follows_every_behaviour_of_its_spec(behaviours: Behaviours) -> None:
    assert mismatches("register", behaviours) == []


@pytest.mark.deep
@pytest.mark.parametrize("spec", [*SERVICES, "versions"])
def test_a_service_follows_every_behaviour_of_its_spec(spec: str) -> None:
    assert mismatches(spec, walk(spec, BEHAVIOURS_OF.get(spec, BEHAVIOURS), 1)) == []


@pytest.mark.deep
@pytest.mark.parametrize("spec", SERVICES)
def test_the_walks_have_a_step_for_every_action_of_their_spec(spec: str) -> None:
    module = module_of(spec)
    text = (module.parent.parent / module.name.replace("Walk", "")).read_text()
    next_state = re.split(r"\n\w*Next ==", text)[1].partition("\n\n")[0]
    actions = {name for name in re.findall(r"(?:\\/|:)\s+([A-Z]\w+)", next_state) if f"\n{name}" in text}
    assert len(actions) > 1 and actions - step_names(spec) == LEFT_OUT.get(spec, set())


@pytest.mark.deep
def test_each_service_has_a_mutant_that_its_behaviours_catch() -> None:
    assert {catalogue.find(name).targets["behaviours"] for name in catalogue.names("behaviours")} >= set(SERVICES)


def test_behaviours_that_leave_out_a_step_do_not_pass(behaviours: Behaviours) -> None:
    with pytest.raises(CannotCheck, match="Acknowledge, Adopt"):
        mismatches("register", replace(behaviours, all=[behaviours.all[0][:2]]))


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
def test_a_mutant_diverges_from_the_behaviours_of_the_spec(behaviours: Behaviours, mutant: str) -> None:
    assert call_with([mutant], mismatches, "register", behaviours) != []
