"""Every specification is tied to the code, and spec/README.md says how.

A module is *replayed* if the events of a manifest take its actions, and *driven* if the steps of a walk with an adapter
do. A module without actions must be used by such steps. To be extended is not enough. test_behaviours.py checks that
each step of a walk is really taken.
"""

import re
import tomllib
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from checker.replay.driver import source_of
from checker.support.resources import specs
from checker.systems.s3.replay import SPEC as S3
from checker.tla import tla_source, tlc
from checker.trace import manifest as manifests
from tracegen.amberio.targets.behaviours.run import ADAPTERS
from tracegen.amberio.targets.behaviours.walks import libraries_of, module_of

pytestmark = pytest.mark.gate

MODULES: Final = {path.stem: path.read_text() for path in specs().glob("*/*.tla")}
MANIFESTS: Final = [
    manifests.read(path) for path in sorted(specs().glob("*/*.toml")) if "event" in tomllib.loads(path.read_text())
]


def modules_taken(source: tla_source.Source, steps: Iterable[str]) -> set[str]:
    """Return the modules with an action that these steps take, and those without actions that they use."""
    with_actions = {each.module for each in source.definitions.values() if each.body.is_action}
    used = (source.definitions[name] for name in source.used_by(steps))
    return {each.module for each in used if each.body.is_action or each.module not in with_actions}


def driven_by(spec: str) -> set[str]:
    module = module_of(spec)
    source = tla_source.read(tlc.locate().parser, [module.parent, *libraries_of(spec)], module.stem)
    return modules_taken(source, ["WalkNext"])


@cache
def ties() -> dict[str, set[str]]:
    """Return the modules that are tied in each way. S3 is replayed from clients' histories and buckets' logs."""
    replayed = modules_taken(tla_source.read(tlc.locate().parser, [S3], "S3Trace"), ["TraceNext"])
    replayed |= modules_taken(tla_source.read(tlc.locate().parser, [S3], "S3LogTrace"), ["TraceNext"])
    for manifest in MANIFESTS:
        replayed |= modules_taken(source_of(manifest), (kind.replay for kind in manifest.kinds.values()))
    return {"replayed": replayed, "driven": {module for spec in ADAPTERS for module in driven_by(spec)}}


def is_about_other_modules(name: str) -> bool:
    """Return whether a module describes no code of its own.

    Such a module extends another and adds at most a history variable, is a side of a refinement mapping, or explores
    from the end of a replay.
    """
    text = MODULES[name]
    extended = re.findall(r"\w+", "".join(re.findall(r"^EXTENDS .*", text, re.MULTILINE)))
    if MODULES.keys() & extended and not re.search(r"^VARIABLE(?! history\b)", text, re.MULTILINE):
        return True
    instantiating = (
        path.parts[-3] for path in specs().glob("*/models/*.tla") if f"INSTANCE {name}" in path.read_text()
    )
    is_shared_abstraction = len(set(instantiating)) > 1
    return is_shared_abstraction or "== INSTANCE " in text or any(name == each.explore for each in MANIFESTS)


@pytest.mark.deep
def test_every_module_is_replayed_or_driven() -> None:
    untied = MODULES.keys() - ties()["replayed"] - ties()["driven"]
    assert sorted(name for name in untied if not is_about_other_modules(name)) == []


@pytest.mark.deep
def test_a_module_that_is_only_extended_does_not_count() -> None:
    assert {"Lists", "Register", "Healing"} & driven_by("lists") == {"Lists", "Register"}


def test_every_manifest_is_used_for_runs_of_the_code() -> None:
    harness = "".join(path.read_text() for path in Path(__file__).parents[2].rglob("*.py"))
    named = [each for each in MANIFESTS if str(each.path.relative_to(specs())) in harness]
    used = {each.path.resolve() for main in named for each in (main, *main.also)}
    assert {each.path.resolve() for each in MANIFESTS} - used == set()


@pytest.mark.deep
def test_the_readme_says_how_the_first_module_of_each_row_is_tied() -> None:
    table = (specs() / "README.md").read_text().partition("| tied to the code |")[2].partition("\n\n")[0]
    stated = dict(re.findall(r"^\| \[`(\w+)`.*\| ([^|]+) \|$", table, re.MULTILINE))
    derived = {name: ", ".join(how for how, tied in ties().items() if name in tied) or "no code" for name in stated}
    assert stated and stated == derived
