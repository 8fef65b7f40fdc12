"""The generated reference files are up to date with the code."""

import re
import tomllib
from fnmatch import fnmatchcase
from typing import Any

import jsonschema
import pytest
import typer

import checker.cli.main
import tracegen.cli.main
from checker.cli.program import ExitCodes
from checker.trace import manifest
from ci.reference import GENERATED, ROOT, configuration
from ci.reference.configuration import keys as documented_keys
from impl.config.schema import Derived
from tracegen.amberio.cluster.node_config import NodeSite, node_config
from tracegen.amberio.scenarios.scenario import ClusterShape


@pytest.mark.gate
@pytest.mark.parametrize("name", GENERATED)
def test_a_generated_file_is_current(name: str) -> None:
    assert (ROOT / name).read_text(encoding="utf-8") == GENERATED[name](), "run: make reference"


@pytest.mark.parametrize(
    ("app", "codes"),
    [
        (checker.cli.main.app, checker.cli.main.EXIT_CODES),
        (tracegen.cli.main.app, tracegen.cli.main.EXIT_CODES),
    ],
)
def test_every_command_has_a_row_of_exit_codes_and_shows_it(app: typer.Typer, codes: dict[str, ExitCodes]) -> None:
    group: Any = typer.main.get_command(app)
    assert {name: group.get_command(None, name).epilog for name in group.commands} == {
        name: str(row) for name, row in codes.items()
    }


def test_the_schema_has_the_description_type_and_default_of_every_setting() -> None:
    root = configuration.json_schema()
    for name, setting, description, _ in documented_keys():
        schema = root
        for part in name.split("."):
            schema = schema["properties"].get(part.removesuffix("[]")) or schema["additionalProperties"]
            schema = schema["items"] if part.endswith("[]") else schema
        assert schema["description"].startswith(description) and schema["type"], name
        if derived := setting.marker(Derived):
            assert derived.description in schema["description"], name
        elif isinstance(setting.default, int | float | str) and setting.default != "":
            assert schema["default"] == setting.default, name
            jsonschema.validate(schema["default"], schema)


@pytest.mark.parametrize("pattern", [*configuration.COMMON_NUMBERS, *configuration.RARE_SETTINGS])
def test_each_pattern_that_selects_settings_for_the_page_matches_one(pattern: str) -> None:
    assert any(fnmatchcase(key.name, pattern) for key in documented_keys())


def test_the_schema_accepts_a_configuration_that_the_harness_runs() -> None:
    sites = [NodeSite(f"n{number}", "host", number, ["/disk"], "/traces") for number in range(1, 6)]
    tree = node_config(sites[0], sites, ClusterShape(5, 5, 3), "a-secret", routes={"n2": "proxy:1"})
    jsonschema.validate(tree, configuration.json_schema())


@pytest.mark.parametrize(
    "tree",
    [
        {"limit": {}},
        {"limits": {"requests_max": 0}},
        {"archive": {"mode": "writeback"}},
        {"initial_cluster": {"nodes": [{"disks": [{"weight": 0}]}]}},
    ],
    ids=str,
)
def test_the_schema_finds_a_mistake_in_a_configuration(tree: dict[str, object]) -> None:
    with pytest.raises(jsonschema.ValidationError):
        jsonschema.validate(tree, configuration.json_schema())


@pytest.mark.parametrize("name", ["spec/register/manifest.toml", "checker/tests/toy/lock.toml"])
def test_the_schema_accepts_a_manifest_but_no_unknown_key(name: str) -> None:
    tree = tomllib.loads((ROOT / name).read_text(encoding="utf-8"))
    validator = jsonschema.Draft202012Validator(manifest.json_schema())
    assert validator.is_valid(tree) and not validator.is_valid(tree | {"histroy": "register"})


def test_every_key_of_a_manifest_has_a_row_in_the_reference() -> None:
    rows = re.findall(r"^\| (.*?) \|", (ROOT / "docs/reference/manifests.md").read_text(encoding="utf-8"), re.MULTILINE)
    assert set(manifest.json_schema()["$defs"]["_File"]["properties"]) <= set(re.findall(r"`\[*(\w+)", " ".join(rows)))
