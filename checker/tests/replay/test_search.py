"""TLC accepts a trace if some order, with some guessed steps, fits it and keeps the invariants."""

import random
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from checker.audit.manifests import audit_runs
from checker.tests.access import event_of, refusals_of
from checker.tests.relay_logs import Line, write_log
from checker.tests.timed_logs import Timing, must_precede
from checker.verdict import Verdict
from checker.verify import Options, verify

COPY = r"""---- MODULE Copy ----
EXTENDS Naturals
VARIABLES len, commit
Init == len = [n \in {"p", "m", "n"} |-> 0] /\ commit = 0
Write == len' = [len EXCEPT !["p"] = @ + 1] /\ UNCHANGED commit
Fetch(n) == len[n] < len["p"] /\ len' = [len EXCEPT ![n] = @ + 1] /\ UNCHANGED commit
Commit == (\E n \in {"m", "n"} : len[n] > commit) /\ commit' = commit + 1 /\ UNCHANGED len
Next == Write \/ Commit \/ \E n \in {"m", "n"} : Fetch(n)
Near == len["n"] <= len["m"] + 1
Patient == [][commit' > commit => len["m"] > 0]_commit
====
"""
MANIFEST = r"""name = "Copy"
vary_fields = false
silent_nodes = true
log = {{ node = "node" }}
fields = {{ k = "int" }}
{top}
[spec]
module = "Copy"
{spec}
[order]
by = "clock"
field = "at"
{order}
[event]
Write.action = ["Write", '''len'[e.node] = e.k''']
Fetch.action = ["Fetch(e.node)", "len'[e.node] = e.k"]
Commit.action = ["Commit", "commit' = e.k"]
Has.action = ["len[e.node] = e.k", "UNCHANGED TraceVariables"]
Either.action = '(Write \/ Fetch("m")) /\ e.k = 0'
Half.action = ["len' = len", "e.k = 0"]
Look.action = ["<<TRUE>>[len[e.node]]", "UNCHANGED TraceVariables"]
"""
FETCHES = """unlogged = { actions = ['Fetch("m")', 'Fetch("n")'], bound = 2 }"""


class State(NamedTuple):
    p: int = 0
    m: int = 0
    n: int = 0
    commit: int = 0

    def after(self, event: str, node: str) -> "State | None":
        if event == "Commit":
            return self._replace(commit=self.commit + 1) if max(self.m, self.n) > self.commit else None
        if event == "Has":
            return self
        return self._replace(**{node: getattr(self, node) + 1}) if node == "p" or getattr(self, node) < self.p else None

    def logs(self, event: str, node: str) -> int:
        return self.commit if event == "Commit" else int(getattr(self, node))


def guessed(state: State, bound: int, *, keeps: bool) -> Iterator[State]:
    if not keeps or state.n <= state.m + 1:
        yield state
        for after in filter(None, (state.after("Fetch", node) for node in "mn" if bound)):
            yield from guessed(after, bound - 1, keeps=keeps)


def passed(lines: Sequence[Line], timing: Timing, bound: int, *, keeps: bool) -> int:
    """Return the most lines, from the first on, that any order takes."""
    waiting, most = [(State(), frozenset[int]())], 0
    seen = set(waiting)
    while waiting:
        state, taken = waiting.pop()
        most = max(most, min(set(range(len(lines) + 1)) - taken))
        for at, line in enumerate(lines):
            if at in taken or any(must_precede(lines[j], line, timing) for j in range(at) if j not in taken):
                continue
            for after in filter(
                None, (s.after(line["event"], line["node"]) for s in guessed(state, bound, keeps=keeps))
            ):
                is_kept = not keeps or after.n <= after.m + 1
                if (
                    is_kept
                    and after.logs(line["event"], line["node"]) == line["k"]
                    and (after, taken | {at}) not in seen
                ):
                    seen.add((after, taken | {at}))
                    waiting.append((after, taken | {at}))
    return most


def generated(rng: random.Random, case: int, timing: Timing, *, hides: bool) -> list[Line]:
    """Return the log of a real behaviour, whose times are up to a little more wrong than the manifest allows."""
    state, lines = State(), list[Line]()
    steps = [
        ("Write", "p"),
        ("Write", "p"),
        ("Commit", "p"),
        ("Fetch", "m"),
        ("Fetch", "n"),
        ("Fetch", "n"),
        ("Has", "n"),
    ]
    while len(lines) < 7:
        event, node = rng.choice(steps)
        if after := state.after(event, node):
            state = after
            end = 100 * case + 2 * len(lines) + rng.choice([0] * 6 + [1, 3, 5, 7])
            line = {"case": case, "event": event, "node": node, "k": state.logs(event, node), "end": end}
            if not (hides and event == "Fetch" and rng.random() < 0.7):
                lines.append(line | {"at": end - rng.choice([1, 3]) * timing.has_ends})
    return [line | {"id": at} for at, line in enumerate(sorted(lines, key=lambda line: line["end"]))]


