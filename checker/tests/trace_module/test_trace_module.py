"""Trace modules for plain TLC run unchanged, and get our explanations."""

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.trace_module.check import ModuleOptions, verify_logs
from checker.verdict import Verdict
from checker.verify import Options

pytestmark = pytest.mark.gate

EXAMPLE: Final = Path(__file__).parents[3] / "examples/trace-module"
TRACE: Final = EXAMPLE / "Trace.tla"
READS: Final = 'Log == ndJsonDeserialize("any.ndjson")\n'
COUNTS: Final = READS + r"Init == x = 0 /\ i = 1  Next == i <= Len(Log) /\ i' = i + 1 /\ x' = x + 1 /\ x' = Log[i].x"


def check(folder: Path, module: Path, *logs: list[Any], **options: Any) -> Verdict:
    files = [folder / f"{number}.ndjson" for number in range(len(logs))]
    for file, records in zip(files, logs, strict=True):
        file.write_text("".join(json.dumps(each) + "\n" for each in records))
    return verify_logs(files, ModuleOptions(module, **options), Options(jvms=1, timeout_s=300))


def module_with(folder: Path, body: str, config: str = "") -> Path:
    (folder / "M.cfg").write_text(f"INIT Init NEXT Next {config}")
    head = "---- MODULE M ----\nEXTENDS Integers, Sequences, TLC, Json, IOUtils\nVARIABLES x, i"
    (folder / "M.tla").write_text(f"{head}\n{body}\n====\n")
    return folder / "M.tla"


def values(*numbers: int) -> list[Any]:
    return [{"x": each} for each in numbers]


def statuses(verdict: Verdict) -> list[str]:
    assert not verdict.reasons
    return list(verdict.check("trace").keys.values())


def draw(client: str, number: object) -> dict[str, object]:
    return {"event": "Draw", "client": client, "number": number}


def test_a_refusal_names_its_line_its_false_conjunct_and_the_state(tmp_path: Path) -> None:
    words = ["verify", "--trace-module", TRACE, EXAMPLE / "good.ndjson", EXAMPLE / "bad.ndjson", "--out", tmp_path]
    done = CliRunner().invoke(app, list(map(str, words)))
    assert done.exit_code == 1 and "good.ndjson:" not in done.stdout, done.output
    for text in ("bad.ndjson:4: Serve, event 3 of 3", "FALSE  ticket[c] = served + 1", "ticket: (a: 1, b: 2, c: 0)"):
        assert text in done.stdout and text in (tmp_path / "report.html").read_text()
    assert "What happened" not in (tmp_path / "report.html").read_text(), "these logs have no timeline to draw"
    page = re.sub(r"(?s)<(style|script).*?</\1>|<[^>]*>", " ", (tmp_path / "report.html").read_text())
    assert not re.findall(r".*\b(?:key|node)s?\b.*", done.stdout + page)


@pytest.mark.deep
def test_an_accepted_log_names_the_actions_taken_and_the_formulas_set_aside(tmp_path: Path) -> None:
    verdict = check(tmp_path, TRACE, [draw("a", 1)])
    assert verdict.scope.specs[0].actions == {"Reset": False, "Draw": True, "Serve": False}
    assert any("did not check TraceMatched" in each for each in verdict.limits)


@pytest.mark.deep
def test_an_action_that_cannot_be_evaluated_does_not_change_the_verdict(tmp_path: Path) -> None:
    module = module_with(tmp_path, COUNTS + "\nJump == \\E n \\in Nat : x' = n\nSpec == x = 0 /\\ [][Jump]_x")
    verdict = check(tmp_path, module, values(1))
    assert (verdict.status, verdict.scope.specs[0].actions) == ("accepted", {"Jump": None})


@pytest.mark.deep
@pytest.mark.parametrize(
    ("more", "config", "option"),
    [
        ("\nRule == [][x' > x]_x /\\ <>(x = 9)", "PROPERTY Rule", "--set-aside"),
        ("\nRule == Len(Log) > 5", "POSTCONDITION Rule", "--set-aside"),
        ('\nRule == TLCGet("distinct") < 2', "INVARIANT Rule", "--set-aside"),
        ('\nRule == x = 1 => TLCSet("exit", TRUE)', "CONSTRAINT Rule", "--set-aside"),
        ("\nRule == <>(i > Len(Log) /\\ x = 2)", "PROPERTY Rule", "--first-path"),
    ],
)
def test_a_doubt_gives_no_verdict_until_an_option_settles_it(
    tmp_path: Path, more: str, config: str, option: str
) -> None:
    module = module_with(
        tmp_path, COUNTS.replace("x' = x + 1 /\\ x' =", "x' \\in {x + 1, x + 2} /\\ x' >=") + more, config
    )
    assert option in check(tmp_path, module, values(1, 2)).reasons[0]
    options: dict[str, Any] = {"first_path": True} if option == "--first-path" else {"set_aside": ["Rule"]}
    verdict = check(tmp_path, module, values(1, 2), **options)
    assert verdict.status == "accepted" and any(option in each for each in verdict.limits)


