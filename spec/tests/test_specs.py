"""Our own specs: TLC checks each bounded model and refutes each spec mutant, and no record of a model is stale.

A model gives the same result until its text changes. So the gate repeats only the smallest model of each spec, and
requires a current record of every model.
"""

from typing import Final

import pytest

from checker.cli.model import SPECS
from checker.specs.modelcheck import model, results
from checker.tla import tla_source, tlc

SUITES: Final = model.read_suites(SPECS)
REGISTER: Final = SUITES["register"]
IN_THE_GATE: Final = (REGISTER.mutants[0], SUITES["tiering"].mutants[0])
"""The spec mutants that the gate runs, to show that TLC can refute a model at all. The others run every night."""
TIMEOUT_S: Final = 6 * 3600.0


def is_in_the_gate(bounded: model.BoundedModel, suite: model.Suite) -> bool:
    return bounded not in suite.long_models and bounded == min(suite.models, key=lambda each: each.states or 0)


@pytest.mark.parametrize(
    "bounded",
    [
        pytest.param(
            bounded,
            id=f"{spec}-{bounded.name}",
            marks=pytest.mark.gate if is_in_the_gate(bounded, suite) else pytest.mark.deep,
        )
        for spec, suite in SUITES.items()
        for bounded in suite.models
    ],
)
def test_a_model_holds_with_the_promised_number_of_states(bounded: model.BoundedModel) -> None:
    result = model.check_model(tlc.locate(), bounded, workers=1, timeout_s=TIMEOUT_S)
    assert (result.problem, result.error) == (None, None), "\n".join(result.behaviour)


@pytest.mark.parametrize(
    ("suite", "mutant"),
    [
        pytest.param(
            suite,
            mutant,
            id=f"{spec}-{mutant.name}",
            marks=pytest.mark.gate if mutant in IN_THE_GATE else pytest.mark.deep,
        )
        for spec, suite in SUITES.items()
        for mutant in suite.mutants
    ],
)
def test_a_spec_mutant_is_refuted(suite: model.Suite, mutant: model.SpecMutant) -> None:
    result = model.check_mutant(tlc.locate(), suite.model(mutant.model), mutant, workers=1, timeout_s=TIMEOUT_S)
    assert (result.problem, result.error) == (None, None)


@pytest.mark.parametrize("spec", SUITES)
def test_each_model_has_a_recorded_run_that_is_not_stale(spec: str) -> None:
    runs = results.read_runs(SPECS)
    stale = [f"--only {each.name}" for each in SUITES[spec].models if not results.current_run(runs, spec, each)]
    assert not stale, f"run: checker model --spec {spec} --record --timeout {TIMEOUT_S:.0f} {' '.join(stale)}"


@pytest.mark.parametrize("spec", SUITES)
def test_every_invariant_has_a_spec_mutant_that_breaks_it(spec: str) -> None:
    assert SUITES[spec].unbroken() == []


@pytest.mark.deep
@pytest.mark.parametrize("spec", sorted(SUITES.keys() - {"membership", "striping"}))
def test_every_check_of_a_model_belongs_to_a_theorem(spec: str) -> None:
    """Type invariants are exempt, and so are the checks that a model takes only steps of the protocol."""
    for bounded in SUITES[spec].models:
        others = set(bounded.checks).difference(*(promise.checks for promise in results.promises(bounded)))
        assert all(check.endswith(("TypeOK", "Steps", "Spec")) for check in others), bounded.name


def test_every_spec_mutant_changes_exactly_one_line() -> None:
    for mutant in (*REGISTER.mutants, *SUITES["tiering"].mutants):
        assert mutant.replace != mutant.find and "\n" not in mutant.replace, mutant.name


def test_every_model_of_tiering_checks_every_invariant() -> None:
    """The models `foreign` and `dropped*` are exempt.

    In `foreign`, another writer may destroy the only copy of a body. In `dropped`, requests outlive their register, and
    may undo a later deletion for a while.
    """
    models = [each for each in SUITES["tiering"].models if each.module.stem == "TieringMC"]
    assert len({each.invariants for each in models if not each.name.startswith(("foreign", "dropped"))}) == 1


def test_every_model_of_the_register_checks_every_invariant() -> None:
    source = tla_source.read(tlc.locate().parser, [SPECS / "register"], "RegisterPromises")
    promises = {each.name for each in source.definitions["Promises"].conjuncts}
    special = ("commute", "listed", "linear", "deep-linear", "progress", "steps", "heads", "proof")
    for bounded in REGISTER.models:
        if not bounded.name.startswith(special):
            assert promises | {"TypeOK"} <= set(bounded.invariants), bounded.name


def test_the_commutation_models_check_only_the_commutation_lemmas() -> None:
    lemmas = {bounded.checks for bounded in REGISTER.models if bounded.name.startswith("commute")}
    assert lemmas == {("EnabledWithout", "Commute")}