def prepared(folder: Path, lines: list[Line], top: str = "", spec: str = "", order: str = "") -> tuple[Path, Options]:
    (folder / "Copy.tla").write_text(COPY)
    (folder / "copy.toml").write_text(MANIFEST.format(top=top, spec=spec, order=order))
    return write_log(folder, lines), Options(folder / "copy.toml", jvms=1, timeout_s=120)


def checked(folder: Path, text: str, top: str = "", spec: str = "", order: str = "") -> Verdict:
    return verify(*prepared(folder, log(text), top, spec, order))


def log(text: str) -> list[Line]:
    """Convert items such as `p Write 1 1000`, with perhaps an end, to lines."""
    rows = [[int(each) if each.isdecimal() else each for each in row.split()] for row in text.split(",")]
    lines = [dict(zip(("node", "event", "k", "at", "end"), row, strict=False)) for row in rows]
    return [line | {"end": None} if line.get("end") == "never" else line for line in lines]


@pytest.mark.parametrize(
    ("timing", "bound"),
    [
        pytest.param(Timing(1, late=2), 2, marks=pytest.mark.gate),
        *(pytest.param(timing, 0, marks=pytest.mark.deep) for timing in (Timing(), Timing(1), Timing(0, 0, True))),
        pytest.param(Timing(1, 1, has_ends=True), 2, marks=pytest.mark.deep),
    ],
)
def test_the_verdicts_are_those_of_brute_force(tmp_path: Path, timing: Timing, bound: int, is_small: bool) -> None:
    rng, expected = random.Random(str(timing)), {}
    logs = [generated(rng, case, timing, hides=bound > 0) for case in range(60 if is_small else 400)]
    for case, lines in enumerate(logs):
        if (most := passed(lines, timing, bound, keeps=True)) < len(lines):
            expected[str(case)] = "invariant" if passed(lines, timing, bound, keeps=False) > most else "not-a-step"
    top = f'split_by = "case"\n{FETCHES if bound else ""}'
    run, options = prepared(
        tmp_path, [line for lines in logs for line in lines], top, 'invariants = ["Near"]', timing.keys
    )
    verdict = verify(run, Options(options.manifest, jvms=1, is_brief=True))
    assert verdict.reasons == [] and 0 < len(expected) < 0.8 * len(logs)
    assert {each.key: each.name for each in refusals_of(verdict)} == expected


@pytest.mark.deep
def test_a_refusal_shows_the_furthest_event_the_open_ones_and_the_bound(tmp_path: Path) -> None:
    text = "m Fetch 1 9, p Write 1 10, p Commit 1 11, p Commit 2 20, n Has 0 21, p Write 2 90"
    [refusal] = refusals_of(checked(tmp_path, text, FETCHES, order="uncertainty = 1"))
    assert (event_of(refusal).action, event_of(refusal).line) == ("Commit", 4)
    assert "may have come before it" in refusal.explanation and ":5 Has" in refusal.explanation
    assert "at most 2 unlogged steps before each event" in refusal.explanation


@pytest.mark.deep
def test_a_property_prunes_a_guess_and_is_reported_if_every_behaviour_breaks_it(tmp_path: Path) -> None:
    spec = 'properties = ["Patient"]'
    assert checked(tmp_path, "p Write 1 1, p Commit 1 2, n Has 1 3", FETCHES, spec).status == "accepted"
    [refusal] = refusals_of(checked(tmp_path, "p Write 1 1, p Commit 1 2, m Has 0 3", FETCHES, spec))
    assert (refusal.name, event_of(refusal).violated, event_of(refusal).line) == ("property", "Patient", 2)


