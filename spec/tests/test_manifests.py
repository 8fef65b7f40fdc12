"""A trace that one of our manifests accepts is a behaviour of a specification that the gate's models check.

test_specs.py runs the models. These tests check the links between the manifests and the models.
"""

import shutil
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from checker.cli.model import SPECS
from checker.modelcheck.model import BoundedModel, read_suites
from checker.replay.driver import driver_of
from checker.replay.obligations import replaced_definitions
from checker.tla import temporal, tla_source, tlc, tlc_config
from checker.tla.actions import free_actions
from checker.trace import manifest as manifests

pytestmark = pytest.mark.gate

MANIFESTS: Final = [
    str(path.relative_to(SPECS)) for path in sorted(SPECS.rglob("*.toml")) if "event" in tomllib.loads(path.read_text())
]
GATE_MODELS: Final = [
    model for suite in read_suites(SPECS).values() for model in suite.models if model not in suite.long_models
]


@cache
def module_source(folders: tuple[Path, ...], module: str) -> tla_source.Source:
    return tla_source.read(tlc.locate().parser, folders, module)


def source_of(model: BoundedModel) -> tla_source.Source:
    return module_source(model.directories, model.module.stem)


def modelled(source: tla_source.Source) -> set[str]:
    """Return the definitions of a trace module that are part of the specification of a gate model."""
    specs = {path.relative_to(SPECS).parts[0] for path in SPECS.rglob("*.tla") if path.stem in source.texts}
    found = set()
    for model in GATE_MODELS:
        if model.config.relative_to(SPECS).parts[0] in specs:
            own = source_of(model)
            used = own.used_by([model.specification])
            found |= {name for name in used if own.definitions[name] == source.definitions.get(name)}
    return found


@pytest.mark.parametrize("name", MANIFESTS)
def test_an_accepted_trace_is_a_behaviour_of_the_specification(name: str) -> None:
    """A spec without variables has no behaviours. Its manifest compares decisions with operators that a model uses."""
    manifest = manifests.read(SPECS / name)
    driver = driver_of(manifest)
    if driver.variables:
        assert driver.checks.covers_specification, driver.checks.not_checked
    else:
        used = driver.source.used_by(kind.replay for kind in manifest.kinds.values())
        of_spec = {each for each in used if driver.source.definitions[each].module != manifest.trace_module}
        assert of_spec and of_spec <= modelled(driver.source)


def specifications_without_a_model_of_steps() -> Iterator[tuple[str, str]]:
    """Yield each manifest with each specification whose Next it evaluates, or derives from the text alone."""
    for name in MANIFESTS:
        manifest = manifests.read(SPECS / name)
        if manifest.spec:
            yield name, manifest.spec.specification
        yield from ((name, each.specification) for each in manifest.refines if not each.model)


@pytest.mark.parametrize(("name", "specification"), list(specifications_without_a_model_of_steps()))
def test_each_action_of_the_specification_is_part_of_a_gate_model(name: str, specification: str) -> None:
    source = driver_of(manifests.read(SPECS / name)).source
    step = temporal.specification(source, source.named(specification)).next
    names = {step.name} if step else set()
    actions = {each for each in source.used_by(names) - names if source.definitions[each].body.is_action}
    assert actions - modelled(source) == set()


@pytest.mark.parametrize("name", MANIFESTS)
def test_a_definition_is_replaced_only_as_in_a_gate_model_with_invariants(name: str) -> None:
    driver = driver_of(manifests.read(SPECS / name))
    configs = (model.config.read_text() for model in GATE_MODELS if model.invariants)
    checked = {pair for config in configs for pair in tlc_config.assignments(config).items()}
    assert replaced_definitions(driver.source, driver.config).items() - checked == set()


@pytest.mark.parametrize("name", [name for name in MANIFESTS if manifests.read(SPECS / name).refines])
def test_the_model_of_a_refinement_is_in_the_gate_and_applies_each_action_to_all_arguments(name: str) -> None:
    manifest = manifests.read(SPECS / name)
    replayed = driver_of(manifest).source.definitions
    for refinement in (each for each in manifest.refines if each.model):
        [model] = [each for each in GATE_MODELS if each.config.samefile(manifest.path.parent / refinement.model)]
        source = source_of(model)
        for formula, operators in (("AnyInit", {refinement.init}), ("AnyStep", set(refinement.actions))):
            assert formula in source.used_by([model.specification])
            assert free_actions(source.definitions[formula].body, within_bounds=True) == operators
            assert all(source.definitions[each] == replayed[each] for each in (*operators, refinement.specification))


@pytest.mark.parametrize(
    ("file", "old", "new", "reason"),
    [
        ("register/PathTrace.tla", "/\\ InitFor(", "/\\ InitWith(", "may begin without InitFor"),
        ("register/PathTrace.tla", "/\\ Lose(Lose_node(e))", "/\\ head' = <<>>", "may change vars"),
        ("register/manifest.toml", '"Shipped", "Confirm",', '"Confirm",', "may change tieringVars"),
        ("register/manifest.toml", "RegisterMC.steps-replayed", "RegisterMC.imported", "no such model"),
        ("register/PathTrace.cfg", "RecentMax = 16", "RecentMax = 16 ReadQuorum = 1", "the same definitions"),
        ("membership/MembershipTrace.tla", "/\\ Drop(Drop_node(e))", "/\\ head' = <<>>", "may change movingVars"),
        ("membership/MovingRegister.tla", "first, b : Mov", "first, b \\in {} : Mov", "may begin without Init"),
        ("volume/VolumeSteps.tla", "\\E r : BeginRead(r)", "FALSE", "check_next is false"),
    ],
)
def test_an_edit_that_disconnects_a_manifest_from_its_spec_withdraws_the_coverage_claim(
    tmp_path: Path, file: str, old: str, new: str, reason: str
) -> None:
    changed = shutil.copytree(SPECS, tmp_path / "spec") / file
    changed.write_text(changed.read_text().replace(old, new))
    checks = driver_of(manifests.read(changed.with_name("manifest.toml"))).checks
    assert not checks.covers_specification
    assert any(reason in each for each in checks.not_checked.values())
