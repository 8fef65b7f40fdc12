"""A trace that one of our manifests accepts is a behaviour of a specification that small models check.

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
from checker.replay.driver import driver_of
from checker.replay.obligations import replaced_definitions
from checker.specs.modelcheck.model import BoundedModel, read_suites
from checker.tla import expression as ex
from checker.tla import temporal, tla_source, tlc, tlc_config
from checker.tla.actions import free_actions
from checker.tla.expression import Expression
from checker.trace import manifest as manifests

pytestmark = pytest.mark.gate

MANIFESTS: Final = [
    str(path.relative_to(SPECS)) for path in sorted(SPECS.rglob("*.toml")) if "event" in tomllib.loads(path.read_text())
]
WITH_STATE: Final = [name for name in MANIFESTS if name != "retention/manifest.toml"]
SMALL_MODELS: Final = [
    model for suite in read_suites(SPECS).values() for model in suite.models if model not in suite.long_models
]


@cache
def module_source(folders: tuple[Path, ...], module: str) -> tla_source.Source:
    return tla_source.read(tlc.locate().parser, folders, module)


def source_of(model: BoundedModel) -> tla_source.Source:
    return module_source(model.directories, model.module.stem)


def modelled(source: tla_source.Source) -> set[str]:
    """Return the definitions of a trace module that are part of the specification of a small model."""
    specs = {path.relative_to(SPECS).parts[0] for path in SPECS.rglob("*.tla") if path.stem in source.texts}
    found = set()
    for model in SMALL_MODELS:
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


def beside(source: tla_source.Source, step: Expression, shared: str) -> Iterator[list[Expression]]:
    """Yield the conjuncts that stand beside the relation `shared`, for each alternative of a step that has it."""
    if step.operator == shared:
        yield []
    elif step.operator in (ex.AND, ex.OR):
        for part in step.operands:
            others = [each for each in step.operands if each is not part and step.operator == ex.AND]
            yield from ([*found, *others] for found in beside(source, part, shared))
    elif not step.operands and (body := source.expanded(step)):
        yield from beside(source, body, shared)


def additions_to_next(name: str) -> Iterator[tuple[BoundedModel, set[str]]]:
    """Yield each small model that takes the very Next of a manifest, with the conjuncts that it adds."""
    manifest = manifests.read(SPECS / name)
    replayed = driver_of(manifest).source
    shared = temporal.specification(replayed, replayed.named((manifest.spec or manifest.refines[0]).specification)).next
    assert shared is not None
    for model in (each for each in SMALL_MODELS if each.config.is_relative_to(manifest.path.parent)):
        source = source_of(model)
        step = temporal.specification(source, source.named(model.specification)).next
        if step and source.definitions.get(shared.name) == replayed.definitions[shared.name]:
            for added in beside(source, step, shared.name):
                yield model, {source.text(each) for each in added if each.operator != ex.UNCHANGED}


@pytest.mark.parametrize("name", [name for name in WITH_STATE if name != "register/manifest.toml"])
def test_a_small_model_takes_the_replayed_next_with_only_history_and_the_listed_assumptions(name: str) -> None:
    """The register's Next is too large for that, so its models take kinds of steps, and its refinement has a model."""
    assumptions = manifests.read(SPECS / name).assumptions.keys()
    found = [(model, added) for model, added in additions_to_next(name) if model.invariants]
    assert any(
        added <= {"History", *assumptions} and assumptions <= source_of(model).used_by([model.specification])
        for model, added in found
    ), [(model.name, added) for model, added in found]


@pytest.mark.parametrize("name", WITH_STATE)
def test_each_replay_checks_an_invariant(name: str) -> None:
    driver = driver_of(manifests.read(SPECS / name))
    in_search = [each for each in driver.promises if driver.is_search and each.rule == "invariant"]
    assert tlc_config.names(driver.config, "INVARIANT") or in_search


@pytest.mark.parametrize("name", MANIFESTS)
def test_a_definition_is_replaced_only_as_in_a_small_model_with_invariants(name: str) -> None:
    driver = driver_of(manifests.read(SPECS / name))
    configs = (model.config.read_text() for model in SMALL_MODELS if model.invariants)
    checked = {pair for config in configs for pair in tlc_config.assignments(config).items()}
    assert replaced_definitions(driver.source, driver.config).items() - checked == set()


@pytest.mark.parametrize("name", [name for name in MANIFESTS if manifests.read(SPECS / name).refines])
def test_the_model_of_a_refinement_is_small_and_applies_each_action_to_all_arguments(name: str) -> None:
    manifest = manifests.read(SPECS / name)
    replayed = driver_of(manifest).source.definitions
    for refinement in (each for each in manifest.refines if each.model):
        [model] = [each for each in SMALL_MODELS if each.config.samefile(manifest.path.parent / refinement.model)]
        source = source_of(model)
        for formula, operators in (("AnyInit", {refinement.init}), ("AnyStep", set(refinement.actions))):
            assert formula in source.used_by([model.specification])
            assert free_actions(source.definitions[formula].body, within_bounds=True) == operators
            assert all(source.definitions[each] == replayed[each] for each in (*operators, refinement.specification))


@pytest.mark.deep
@pytest.mark.parametrize(
    ("file", "old", "new", "reason"),
    [
        ("register/PathTrace.tla", "/\\ InitFor(", "/\\ InitWith(", "may begin without InitFor"),
        ("register/PathTrace.tla", "/\\ Lose(Lose_node(e))", "/\\ head' = <<>>", "may change vars"),
        ("register/manifest.toml", '"Shipped", "Confirm",', '"Confirm",', "may change tieringVars"),
        ("register/manifest.toml", "RegisterMC.steps-replayed", "RegisterMC.imported", "no such model"),
        ("register/PathTrace.cfg", "RecentMax = 16", "RecentMax = 16 ReadQuorum = 1", "the same definitions"),
        ("membership/MembershipTrace.tla", "ELSE Drop(Drop_node(e))", "ELSE head' = <<>>", "may change movingVars"),
        ("volume/Volume.tla", "Request : BeginRead(r)", "Request : FALSE", "check_next is false"),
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
