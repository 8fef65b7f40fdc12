"""What `checker new-spec` writes runs at once, and refuses a trace that is wrong."""

import json
import os
import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.specs.new_spec import outline
from checker.tests.relay_logs import RELAY, Line, line, write_log
from checker.tla import tlc

SPEC = RELAY / "Relay.tla"
COUNTDOWN = r"""---- MODULE Countdown ----
EXTENDS Integers
VARIABLES seq, seen
Start == seq \in {3, 4} /\ seen = {}
Step == \E e \in 1..2 : /\ seq > 0 /\ seq' = seq - e
                        /\ seen' = seen \cup {<<seq, "a\"b">>}
Spec == Start /\ [][Step]_<<seq, seen>>
====
"""
CACHE = r"""---- MODULE Cache ----
CONSTANTS Node, Free
VARIABLES last, known
Init == last \in {"Free", "old"} /\ known = {1, 2}
Clear(n) == last' = Free /\ UNCHANGED known
Read(n, key, value) == UNCHANGED <<last, known>>
Next == \E n \in Node : Clear(n) \/ \E key \in known : Read(n, key, last)
====
"""
IDIOMS = {
    "Base.tla": r"""---- MODULE Base ----
EXTENDS Integers
CONSTANT P
VARIABLE x
Top == CHOOSE n \in Nat : n > 1
  Init == x = [p \in P \cup {0} |-> 0]
Next == \E p \in P : x[p] < Top /\ \/ x' = [x EXCEPT ![p] = @ + 1]
                                   \/ x' = [x EXCEPT ![p] = @ + 2]
====""",
    "Idioms.tla": r"""Text before the module (* is ignored.
---- MODULE Idioms ----
EXTENDS Integers, TLAPS
CONSTANTS P, Nil, NoValue
ASSUME Nil # NoValue
VARIABLE counters
INSTANCE Base WITH x <- counters
Small == 3
Grows == [][\A p \in P : counters'[p] >= counters[p]]_counters
Ends == <>(counters[0] = 1)
THEOREM Init => Init BY PTL, SMTT(5)
====""",
    "Idioms.cfg": """INIT Init NEXT Next PROPERTIES Grows Ends
CONSTANTS P = {p1, p2} Nil = Nil NoValue = NoValue Top <- [Base]Small""",
}


def new_spec(module: Path, folder: Path, *options: str) -> list[str]:
    """Run the command, and return the arguments of the one that it suggests."""
    result = CliRunner().invoke(app, ["new-spec", str(module), "--out", str(folder), "--json", *options])
    assert result.exit_code == 0, result.output
    return shlex.split(json.loads(result.stdout)["next"])[1:]


@pytest.mark.deep
def test_the_first_run_is_accepted(tmp_path: Path) -> None:
    verdict = json.loads(CliRunner().invoke(app, [*new_spec(SPEC, tmp_path), "--json"]).stdout)
    assert (verdict["status"], verdict["replay"]["canary"], verdict["replay"]["traces"]) == ("accepted", True, 1)
    assert list(verdict["replay"]["coverage"]) == ["Raise", "Send", "Receive", "Toss"]


@pytest.mark.deep
def test_common_idioms_are_understood_and_properties_carried_over(tmp_path: Path) -> None:
    for name, text in IDIOMS.items():
        (tmp_path / name).write_text(text)
    result = CliRunner().invoke(app, [*new_spec(tmp_path / "Idioms.tla", tmp_path / "out"), "--verbose"])
    assert result.exit_code == 0, result.output
    assert "Init, Next, Grows" in result.stdout and "not checked: Ends" in result.stdout


@pytest.mark.deep
def test_an_invariant_that_the_spec_can_violate_is_kept_and_the_first_run_avoids_that(tmp_path: Path) -> None:
    (tmp_path / "Countdown.tla").write_text(COUNTDOWN.replace("====", "NotOver == seq > 0\n===="))
    (tmp_path / "Countdown.cfg").write_text("SPECIFICATION Spec INVARIANT NotOver CONSTANT unused = unused")
    result = CliRunner().invoke(app, [*new_spec(tmp_path / "Countdown.tla", tmp_path / "out"), "--verbose"])
    assert result.exit_code == 0 and "Start, Step, NotOver" in result.stdout
    assert "Countdown itself can violate NotOver" in (tmp_path / "out/manifest.toml").read_text()