@pytest.mark.deep
@pytest.mark.parametrize("check_next", ["true", "false"])
def test_a_guess_must_be_a_step_of_next(tmp_path: Path, check_next: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # Half calls no action, so with it, a verdict without check_next would say that Next is not checked.
    monkeypatch.setattr(f"{__name__}.MANIFEST", MANIFEST.replace("Half.action", "# Half.action"))
    top = """unlogged = { actions = ['Fetch("p")', 'Fetch("m")'], bound = 20 }"""
    spec = f"check_next = {check_next}\nconstants = {{ Fetch = 'Grow' }}\n"
    spec += """definitions = '''Grow(n) == len' = [len EXCEPT ![n] = @ + 2] /\\ UNCHANGED commit'''"""
    assert checked(tmp_path, "m Has 24 1", top, spec).status == "accepted"
    assert checked(tmp_path, "p Has 2 1", top.replace("20", "1"), spec).status == "refused"


@pytest.mark.deep
def test_neither_a_guessed_step_nor_a_choice_that_could_be_another_counts_as_taken(tmp_path: Path) -> None:
    def taken(text: str, top: str) -> set[str]:
        verdict = checked(tmp_path, text, top)
        assert verdict.status == "accepted", verdict.reasons
        return {name for name, is_taken in verdict.scope.specs[0].actions.items() if is_taken}

    assert taken("p Write 1 1, p Commit 1 2", FETCHES) == {"Write", "Commit"}
    assert taken("p Write 1 1, p Either 0 2", "branching = true") == {"Write"}
    assert taken("p Write 1 1, p Either 0 2, m Has 1 3", "branching = true") == {"Write", "Fetch"}


@pytest.mark.deep
def test_an_event_without_an_end_takes_effect_later_or_never_and_is_no_evidence(tmp_path: Path) -> None:
    start, order = "p Write 1 1 2, m Fetch 1 3 never, m Has 0 50 51", 'end = "end"'
    verdict = checked(tmp_path, start, order=order)
    assert (verdict.status, verdict.scope.specs[0].actions["Fetch"]) == ("accepted", False)
    assert checked(tmp_path, f"{start}, m Has 1 60 61", order=order).status == "accepted"
    assert checked(tmp_path, "p Write 1 1 2, m Has 1 3 4, m Fetch 1 5 never", order=order).status == "refused"


@pytest.mark.deep
def test_an_error_on_one_branch_and_an_unfinished_search_give_no_verdict(tmp_path: Path) -> None:
    verdict = checked(tmp_path, "p Write 1 1, m Look 0 5, n Has 0 5", FETCHES)
    assert verdict.status == "unchecked" and "on a branch that may be wrong" in verdict.reasons[0]
    run, options = prepared(
        tmp_path, log("p Write 1 1, p Commit 9999 2"), "unlogged = { actions = ['Next'], bound = 900 }"
    )
    verdict = verify(run, Options(options.manifest, timeout_s=10))
    assert verdict.status == "unchecked" and ":2: the search got no further than this event" in verdict.reasons[0]


@pytest.mark.deep
def test_the_canary_may_use_the_events_that_overlap_it(tmp_path: Path) -> None:
    def with_canary(event: str) -> Verdict:
        text = "m Has 1 9, p Write 1 10, m Fetch 1 10, n Has 0 20"
        top = f'canary = [{{ event = "{event}", field = "k" }}]'
        return checked(tmp_path, text.replace("m Has 1 9", "p Has 0 9"), top, order="uncertainty = 1\nlate = 3")

    assert (with_canary("Fetch").status, with_canary("Fetch").replay.canary) == ("accepted", True)
    assert "the canary was accepted" in with_canary("Has").reasons[0]  # with 1 for 0, it fits after the Write


@pytest.mark.deep
def test_the_audit_reports_guesses_and_tries_open_orders(tmp_path: Path) -> None:
    rounds = (f"n Fetch {k} {20 * k}, p Write {k} {20 * k + 1}, p Commit {k} {20 * k + 9}" for k in range(1, 31))
    top = """unlogged = { actions = ['Fetch("m")'], bound = 1 }"""
    run, options = prepared(tmp_path, log(",".join(rounds)), top, order="uncertainty = 1")
    verdict = audit_runs([run], {}, options)
    gaps = {each.explanation.split('"')[1] for each in verdict.anomalies}
    assert verdict.reasons == [] and "guess Fetch" in gaps
    assert gaps.isdisjoint({"field Write.k", "field Fetch.k", "drop Write", "swap Fetch", "swap Write"})


@pytest.mark.deep
def test_an_action_that_leaves_a_variable_open_is_named(tmp_path: Path) -> None:
    [reason] = checked(tmp_path, "p Write 1 1, p Half 0 2").reasons
    assert ":2: TLC cannot evaluate this event: its action does not determine commit'" in reason


@pytest.mark.deep
def test_unknown_outcomes_are_not_used_up_on_the_way_to_the_one_that_is_needed(tmp_path: Path) -> None:
    count = 20
    lines = [{"node": f"w{k}", "event": "Set", "to": "p", "k": k, "at": k, "end": None} for k in range(1, count + 1)]
    lines += [{"node": "p", "event": "Has", "k": k, "at": 900 - 9 * k, "end": 901 - 9 * k} for k in range(count, 0, -1)]
    run, options = prepared(tmp_path, lines, spec="check_next = false", order='end = "end"')
    assert options.manifest
    with options.manifest.open("a") as file:
        file.write(
            """Set.action = ["len' = [len EXCEPT ![e.to] = e.k]", "UNCHANGED commit"]\nSet.fields.to = "node" """
        )
    verdict = verify(run, options)
    assert verdict.status == "accepted" and verdict.replay.distinct_states < count**2


@pytest.mark.deep
def test_the_audit_does_not_count_a_guard_that_only_a_rejected_order_has_evaluated(tmp_path: Path) -> None:
    run, options = prepared(
        tmp_path, log("m Sees 0 5, p Write 1 5, m Has 0 9"), spec="definitions = 'Seen(k) == len[\"p\"] = 0 => k = 77'"
    )
    assert options.manifest
    with options.manifest.open("a") as file:
        file.write('Sees.action = ["Seen(e.k)", "UNCHANGED TraceVariables"]')
    assert any('"guard Seen: k = 77"' in each.explanation for each in audit_runs([run], {}, options).anomalies)
