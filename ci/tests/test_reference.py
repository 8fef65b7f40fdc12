"""The generated reference files are up to date with the code."""

import re
import tomllib
from typing import Any

import jsonschema
import pytest
import typer

import checker.cli.main
import tracegen.cli.main
from checker.cli.program import ExitCodes
from checker.trace import manifest
from ci.reference import GENERATED, ROOT, configuration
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