@pytest.fixture(scope="module")
def cache_manifest(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("cache")
    (folder / "Cache.tla").write_text(CACHE)
    (folder / "Cache.cfg").write_text("CONSTANTS Node = {a, b} Free = Free CONSTRAINT Init ACTION_CONSTRAINT Next")
    return Path(new_spec(folder / "Cache.tla", folder / "out")[-1])


@pytest.mark.gate
def test_the_manifest_notes_its_deviations_from_the_model(cache_manifest: Path) -> None:
    for note in (" CONSTRAINT Init is left out", "ACTION_CONSTRAINT Next is left out", 'Free as "mv_Free"'):
        assert note in cache_manifest.read_text()


@pytest.mark.deep
@pytest.mark.parametrize(("value", "exit_code"), [("mv_Free", 0), ("Free", 1)])
def test_a_trace_with_only_parameters_is_checked_including_those_that_next_computes(
    cache_manifest: Path, tmp_path: Path, value: str, exit_code: int
) -> None:
    events = [{"seq": 1, "event": "Clear"}, {"seq": 2, "event": "Read", "key": 1, "value": value}]
    lines = (json.dumps({"node": "a", "incarnation": 1, "cause": [], **event}) + "\n" for event in events)
    (tmp_path / "traces").mkdir()
    (tmp_path / "traces" / "a.1.ndjson").write_text("".join(lines))
    result = CliRunner().invoke(app, ["verify", str(tmp_path), "--manifest", str(cache_manifest), "--verbose"])
    assert result.exit_code == exit_code, result.output
    assert "not compared with any field: known\n" in result.stdout and "distinct states (at least" in result.stdout


@pytest.mark.deep
def test_a_spec_without_nodes_that_ends_is_checked_too(tmp_path: Path) -> None:
    (tmp_path / "Countdown.tla").write_text(COUNTDOWN)
    verify = new_spec(tmp_path / "Countdown.tla", tmp_path / "out")
    assert CliRunner().invoke(app, verify).exit_code == 0
    [trace] = tmp_path.rglob("*.ndjson")
    *lines, last = trace.read_text().splitlines()
    trace.write_text("\n".join([*lines, json.dumps(json.loads(last) | {"spec_seq": 7})]))
    result = CliRunner().invoke(app, verify)
    assert result.exit_code == 1 and "-> FALSE  e.spec_seq = seq'" in result.stdout


@pytest.mark.deep
def test_the_update_of_a_history_variable_joins_each_action(tmp_path: Path) -> None:
    module = tmp_path / "Dial.tla"
    module.write_text(r"""---- MODULE Dial ----
EXTENDS Naturals
VARIABLES x, seen
Init == x = 0 /\ seen = {}
Turn(n) == x < 4 /\ x' = x + n
Reset == x > 0 /\ x' = 0
Next == ((\E n \in 1..2 : Turn(n)) \/ Reset) /\ seen' = seen \cup {x}
====""")
    verdict = json.loads(CliRunner().invoke(app, [*new_spec(module, tmp_path / "made"), "--json"]).stdout)
    assert (verdict["status"], list(verdict["replay"]["coverage"])) == ("accepted", ["Turn", "Reset"])


@pytest.mark.deep
def test_a_constant_that_breaks_the_spec_is_reported_with_the_error_of_tlc(tmp_path: Path) -> None:
    result = CliRunner().invoke(app, ["new-spec", str(SPEC), "--out", str(tmp_path), "--constant", 'MaxTerm="many"'])
    assert result.exit_code == 2 and "integer" in result.output and "Server was guessed" in result.output


@pytest.mark.deep
def test_a_value_that_is_chosen_outside_a_set_becomes_a_model_value(tmp_path: Path) -> None:
    (tmp_path / "Inner.tla").write_text("---- MODULE Inner ----\nGone == CHOOSE v : ~(v \\in {1})\n====")
    chosen = "Node\nI == INSTANCE Inner\nFree == CHOOSE v : v \\notin Node"
    (tmp_path / "Cache.tla").write_text(CACHE.replace("Node, Free", chosen).replace('"old"', "I!Gone"))
    result = CliRunner().invoke(app, new_spec(tmp_path / "Cache.tla", tmp_path / "out"))
    assert result.exit_code == 0, result.output


@pytest.mark.deep
@pytest.mark.parametrize(
    ("lines", "wrong"),
    [
        (
            [line("a", "raise", 1), line("a", "send", args=["a", "b"]), line("b", "receive", 1), line("b", "raise", 2)],
            line("a", "raise", 3),
        ),
        ([{"op": "Send"}, {"op": "Receive"}], {"op": "Receive"}),
        ([{"coin": 2}, {"term": {"s1": 0, "s2": 1, "s3": 0}}], {"coin": 0}),
    ],
    ids=["nodes and arguments", "only names", "only variables"],
)
def test_a_proposed_manifest_accepts_its_log_until_a_wrong_line(tmp_path: Path, lines: list[Line], wrong: Line) -> None:
    verify = new_spec(SPEC, tmp_path / "out", "--log", str(write_log(tmp_path, lines)))
    write_log(tmp_path, [*lines, wrong])
    verdict = json.loads(CliRunner().invoke(app, [*verify, "--json"]).stdout)
    [trace] = (check for check in verdict["checks"] if check["name"] == "trace")
    assert ([each["event"]["line"] for each in trace["anomalies"]], trace["reasons"]) == ([len(lines) + 1], [])


@pytest.mark.deep
def test_a_proposed_manifest_gives_no_verdict_on_a_name_that_matches_no_action(tmp_path: Path) -> None:
    log = write_log(tmp_path, [line("a", "raise", 1), line("a", "got", 1)])
    result = CliRunner().invoke(app, new_spec(SPEC, tmp_path / "out", "--log", str(log)))
    assert result.exit_code == 2 and "matches this 'got'" in result.output


def test_a_constant_that_is_given_its_own_name_is_a_model_value() -> None:
    assert outline.read(tlc.locate().parser, SPEC, None, {"MaxTerm": "MaxTerm"}, ()).model_values == ["MaxTerm"]


def test_constants_come_from_the_options_the_configuration_or_their_use(tmp_path: Path) -> None:
    config = tmp_path / "model.cfg"
    config.write_text("CONSTANTS Server = {x, y}\n  Nil = Nil MaxTerm = 2\nINVARIANT Bounded\nCHECK_DEADLOCK FALSE\n")
    read = outline.read(tlc.locate().parser, SPEC, config, {"MaxTerm": "9"}, ())
    assert read.constants == {"Server": '{"x", "y"}', "Nil": "TraceNull", "MaxTerm": "9"}
    assert (read.invariants, read.guessed) == (("Bounded",), [])
    assert list(outline.read(tlc.locate().parser, SPEC, None, {}, ()).constants.values()) == [
        '{"s1", "s2", "s3"}',
        "TraceNull",
        "3",
    ]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["Missing.tla"], "is not a TLA+ module"),
        ([str(RELAY.parent / "toy" / "Lock.tla")], "has no definition of Init"),
        ([str(SPEC), "--constant", "Nil"], "write NAME=VALUE"),
        ([str(SPEC), "--config", "missing.cfg"], "no such file"),
        ([str(SPEC), "--log", os.devnull], "is neither a log nor a directory"),
        ([str(SPEC), "--log", str(SPEC)], "--set log.format=FORMAT"),
        ([str(SPEC), "--log", str(SPEC), "--set", "log.form=text"], "unknown field `form`"),
        ([str(SPEC), "--log", str(SPEC), "--manifest", "m.toml"], "is for a new manifest"),
        ([str(SPEC), "--tlc-jar", "missing.jar"], "no such file"),
        ([str(SPEC), "--out", str(RELAY)], "is not empty"),
    ],
)
def test_a_mistake_is_reported_and_nothing_is_written(tmp_path: Path, arguments: list[str], expected: str) -> None:
    out = [] if "--out" in arguments else ["--out", str(tmp_path)]
    result = CliRunner().invoke(app, ["new-spec", *out, *arguments])
    assert result.exit_code == 2 and expected in result.output
    assert not list(tmp_path.iterdir())
