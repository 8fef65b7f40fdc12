"""A manifest alone maps a log onto a spec. The traces share one log, and so their runs of TLC."""

from pathlib import Path

import pytest

from checker.report.evidence import gather
from checker.report.page import as_html
from checker.tests.access import event_of, refusals_of
from checker.tests.conftest import LockRun
from checker.tests.relay_logs import RELAY, UNSPLIT, Line, line, write_log, write_manifest
from checker.verdict import Anomaly, Conjunct, Verdict
from checker.verify import Options, verify

pytestmark = pytest.mark.gate

BOOT = [line("a", "Boot"), line("b", "Boot"), line("c", "Boot")]


def send(host: str, to: str) -> Line:
    return line(host, "net", direction="out", to=to)


def message(sender: str, to: str, term: int) -> Line:
    return {"from": sender, "to": to, "term": term}


def raises(first: int, last: int) -> list[Line]:
    return [line("a", "Raise", term) for term in range(first, last + 1)]


def dump(term: int) -> Line:
    return line("a", "Dump", terms={"a": term, "b": 0, "c": 0})


SENT = [*BOOT, send("c", "a"), *raises(1, 1), send("a", "b"), send("b", "c"), send("a", "c")]
LATE_BOOT = [line("a", "Boot", 3), line("a", "Boot", 7), *raises(8, 8), line("b", "Boot", 4), line("c", "Boot")]
QUEUED = [line("a", "Queue", request=1, to="b"), line("a", "Queue", request=2, to="c"), line("a", "Flush", request=1)]
LOOK = line("a", "Look", source=None, peers=["c", "b"])
RECEIVE = line("b", "net", 0, msg=message("a", "b", 1))

CASES: dict[str, tuple[list[Line], Line, Line]] = {  # what happened, then a valid event, and how it is corrupted
    "nested field": (BOOT, line("a", "Raise", 1), {"state": {"term": 2}}),
    "state before": (SENT, RECEIVE, {"state": {"term": 1}}),
    "null": (BOOT, LOOK, {"source": "b"}),
    "not null": ([*SENT, RECEIVE], line("b", "Look", source="a", peers=["a", "c"]), {"source": None}),
    "set of nodes": (BOOT, LOOK, {"peers": ["b"]}),
    "guard": (BOOT, send("a", "b"), {"to": "a"}),
    "bag": (SENT, RECEIVE, {"msg": message("a", "b", 9)}),
    "empty bag": (BOOT, send("b", "a"), RECEIVE | {"direction": "in"}),
    "member": (SENT, line("b", "Deliver", 1, msg=message("a", "b", 1)), {"msg": message("a", "b", 9)}),
    "fewest steps": (BOOT, line("a", "Campaign", 1, to="b"), {"state": {"term": 0}}),
    "most steps": (BOOT, line("a", "Campaign", 3, to="b"), {"state": {"term": 4}}),
    "joined": ([*BOOT, *QUEUED], line("b", "Deliver", msg=message("a", "b", 0)), {"msg": message("a", "c", 0)}),
    "unlogged choice": ([*BOOT, line("a", "Toss")], LOOK | {"coin": 2}, {"coin": 0}),
    "revealed choice": ([*BOOT, line("a", "Toss"), LOOK | {"coin": 1}], LOOK | {"coin": 1}, {"coin": 2}),
    "initial state": (LATE_BOOT, line("b", "Raise", 5), {"state": {"term": 1}}),
    "second boot": (LATE_BOOT, line("a", "Boot", 8), {"state": {"term": 7}}),
    "snapshot": ([*BOOT, *raises(1, 2)], dump(2), dump(5)),
    "segment": ([*BOOT, dump(0), *raises(1, 3), dump(3), *raises(4, 4)], line("a", "Raise", 5), {"state": {"term": 6}}),
}


@pytest.fixture(scope="module")
def verdict(tmp_path_factory: pytest.TempPathFactory) -> Verdict:
    lines = [{"level": "info"}, line("a", "gc.pause")]
    after = [line("c", "Raise")] * 3
    for name, (before, baseline, corruption) in CASES.items():
        lines += [each | {"case": f"valid {name}"} for each in (*before, baseline, *after)]
        lines += [each | {"case": name} for each in (*before, baseline | corruption | {"corrupted": name}, *after)]
    return verify(write_log(tmp_path_factory.mktemp("relay"), lines), Options(RELAY / "relay.toml", jvms=1))


def refusal_of(verdict: Verdict, case: str) -> Anomaly:
    return next(refusal for refusal in refusals_of(verdict) if refusal.key == case)


def first_false(verdict: Verdict, case: str) -> Conjunct:
    return next(conjunct for conjunct in event_of(refusal_of(verdict, case)).conjuncts if conjunct.holds is False)


def test_valid_traces_are_accepted_and_corrupted_ones_refused_at_their_line(verdict: Verdict) -> None:
    assert (verdict.reasons, verdict.replay.canary) == ([], True)
    assert {refusal.key for refusal in refusals_of(verdict)} == set(CASES)
    for refusal in refusals_of(verdict):
        assert (
            f'"corrupted": "{refusal.key}"'
            in Path(event_of(refusal).file).read_text().splitlines()[event_of(refusal).line - 1]
        )
        assert first_false(verdict, refusal.key)


@pytest.mark.deep
def test_behaviours_are_cut_at_snapshots(verdict: Verdict) -> None:
    assert f"replayed in {2 * (len(CASES) + 3)} segments, cut at snapshots" in verdict.notes


