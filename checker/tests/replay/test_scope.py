"""A verdict on someone else's spec claims only what was checked, and says what was not."""

import json
from collections.abc import Mapping
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest
from markupsafe import escape
from typer.testing import CliRunner

from checker.cli.main import app
from checker.replay.driver import driver_of
from checker.tests.access import event_of, parsed, refusals_of
from checker.tests.conftest import LockRun
from checker.tests.relay_logs import write_log
from checker.tla import temporal, tla_source, tlc
from checker.trace import manifest as manifests
from checker.trace.mapping import Field, extract
from checker.verdict import Verdict
from checker.verdict.scope import Scope, Unconstrained
from checker.verify import Options, verify

MODULES = {
    "Ticks": r"""VARIABLE t
Spec == t = 0 /\ [][t' = t + 1 /\ t < 2]_t
Fair == Spec /\ WF_t(t' = t + 1)""",
    "Tally": r"""VARIABLES n, sum
Init == n = 0 /\ sum = 0
Add(step, unused) == step \in 1..2 /\ n' = n + 1 /\ sum' = sum + step
Reset == n > 0 /\ sum > 0 /\ n' = 0 /\ sum' = 0
Next == Reset \/ \E step \in 1..2 : n < 3 /\ Add(step, 0)
T == INSTANCE Ticks WITH t <- n
Refines == T!Fair
Slow == [][n' < 3]_n
Base == Init /\ [][Next]_<<n, sum>>
Never(k) == \A i \in {0} : [](n + i # k)
Avoids == Init /\ \A i \in {3, 4} : Never(i)
Stays == \A i, j \in {2} : /\ WF_n(Next)
                           /\ [][\/ n # i
                                 \/ n' = j]_n
Odd == Init /\ ~<>(n = 3)
Ends == <>(n = 3)""",
}
TEXTS = {name: f"---- MODULE {name} ----\nEXTENDS Integers\n{body}\n====\n" for name, body in MODULES.items()}


def tally(folder: Path, spec: str = "", event: str = 'action = "Add(1, 0)"', top: str = "") -> Path:
    for name, text in TEXTS.items():
        (folder / f"{name}.tla").write_text(text)
    (folder / "tally.toml").write_text(
        f'name = "Tally"\nlog = {{}}\ncanary = [{{ event = "Add", field = "n" }}]\nfields.n.optional = true\n{top}\n'
        f'[spec]\nmodule = "Tally"\nobserve.n = "n"\n{spec}\n[event.Add]\n{event}\n'
    )
    return folder / "tally.toml"


def run_checker(manifest: Path, *events: Mapping[str, object]) -> Verdict:
    return verify(write_log(manifest.parent, [{"event": "Add", **each} for each in events]), Options(manifest))


@pytest.mark.parametrize("field", [Field(), Field(optional=True), Field(default=0)])
def test_a_logged_null_is_a_value(field: Field) -> None:
    assert extract({"vote": None}, {"vote": field}) == {"vote": None}


@pytest.mark.deep
def test_an_absent_field_is_not_compared_but_a_null_is(tmp_path: Path) -> None:
    [refusal] = run_checker(tally(tmp_path), {}, {"n": 2}, {"n": None}).anomalies
    assert event_of(refusal).line == 3


@pytest.mark.deep
@pytest.mark.parametrize("spec", ["", "check_next = false"])
def test_a_step_outside_next_is_refused_with_the_guard_that_forbids_it(tmp_path: Path, spec: str) -> None:
    [refusal] = run_checker(tally(tmp_path, spec), {"n": 1}, {}, {}, {}).anomalies
    assert event_of(refusal).line == 4 and "not a step of the spec's Next" in refusal.explanation
    assert [each.text for each in event_of(refusal).conjuncts if not each.holds] == ["n < 3"]


@pytest.mark.deep
@pytest.mark.parametrize(("constants", "false"), [("", ["e.n \\in Steps"]), ('constants.Steps = "Nat"', [])])
@pytest.mark.parametrize("steps", [("e.n", "1"), ("1", "e.n")])
def test_each_step_of_an_event_must_be_within_bounds_that_the_manifest_can_raise(
    tmp_path: Path, steps: tuple[str, str], constants: str, false: list[str]
) -> None:
    spec = "check_next = false\ndefinitions = 'Steps == {1}'\n"
    spec += f"specification = 'Init /\\ [][\\E s \\in Steps : Add(s, 0)]_n'\n{constants}"
    event = "steps = [" + ", ".join(f'{{ action = "Add({each}, 0)" }}' for each in steps) + "]"
    verdict = run_checker(tally(tmp_path, spec, event, "vary_fields = false"), {"n": 2})
    assert [each.text for event in verdict.refused_events for each in event.conjuncts if not each.holds] == false
    assert verdict.status == ("refused" if false else "accepted")


