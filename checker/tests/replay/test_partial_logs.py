"""Logs that leave choices open, or whose values make TLC raise an error, still get a verdict."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from checker.tests.access import event_of, refusals_of
from checker.tests.relay_logs import Line, write_log
from checker.tla.cluster_tlc import ClusterTlc
from checker.verdict import Verdict
from checker.verify import Options, verify

POOL = r"""---- MODULE Pool ----
EXTENDS Integers, Sequences, FiniteSets
VARIABLES done, count, note
Init == done = {} /\ count = 0 /\ note = 0
Finish(w) == w \notin done /\ done' = done \cup {w} /\ count' = count + 1 /\ UNCHANGED note
Close == done = 1..30 /\ UNCHANGED <<done, count, note>>
Next == Close \/ \E w \in 1..30 : Finish(w)
Typed == note \in 0..5
====
"""
MANIFEST = r"""
name = "Pool"
vary_fields = false
log = {}
domain.only = { type = "enum", values = ["on"] }
fields = { count.optional = true, v.optional = true }
spec = { module = "Pool", observe.count = "count", invariants = ["Typed"], check_next = false }
[event]
Any = { names = [""], action = "Next" }
Finish.action = '\E w \in 1..30 : Finish(w)'
Retry.action = ['(\E w \in 1..30 : Finish(w)) \/ UNCHANGED TraceVariables']
Close.action = "Close"
Note.action = "note' = e.v /\\ UNCHANGED <<done, count>>"
Add.action = "done' = done \\cup {e.v} /\\ UNCHANGED <<note, count>>"
Look.action = ['[w \in {2, 3} |-> TRUE][e.v]', "UNCHANGED TraceVariables"]
Less.action = ["e.v < 5", "UNCHANGED TraceVariables"]
Single.action = ["Cardinality(e.v) = 1", "UNCHANGED TraceVariables"]
Field.action = ["e.v.term = 1", "UNCHANGED TraceVariables"]
One.action = ['e.mode = "on" /\ e.to = e.node', "UNCHANGED TraceVariables"]
One.fields = { mode = "only", to = "node" }
"""
BRANCHING, SPLIT = "branching = true", 'split_by = "case"'
FINISH, CLOSE = {"event": "Finish"}, {"event": "Close"}


def checked(folder: Path, lines: list[Line], *settings: str) -> Verdict:
    (folder / "Pool.tla").write_text(POOL)
    (folder / "pool.toml").write_text("\n".join([*settings, MANIFEST]))
    return verify(write_log(folder, lines), Options(folder / "pool.toml", jvms=1, timeout_s=60))


def event(name: str, value: object) -> Line:
    return {"event": name, "v": value}


def canary(name: str, field: str) -> str:
    return f'canary = [{{ event = "{name}", field = "{field}" }}]'


def cases(**traces: list[Line]) -> list[Line]:
    return [line | {"case": name} for name, lines in traces.items() for line in lines]


def refused(verdict: Verdict) -> dict[str | None, tuple[str, int]]:
    return {each.key: (each.name, event_of(each).position) for each in refusals_of(verdict)}


@pytest.mark.deep
def test_one_path_is_enough_for_logs_with_only_names_or_only_variables(tmp_path: Path) -> None:
    lines = cases(names=[*[{"event": "Retry"}] * 30, CLOSE], variables=[{"count": count} for count in range(1, 31)])
    verdict = checked(tmp_path, lines, BRANCHING, SPLIT)
    assert (verdict.status, verdict.replay.canary) == ("accepted", None), verdict.reasons
    assert verdict.replay.distinct_states < 1_000


@pytest.mark.deep
def test_the_workers_of_a_cluster_search_depth_first_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimpleNamespace(call=lambda call: call.function(*call.arguments))
    monkeypatch.setattr("checker.verify._replayer", lambda _: nullcontext((ClusterTlc(cast(Any, cluster)), 1)))
    assert checked(tmp_path, [FINISH] * 30, BRANCHING).status == "accepted"


@pytest.mark.deep
def test_a_trace_with_open_choices_is_refused_where_no_choice_fits(tmp_path: Path) -> None:
    lines = cases(names=[FINISH, CLOSE], valid=[FINISH] * 30, variables=[{"count": 1}, {"count": 3}])
    verdict = checked(tmp_path, lines, BRANCHING, SPLIT)
    assert refused(verdict) == {"names": ("not-a-step", 2), "variables": ("not-a-step", 2)}


@pytest.mark.deep
@pytest.mark.parametrize("field", ["Note.v", "Look.v"], ids=["at the canary", "in the canary's prefix"])
def test_a_depth_first_search_reports_a_violated_invariant(tmp_path: Path, field: str) -> None:
    verdict = checked(tmp_path, [FINISH, event("Note", 6), event("Look", 2)], BRANCHING, canary(*field.split(".")))
    assert (refused(verdict), verdict.reasons) == ({"all events": ("invariant", 2)}, [])


@pytest.mark.deep
def test_each_unfitting_value_is_refused_at_its_event_and_the_other_traces_are_checked(tmp_path: Path) -> None:
    valid = event("Add", 1)
    wrong = {name: event(name, "many") for name in ("Note", "Add", "Less", "Single", "Field")}
    wrong |= {"Look": event("Look", 77), "observed": valid | {"count": "many"}}
    traces = {name: [valid, line, valid] for name, line in wrong.items()}
    verdict = checked(tmp_path, cases(**traces, valid=[valid] * 5, late=[*[valid] * 4, CLOSE]), SPLIT)
    assert verdict.reasons == []
    assert refused(verdict) == dict.fromkeys(wrong, ("mismatch", 2)) | {"late": ("not-a-step", 5)}
    texts = {each.key: each.explanation.splitlines()[0] for each in refusals_of(verdict)}
    assert texts["observed"].endswith(
        """`e.count = count'`: Attempted to check equality of string "many" with non-string: 0"""
    )
    assert "(2 :> TRUE @@ 3 :> TRUE), the first argument is: 77 which" in texts["Look"]


@pytest.mark.gate
def test_traces_beyond_the_limit_on_mismatches_are_reported_as_not_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("checker.replay.replay.MISMATCHES_MAX", 1)
    verdict = checked(tmp_path, cases(wrong=[event("Look", 7)], valid=[event("Look", 2)]), SPLIT)
    assert refused(verdict) == {"wrong": ("mismatch", 1)} and "1 of the traces were not checked" in verdict.reasons[0]


@pytest.mark.deep
@pytest.mark.parametrize(("name", "field"), [("Look", "v"), ("Note", "v"), ("One", "mode"), ("One", "to")])
def test_a_canary_with_an_invented_value_counts_as_refused(tmp_path: Path, name: str, field: str) -> None:
    lines = [event("Add", 1) | {"count": 0}, *[event(name, 2) | {"mode": "on", "to": "system"}] * 3]
    verdict = checked(tmp_path, lines, canary(name, field))
    assert (verdict.status, verdict.replay.canary, verdict.replay.coverage[name]["all"]) == ("accepted", True, 3)
