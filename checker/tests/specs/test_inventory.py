"""`checker new-spec --log` lists what a log has, and what a manifest uses of it."""

import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.specs.new_spec.conventions import action_path, name_path
from checker.specs.new_spec.inventory_text import KINDS_MAX
from checker.tests.specs.test_new_spec import SPEC, new_spec

MANIFEST = """
name = "Mine"
ignored = ["ping*"]
spec = { module = "Mine" }
event.Vote = { names = ["voted"], where = { granted = true }, action = "Vote", fields.term = { from = "attr.term" } }
[log]
files = "*.log"
event = "msg"
skip_text = true
"""


@pytest.fixture(autouse=True)
def in_a_scratch_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("logs").mkdir()
    Path("Mine.tla").write_text("---- MODULE Mine ----\n====\n")


def write(name: str, *lines: object) -> None:
    Path("logs", name).write_text("".join(f"{each if isinstance(each, str) else json.dumps(each)}\n" for each in lines))


def output(*options: str) -> str:
    result = CliRunner().invoke(app, ["new-spec", "--log", "logs", *options])
    assert result.exit_code == 0, result.output
    return result.stdout


def kinds(*options: str) -> dict[str, Any]:
    return {each["name"]: each for each in json.loads(output("--json", *options))["inventory"]["kinds"]}


def test_an_inventory_shows_what_a_manifest_has_left_to_map() -> None:
    vote = {"msg": "voted", "granted": True, "attr": {"term": 1, "peers": [{"host": "b"}]}}
    write("a.log", "starting", vote, vote | {"granted": False, "why": "late"}, {"msg": "ping sent"})
    write("b.log", {"msg": "lost 1 entries"}, {"msg": "lost 20 entries"})
    Path("m.toml").write_text(MANIFEST)
    found = kinds("--manifest=m.toml")
    assert {name: each["uses"] for name, each in found.items()} == {
        "voted": {"Vote": 1, "(unmapped)": 1},
        "lost * entries": {"(unmapped)": 2},
        "ping sent": {"(ignored)": 1},
    }
    assert [tuple(each.values()) for each in found["voted"]["fields"]] == [
        ("msg", '"voted"', 2, True),
        ("granted", "true", 2, True),
        ("attr.term", "1", 2, True),
        ("attr.peers.0.host", '"b"', 2, False),
        ("why", '"late"', 1, False),
    ]
    text = output("--manifest=m.toml")
    assert "1 (text)" in text and "unmapped: 2 kinds, 4 records" in text and 'why="late" (1 of 2)' in text
    assert {each.name for each in Path().iterdir()} == {"logs", "Mine.tla", "m.toml"}


def test_beside_a_conversion_an_inventory_shows_the_raw_kinds_that_yield_events() -> None:
    write("a.log", {"msg": "a ballot"}, {"msg": "a ping"})
    Path("m.toml").write_text(f'{MANIFEST}convert = "convert.py"\n')
    Path("convert.py").write_text(
        "def convert(records):\n    records[0].update(msg='voted', granted=True)\n    yield records[0], records[0]\n"
    )
    uses = {name: each["uses"] for name, each in kinds("--manifest=m.toml").items()}
    assert uses == {"a ballot": {"Vote": 1}, "a ping": {"(ignored)": 1}}


def test_the_short_form_leaves_rare_kinds_to_an_option() -> None:
    write("a.log", *(f"kind=k{number:03} term=1" for number in range(300)))
    assert output("--set=log.format=logfmt").count("  k") == KINDS_MAX
    assert output("--set=log.format=logfmt", "--kind=K29").count("term=1") == 10
    assert output("--set=log.format=logfmt", "--verbose").count("term=1") == 300


@pytest.mark.parametrize(
    ("ids", "messages", "path"),
    [("7 7 8 8", "a a b b", "id"), ("1 2 3 4", "a a b b", "msg"), ("1 2 1 2", "a a b b", "msg"), ("1 2", "a b", "msg")],
)
def test_an_id_is_taken_for_the_name_only_if_it_identifies_the_message(ids: str, messages: str, path: str) -> None:
    records = [{"id": int(id), "msg": message} for id, message in zip(ids.split(), messages.split(), strict=True)]
    assert name_path(records) == path


def test_a_stray_value_with_the_name_of_an_action_does_not_hide_the_usual_name() -> None:
    records = [{"c": component, "msg": "done"} for component in ("WRITE", "NETWORK", "STORAGE")]
    assert action_path(records, ["Write", "Store"]) is None
    assert action_path(records, ["Write", "Storage"]) == "c"


@pytest.mark.deep
def test_a_proposal_merges_the_logs_of_several_nodes_by_their_time() -> None:
    write("a.log", {"op": "receive", "t": "2027-01-01T00:00:03Z"})
    write(
        "b.log", "starting", *({"op": op, "t": f"2027-01-01T00:00:0{at}Z"} for at, op in enumerate(["raise", "send"]))
    )
    verify = new_spec(SPEC, Path("out"), "--log", "logs")
    assert '# uncertainty = "2ms"' in Path(verify[-1]).read_text()
    result = CliRunner().invoke(app, verify)
    assert result.exit_code == 0, result.output
