"""The identity of a finding, and what an entry in the file of known findings does and does not excuse."""

import json
import traceback
from pathlib import Path

import pytest
from typer.testing import CliRunner

from checker.cli.main import app
from checker.errors import CannotCheck
from checker.operations import Fault, Operation
from checker.report import as_junit, as_text
from checker.verdict import HISTORY, TRACE, Anomaly, Check, Conjunct, RefusedEvent, Verdict, run_check
from checker.verdict.identity import gist
from checker.verdict.known import KnownFinding, read_known, tolerating
from checker.verify import Options, verify

STALE_ACK = KnownFinding("issue 7", action="CountAck", conjunct="t = term[n]")
LOST_WRITE = KnownFinding("issue 8", anomaly="lost-write", fault="power_cut_all")
POWER_CUT = Fault(name="f", kind="power_cut", preset="power_cut_all", start_us=50)


def refused(action: str, conjunct: str) -> Verdict:
    conjuncts = [Conjunct("IsLeader(n)", True), Conjunct(conjunct, False)]
    event = RefusedEvent(id="n1.1.9", action=action, position=9, conjuncts=conjuncts, unchecked_events=91)
    return Verdict(checks=[Check(TRACE, [Anomaly("not-a-step", "refused", event=event)], observations=100)])


def lost(*seen_us: int, count: int = 1) -> Verdict:
    reads = [Operation(id=1, client="c", function="read", outcome="ok", invoke_us=0, return_us=at) for at in seen_us]
    anomalies = [Anomaly("lost-write", "gone", (read,)) for read in reads]
    return Verdict(checks=[Check(HISTORY, anomalies, anomaly_counts={"lost-write": count})])


def test_a_known_finding_is_shown_with_what_it_hides_and_nothing_is_called_passed() -> None:
    verdict = tolerating(refused("CountAck", "t =\n   term[n]"), [STALE_ACK], [])
    assert verdict.exit_code == 0
    assert as_text(verdict).endswith("NO NEW FINDING: 1 known finding matched, and left 91 of 100 events unchecked")
    assert "issue 7" in as_text(verdict) and b'skipped="1"' in as_junit(verdict)


@pytest.mark.parametrize(("action", "conjunct"), [("Commit", "t = term[n]"), ("CountAck", "t = term[n] + 1")])
def test_an_entry_excuses_no_other_action_or_conjunct(action: str, conjunct: str) -> None:
    assert tolerating(refused(action, conjunct), [STALE_ACK], []).status == "refused"


@pytest.mark.parametrize(
    ("fault", "status"),
    [
        (POWER_CUT, "accepted"),
        (Fault(name="f", kind="power_cut", start_us=50), "refused"),
        (Fault(name="f", preset="power_cut_all", start_us=50, took_effect=False), "refused"),
        (Fault(name="f", preset="power_cut_all", start_us=150), "refused"),
    ],
)
def test_an_anomaly_is_known_only_after_its_fault_has_taken_effect(fault: Fault, status: str) -> None:
    verdict = tolerating(lost(100), [LOST_WRITE], [fault])
    assert verdict.status == status and "history violates" in as_text(verdict)


def test_anomalies_that_a_check_has_only_counted_are_known_if_all_listed_ones_are() -> None:
    assert [each.count for each in tolerating(lost(100, count=9), [LOST_WRITE], [POWER_CUT]).known] == [9]
    assert tolerating(lost(10, 100, count=9), [LOST_WRITE], [POWER_CUT]).checks[0].anomaly_counts == {"lost-write": 8}


@pytest.mark.parametrize(("served_us", "status"), [(5, "accepted"), (25, "refused"), (45, "refused")])
def test_a_fault_from_which_the_system_has_recovered_excuses_no_later_hang(served_us: int, status: str) -> None:
    faults = [Fault(name="kill", start_us=10, end_us=20), Fault(name="pause", start_us=30, end_us=40)]
    verdict = Verdict(checks=[run_check(["not-recovered: no write within 9 s"], since_us=served_us)])
    entry = KnownFinding("issue 9", anomaly="not-recovered: no write", fault="kill")
    assert tolerating(verdict, [entry], faults).status == status