@pytest.mark.deep
def test_the_primed_conjunct_that_fails_is_named_with_the_variables_in_it(verdict: Verdict) -> None:
    false = first_false(verdict, "segment")
    assert (false.text, false.left, false.right) == ("e.term = (term[e.node])'", "6", "5")
    assert event_of(refusal_of(verdict, "segment")).state == {"term": "(a: 4, b: 0, c: 0)"}


@pytest.mark.deep
def test_a_false_guard_is_shown_with_the_arguments_of_its_action(verdict: Verdict) -> None:
    assert first_false(verdict, "guard") == Conjunct(
        "s # t", False, "a", "a", "Send(s = a, t = a)", calls=("Send(e.node, e.to)",), place="Relay.tla:22"
    )


@pytest.mark.deep
def test_the_nearest_message_in_a_bag_is_shown(verdict: Verdict) -> None:
    *_, choice, false = event_of(refusal_of(verdict, "bag")).conjuncts
    assert "nearest" in choice.text and "from: a" in choice.text and "to: b" in choice.text
    assert (false.text, false.left, false.right) == ("m.term = e.msg.term", "1", "9")
    assert first_false(verdict, "member").differences[1:] == ["at [term]: left 9, right 1"]
    assert first_false(verdict, "empty bag").text == "\\E m \\in DOMAIN network, which is empty"


@pytest.mark.deep
def test_a_failed_comparison_prints_only_the_differences(verdict: Verdict, tmp_path: Path) -> None:
    assert first_false(verdict, "snapshot").differences == ["at [a]: left 2, right 5"]
    assert first_false(verdict, "set of nodes").differences == ["only right has {c}"]
    assert "left:" not in refusal_of(verdict, "snapshot").explanation
    assert "<div>at [a]: left 2, right 5</div>" in as_html(verdict, gather(tmp_path))


@pytest.mark.parametrize(("term", "expected"), [(49, 3), pytest.param(51, 1, marks=pytest.mark.deep)])
def test_a_state_that_violates_an_invariant_refuses_the_run(tmp_path: Path, term: int, expected: int) -> None:
    log = write_log(tmp_path, [line("a", "Boot", term), *raises(50, 53)])
    [refusal] = verify(
        log, Options(write_manifest(tmp_path, UNSPLIT | {"MaxTerm = 50": 'MaxTerm = 50, Next = "TRUE"'}))
    ).anomalies
    assert (refusal.name, event_of(refusal).line) == ("invariant", expected) and "Bounded" in refusal.explanation


@pytest.mark.deep
def test_one_global_behaviour_is_replayed_by_several_tlcs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("checker.replay.replay.BATCH_EVENTS_MIN", 5)
    log = write_log(tmp_path, [*BOOT, *raises(1, 5), dump(5), *raises(6, 12)])
    verdict = verify(log, Options(write_manifest(tmp_path, UNSPLIT), jvms=2))
    assert (verdict.status, verdict.replay.traces, verdict.replay.coverage["Dump"]["all"]) == ("accepted", 1, 1)
    assert verdict.replay.distinct_states == 8 + 9 + 2 + 2  # the two segments, and the canary of each


@pytest.mark.deep
def test_nodes_that_are_logged_as_numbers_are_numbers_in_the_spec(tmp_path: Path) -> None:
    lines = [line(5, "Boot"), line(10, "Boot"), line(10, "Raise", 1), line(5, "Look", source=None, peers=[10])]
    manifest = write_manifest(tmp_path, UNSPLIT | {'"TraceNodes"': '"{5, 10}"'})
    assert verify(write_log(tmp_path, lines), Options(manifest)).status == "accepted"


@pytest.mark.deep
@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({'term = "term[e.node]", ': ""}, "the canary was accepted"),
        ({'action = "Toss"': 'action = "Tos"'}, "is: /\\ Tos"),
        ({'action = "Toss"': 'action = "Toss )"'}, "is: /\\ Toss )"),
        ({"steps = [": "# steps = ["}, "set branching = true"),
        ({"coin = 0": "FALSE"}, "no initial state"),
    ],
)
def test_a_wrong_mapping_gives_no_verdict(tmp_path: Path, changes: dict[str, str], expected: str) -> None:
    log = write_log(tmp_path, [*BOOT, *raises(1, 1), line("a", "Toss")])
    verdict = verify(log, Options(write_manifest(tmp_path, UNSPLIT | changes)))
    assert verdict.status == "unchecked" and any(expected in reason for reason in verdict.reasons)


@pytest.mark.deep
def test_a_trace_module_written_by_hand_gets_the_same_mappings_and_explanations(lock: LockRun) -> None:
    module = lock.manifest.with_name("LockTrace.tla")
    module.write_text(
        module.read_text().replace("Give(Give_node(e))", "Give(Give_node(e))\n    /\\ Give_left(e) = fence'")
    )
    field = '{ fence = "fence", left = { domain = "fence", from = "after.fence", default = 15 } }'
    text = lock.manifest.read_text()
    lock.manifest.write_text(text.replace('split_by = "lock"', "").replace('{ fence = "fence" }', field))
    lock.turns(2)
    lock.files["b", 1][-1]["after"] = {"fence": 5}
    false = first_false(verify(lock.write(), Options(lock.manifest)), "all events")
    assert (false.text, false.left, false.right) == ("Give_left(e) = fence'", "5", "25")