@pytest.mark.deep
@pytest.mark.parametrize(
    ("spec", "name"),
    [
        *((f'properties = ["Ends", "{name}"]', name) for name in ("Slow", "Refines", "Avoids")),
        ("specification = 'Stays /\\ Base'", "in the specification"),
    ],
)
def test_a_step_that_violates_a_property_is_refused(tmp_path: Path, spec: str, name: str) -> None:
    verdict = run_checker(tally(tmp_path, spec), {"n": 1}, {}, {})
    [refusal] = refusals_of(verdict)
    assert (
        (refusal.name, event_of(refusal).line) == ("property", 3)
        and name in refusal.explanation
        and "Trace" not in refusal.explanation
    )
    assert (verdict.reasons, verdict.replay.canary) == ([], None)


@pytest.mark.deep
def test_a_step_that_leaves_the_subscript_unchanged_need_not_be_one_of_next(tmp_path: Path) -> None:
    manifest = tally(
        tmp_path, "specification = 'Init /\\ [][Next]_sum'", event="""action = "n' = n + 1 /\\\\ sum' = sum" """
    )
    assert run_checker(manifest, {"n": 1}, {"n": 2}).status == "accepted"


@pytest.mark.deep
def test_a_vector_clock_overrules_the_order_of_lines(tmp_path: Path) -> None:
    manifest = tally(tmp_path, top='order = { by = "clock", field = "clock" }')
    assert run_checker(manifest, *({"n": n, "clock": {"system": n}} for n in (1, 3, 2))).status == "accepted"


@pytest.mark.deep
@pytest.mark.parametrize(
    ("spec", "not_checked", "is_behaviour"),
    [
        ("", [], True),
        ('init = ["Init", "n = 0"]', [], True),
        ("check_next = false", [], True),
        ("check_next = false\nspecification = 'Init /\\ [][Reset]_n'", ["Next"], False),
        ('init = ["n = 2", "sum = 0"]', ["Init"], False),
        ('constants = { Next = "TRUE" }', ["Next", "the definition of Next"], False),
        ('properties = ["Slow", "Ends", "Refines"]', ["Ends", "the liveness part of Refines"], True),
        ('properties = ["Avoids", "Odd"]', ["`~<>(n = 3)` in Odd"], True),
        ("specification = 'Base /\\ Slow /\\ Stays'", [], True),
        ("specification = 'Base /\\ Odd'", ["`~<>(n = 3)` in the specification"], False),
        ("specification = 'Base /\\ Ends'", ["`<>(n = 3)` in the specification"], False),
        ("definitions = 'Spec == Base \\/ Slow'", ["`Spec` in the specification"], False),
    ],
)
def test_a_run_is_called_a_behaviour_only_if_the_whole_specification_is_checked(
    tmp_path: Path, spec: str, not_checked: list[str], is_behaviour: bool
) -> None:
    checks = driver_of(manifests.read(tally(tmp_path, spec))).checks
    assert set(checks.not_checked) == {*not_checked, "deadlock"}
    assert ("a behaviour of" in Scope(specs=[checks]).claim("Tally")) == is_behaviour


@pytest.mark.gate
def test_a_formula_with_a_local_of_another_module_is_not_claimed(tmp_path: Path) -> None:
    manifest = tally(tmp_path, 'properties = ["Kept"]')
    own = "LOCAL Next == FALSE\nSpec == n = 0 /\\ [][Next]_n\nKept == [][Next]_n"
    (tmp_path / "Lower.tla").write_text(f"---- MODULE Lower ----\nVARIABLE n\n{own}\n====")
    (tmp_path / "Tally.tla").write_text(TEXTS["Tally"].replace("Integers\nVARIABLES n,", "Integers, Lower\nVARIABLE"))
    checks = driver_of(manifests.read(manifest)).checks
    assert {"`Spec` in the specification", "`Kept` in Kept"} < set(
        checks.not_checked
    ) and not checks.covers_specification