@pytest.mark.deep
@pytest.mark.parametrize(
    ("last", "text"),
    [
        (draw("c", 3), "ShortQueue is violated"),
        (draw("c", "three"), '3 with non-integer: "three"'),
        (draw("nobody", 3), "nobody"),
    ],
)
def test_the_last_event_is_refused_for_an_invariant_a_type_or_a_domain(tmp_path: Path, last: object, text: str) -> None:
    [anomaly] = check(tmp_path, TRACE, [draw("a", 1), draw("b", 2), last]).anomalies
    headline = anomaly.explanation.partition("\n")[0]
    assert "event 3 of 3" in headline and text in headline


@pytest.mark.deep
@pytest.mark.parametrize("records", [[], [{"message": "no event"}], [draw("a", None)]])
def test_a_log_without_a_readable_event_gets_no_verdict(tmp_path: Path, records: list[Any]) -> None:
    assert check(tmp_path, TRACE, records).status == "unchecked"


@pytest.mark.deep
@pytest.mark.parametrize(
    "body",
    [
        r"Init == x = 0 /\ i = 0  Next == i < Len(Log) /\ i' = i + 1 /\ x' = x + 1 /\ x' = Log[i + 1].x",
        r"Read == x = Log[i].x  Init == i = 1 /\ Read  Next == i < Len(Log) /\ i' = i + 1 /\ x' = x + 1 /\ Read'",
    ],
)
def test_a_position_may_count_the_consumed_events(tmp_path: Path, body: str) -> None:
    verdict = check(tmp_path, module_with(tmp_path, READS + body), values(1, 2, 3), values(1, 2, 4))
    assert statuses(verdict) == ["accepted", "refused"]


@pytest.mark.deep
@pytest.mark.parametrize(
    ("body", "config", "status"),
    [
        (COUNTS.replace("<=", "<"), "", "refused"),
        (COUNTS + "\nNotDone == i <= Len(Log)", "INVARIANT NotDone", "accepted"),
        (COUNTS + '\nStop == i > Len(Log) => TLCSet("exit", TRUE)', "CONSTRAINT Stop", "accepted"),
        (COUNTS + "\nSmall == x' < 2", "ACTION_CONSTRAINT Small", "refused"),
        (COUNTS + "\nSmall == [][x' < 2]_x /\\ <>(x = 9)", "PROPERTY Small", "refused"),
        (COUNTS + r" /\ x < 1 /\ (i < Len(Log) => Log[i + 1].x > 0)", "", "refused"),
        (COUNTS + "\nx2[n \\in {1}] == x\nSmall == i > 1 => x2[1] < 2", "INVARIANT Small", "refused"),
        (COUNTS + "\nDone == <>(i > Len(Log) /\\ x = 3)", "PROPERTY Done", "refused"),
        (COUNTS + r""" /\ TLCSet(0, 9) /\ (i' > Len(Log) => TLCSet("exit", TRUE))""", "", "accepted"),
        (COUNTS.replace("Log[i]", "Log[1 * i]") + r" /\ (i < Len(Log) => Log[i + 1].x > 0)", "", "unchecked"),
        (
            COUNTS.replace("Next", "Step") + r" Next == Step \/ (i > Len(Log) /\ x = 0 /\ UNCHANGED <<x, i>>)",
            "",
            "refused",
        ),
        (
            READS
            + r"Init == x = 0 /\ i = 0  Next == UNCHANGED <<x, i>> \/ "
            + r"""(Log[TLCGet("level")].x = 9 /\ x' = 1 /\ i' = i)""",
            "",
            "refused",
        ),
        ("Rd(f) == ndJsonDeserialize(f)\n" + COUNTS.replace("ndJsonDeserialize", "Rd"), "", "unchecked"),
        (COUNTS.replace("x = 0", "x \\in {}"), "", "unchecked"),
    ],
)
def test_only_a_valid_path_to_the_end_counts(tmp_path: Path, body: str, config: str, status: str) -> None:
    assert check(tmp_path, module_with(tmp_path, body, config), values(1, 2)).status == status


@pytest.mark.deep
def test_a_refusal_is_explained_although_a_parameter_has_the_name_of_a_later_definition(tmp_path: Path) -> None:
    body = "Is(Log) == Log > 1\n" + COUNTS + r" /\ Is(x)"
    [anomaly] = check(tmp_path, module_with(tmp_path, body), values(1), position="i + 0").anomalies
    assert "FALSE  Log > 1" in anomaly.explanation


@pytest.mark.deep
def test_an_unclear_position_is_asked_for(tmp_path: Path) -> None:
    module = module_with(tmp_path, COUNTS.replace("Log[i]", "Log[1 * i]"))
    assert "--position" in check(tmp_path, module, values(1)).reasons[0]
    assert statuses(check(tmp_path, module, values(1), values(2), position="i")) == ["accepted", "refused"]


def test_open_choices_need_only_one_path_and_further_files_are_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SIZES", "sizes.json")
    (tmp_path / "sizes.json").write_text('{"workers": 40}')
    body = r"""Log == JsonDeserialize(IOEnv.TRACE).events
Workers == 1..JsonDeserialize(IOEnv.SIZES).workers
Init == x = {} /\ i = 1
Next == i <= Len(Log) /\ Log[i] = "done" /\ i' = i + 1 /\ \E w \in Workers \ x : x' = x \cup {w}"""
    assert statuses(check(tmp_path, module_with(tmp_path, body), [{"events": ["done"] * 40}])) == ["accepted"]