def test_a_known_finding_does_not_excuse_a_required_action() -> None:
    verdict = refused("CountAck", "t = term[n]").requiring(["Commit"])
    assert tolerating(verdict, [STALE_ACK], []).status == "unchecked"


def test_problems_that_differ_only_in_numbers_and_names_are_one_finding() -> None:
    check = run_check(["n1 lost 'a' after 3.5 s", "n2 lost 'bb' after 12 s", "n1 hangs", "not-recovered: no write"])
    identities = map(str, Verdict(checks=[check]).findings)
    assert list(identities) == ["problem: _ lost _ after _ s", "problem: _ hangs", "not-recovered: no write"]


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ('anomaly = "lost-write", reason = "r"', "would excuse every lost-write"),
        ('action = "A", reason = "r"', "give either"),
        ('action = "A", conjunct = "c"', "reason"),
        ('action = "A", conjunct = "c", reason = "r", faults = "kill"', "unknown field `faults`"),
    ],
)
def test_an_incomplete_entry_is_an_error(entry: str, message: str, tmp_path: Path) -> None:
    (file := tmp_path / "known.toml").write_text(f"finding = [{{ {entry} }}]")
    with pytest.raises(CannotCheck, match=message):
        read_known(file)


@pytest.mark.gate
def test_the_traces_that_tlc_abandons_at_a_known_invariant_count_as_unchecked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("Sum.tla").write_text(
        "---- MODULE Sum ----\nEXTENDS Naturals\nVARIABLE x\nInit == x = 0\nAdd(d) == x' = x + d\n"
        "Next == \\E d \\in 0..9 : Add(d)\nSmall == x < 9\n====\n"
    )
    Path("m.toml").write_text(
        'name = "sum"\nsplit_by = "key"\nlog = {}\nfields = { d = "value" }\nevent.Add.action = "Add(e.d)"\n'
        'spec = { module = "Sum", invariants = ["Small"] }\n'
    )
    events = [("a", 1), ("a", 9), ("a", 1), *[("b", 1)] * 5]
    Path("log.ndjson").write_text("".join(json.dumps({"event": "Add", "key": key, "d": d}) + "\n" for key, d in events))
    Path("known.toml").write_text('finding = [{ action = "Add", conjunct = "Small", reason = "issue 9" }]')
    result = CliRunner().invoke(app, ["verify", "log.ndjson", "--manifest=m.toml", "--known=known.toml", "--out=out"])
    assert result.exit_code == 0 and "left 6 of 8 events unchecked" in result.stdout, result.output
    assert "is a behaviour" not in result.stdout and "No new finding" in Path("out/report.html").read_text()


@pytest.mark.deep
def test_two_conjuncts_that_call_one_operator_are_two_findings(tmp_path: Path) -> None:
    (tmp_path / "Pair.tla").write_text(
        "---- MODULE Pair ----\nVARIABLE x\nInit == x = 0\nIsZero(v) == v = 0\n"
        "Put(a, b) == IsZero(a) /\\ IsZero(b) /\\ x' = 1\nNext == \\E a, b \\in {0, 1} : Put(a, b)\n====\n"
    )
    (manifest := tmp_path / "m.toml").write_text(
        'name = "pair"\nsplit_by = "key"\nlog = {}\nfields = { a = "value", b = "value" }\n'
        'event.Put.action = "Put(e.a, e.b)"\nspec = { module = "Pair" }\n'
    )
    events = [{"event": "Put", "key": f"k{b}", "a": 1 - b, "b": b} for b in (0, 1)]
    (log := tmp_path / "log.ndjson").write_text("".join(json.dumps(each) + "\n" for each in events))
    assert [*map(str, verify(log, Options(manifest)).findings)] == ["Put: IsZero(a): v = 0", "Put: IsZero(b): v = 0"]


def test_a_crash_within_a_group_of_tasks_is_identified_by_its_exception() -> None:
    with pytest.raises(ExceptionGroup) as crash:
        raise ExceptionGroup("tasks have failed", [KeyError("n2")])
    assert gist("".join(traceback.format_exception(crash.value))) == "KeyError: _"