@pytest.mark.deep
@pytest.mark.parametrize("line", ["", "PROPERTY Spec"])
def test_a_trace_module_written_by_hand_checks_next_only_as_a_property(lock: LockRun, line: str) -> None:
    module, config = lock.manifest.with_name("Lock.tla"), lock.manifest.with_name("LockTrace.cfg")
    module.write_text(module.read_text().replace("====", "Spec == fence = 0 /\\ [][Make(1)]_fence\n====", 1))
    config.write_text(config.read_text() + line)
    assert driver_of(manifests.read(lock.manifest)).checks.covers_specification == bool(line)


KINDS = [
    ("Init /\\ Slow", "initial action"),
    ('[](<<>> # <<"<>">> /\\ CASE n = 0 -> <<>> [] OTHER -> TRUE)', "invariant"),
    ("Refines", "initial action fairness"),
    ("[]Ends", "liveness"),
    ("[](n = 1 => Ends)", "liveness"),
    ("n = 1 /\\ sum = 1 ~> n = 2", "liveness"),
    ("Avoids /\\ Stays", "initial invariant fairness action"),
    ("\\A i \\in 1..n : [](sum # i)", "unrecognised"),
    ("\\E i \\in 1..2 : Never(i)", "unrecognised"),
    ("[](n = 1 => [](n > 0))", "unrecognised"),
    ("[](n = 1) <=> Init", "unrecognised"),
    ("WF_n(Next) \\land Slow", "fairness action"),
    ("Init => T!Spec", "unrecognised"),
]


@pytest.mark.parametrize(("formula", "kinds"), KINDS)
def test_only_what_tlc_checks_step_by_step_counts_as_safety(formula: str, kinds: str) -> None:
    source, trees = parsed("EXTENDS Tally", dict(KINDS), TEXTS)
    assert [part.kind for part in temporal.parts(source, trees[formula])] == kinds.split()


def test_tlc_needs_its_liveness_algorithm_for_a_property_that_was_not_rewritten() -> None:
    assert not temporal.is_safety(tla_source.parse(tlc.locate().parser, TEXTS, "Tally"), "Avoids")


@pytest.mark.deep
def test_every_report_lists_what_nothing_constrains(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("checker.replay.unconstrained.BUDGET_S", 600.0)
    event = 'action = ["Add(e.m.step, e.passed)", "e.same = e.same", "<<TRUE>>[e.index]"]\n'
    event += "".join(f'fields.{name} = "value"\n' for name in ("m", "passed", "same", "index"))
    fields = {"m": {"by": "a", "step": 1}, "passed": 0, "same": 0, "index": 1, "undeclared": 0}
    log = write_log(tmp_path, [{"event": "Add", "n": n, **fields} for n in (1, 2)])
    options = ["--manifest", tally(tmp_path, event=event), "--out", tmp_path, "--junit", tmp_path / "junit.xml"]
    result = CliRunner().invoke(app, ["verify", str(log), "--verbose", *map(str, options)])
    scope = msgspec.convert(json.loads((tmp_path / "verdict.json").read_text())["scope"], Scope)
    assert result.exit_code == 0 and scope.lines()[0].startswith("TLC 2")
    assert scope.specs[0].unconstrained == Unconstrained(
        unread_fields=("Add.undeclared",),
        ineffective_fields=("Add.m.by", "Add.passed", "Add.same"),
        variables=("sum",),
    )
    text = "\n".join(scope.lines())
    assert text in result.stdout and text in ElementTree.parse(tmp_path / "junit.xml").findtext("system-out", "")
    assert all(escape(line) in (tmp_path / "report.html").read_text() for line in scope.lines())


@pytest.mark.deep
def test_the_fields_of_a_trace_module_written_by_hand_are_analysed_too(
    lock: LockRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("checker.replay.unconstrained.BUDGET_S", 600.0)
    module = lock.manifest.with_name("Lock.tla")
    module.write_text(module.read_text().replace("held <=> holder = n", "held \\/ ~held"))
    lock.manifest.write_text(lock.manifest.read_text().replace("vary_fields = false", ""))
    lock.turns(2)
    found = verify(lock.write(), Options(lock.manifest)).scope.specs[0].unconstrained
    assert found.unread_fields == ("Take.mode",) and "Look.held" in found.ineffective_fields
