"""Tests of weakening the spec of a toy lock: exactly the undetected weakenings must have an explanation."""

import pytest

from checker.specs.modelcheck.weaken import WeakeningReport, weaken
from checker.specs.modelcheck.weakenings import parts, weakened, weakenings
from checker.tests.access import parsed
from checker.tests.conftest import LockRun
from checker.trace import manifest as manifests

pytestmark = pytest.mark.deep

SURVIVOR = "ReplayMake: TRUE instead of Make_by(e) = Param_by(trace)"
EXPLAINED = """[[survivor]]
operator = "ReplayMake"
part = "Make_by(e) = Param_by(trace)"
why = "a lock is made once, and the parameter is what that event says"
"""
MODEL = r"""---- MODULE LockMC ----
EXTENDS Lock
Step == \E f \in 1..4 : Take(1, f)
Small == holder = Nobody /\ fence = 1 /\ [][Step]_<<holder, fence>>
====
"""
KILLED = """
[[survivor]]
operator = "Give"
part = "holder = n"
why = "no reason"
"""


def report(lock: LockRun, *only: str, **limits: int) -> WeakeningReport:
    return weaken(manifests.read(lock.manifest), lock.path, only, **limits)


def explain(lock: LockRun, text: str) -> None:
    lock.manifest.with_name("survivors.toml").write_text(text)


@pytest.fixture
def corpus(lock: LockRun) -> LockRun:
    """Return a run with a valid trace, and one forged trace for each condition of the lock's spec."""
    lock.turns(3)
    lock.add("a", "Make", "made twice", fence=5, by="a")
    lock.add("a", "Make", "made twice", fence=7, by="a")
    for name in ("stolen", "given by another", "given otherwise", "not held", "seen otherwise"):
        made = lock.add("a", "Make", name, fence=5, by="a")
        taken = lock.add("a", "Take", name, made, fence=9, was_fence=5, mode="patient")
        match name:
            case "stolen":
                lock.add("b", "Take", name, taken, fence=11, was_fence=9, mode="hasty")
            case "given by another":
                lock.add("b", "Give", name, taken, fence=9)
            case "given otherwise":
                lock.add("a", "Give", name, taken, fence=5)
            case "not held":
                lock.add("b", "Look", name, taken, fence=9, held=True)
            case "seen otherwise":
                lock.add("b", "Look", name, taken, fence=5, held=False)
    made = lock.add("a", "Make", "not higher", fence=5, by="a")
    lock.add("b", "Take", "not higher", made, fence=5, was_fence=5, mode="hasty")
    made = lock.add("a", "Make", "taken otherwise", fence=5, by="a")
    lock.add("b", "Take", "taken otherwise", made, fence=9, was_fence=9, mode="hasty")
    lock.write()
    return lock


def test_every_condition_and_every_assignment_is_weakened_once(lock: LockRun) -> None:
    assert [weakening.name for weakening in weakenings(manifests.read(lock.manifest))] == [
        SURVIVOR,
        "ReplayTake: TRUE instead of Take_was_fence(e) = fence",
        "ReplayGive: TRUE instead of Give_fence(e) = fence",
        "Make: TRUE instead of fence = 0",
        "Make: UNCHANGED fence instead of fence' = f",
        "Take: TRUE instead of holder = Nobody",
        "Take: TRUE instead of f > fence",
        "Take: UNCHANGED holder instead of holder' = n",
        "Take: UNCHANGED fence instead of fence' = f",
        "Give: TRUE instead of holder = n",
        "Give: UNCHANGED holder instead of holder' = Nobody",
        "Look: TRUE instead of held <=> holder = n",
        "Look: TRUE instead of \\A i \\in DOMAIN fences : fences[i] = fence",
    ]


def test_a_weakened_module_differs_in_that_one_line_only(lock: LockRun) -> None:
    manifest = manifests.read(lock.manifest)
    for weakening in weakenings(manifest):
        before = (manifest.modules / f"{weakening.module}.tla").read_text()
        changed = [
            (old, new)
            for old, new in zip(before.splitlines(), weakened(before, weakening).splitlines(), strict=True)
            if old != new
        ]
        assert changed == [(f"    /\\ {weakening.part}", f"    /\\ {weakening.instead}")]


CONDITIONS = [
    ("a = b", []),
    ("a /\\ b", ["a", "b"]),
    ("p = 0 \\/ (f(a, b) = c /\\ d # p)", ["f(a, b) = c", "d # p"]),
    ("p => a /\\ \\A r \\in S : b /\\ c", ["a", "\\A r \\in S : b /\\ c", "b", "c"]),
    ("IF a /\\ b THEN c ELSE \\E x : d /\\ e", ["a", "b", "d", "e"]),
    ("a /\\ LET x == b /\\ c IN x => d", ["a", "LET x == b /\\ c IN x => d", "b", "c"]),
    ("(a /\\ b) = (c /\\ d)", ["a", "b", "c", "d"]),
]


@pytest.mark.parametrize(("condition", "wanted"), CONDITIONS)
def test_the_parts_of_a_condition_are_the_operands_of_its_conjunctions(condition: str, wanted: list[str]) -> None:
    source, trees = parsed("CONSTANTS a, b, c, d, e, p, S, f(_, _)", dict(CONDITIONS))
    assert list(map(source.text, parts(trees[condition]))) == wanted


def test_an_undetected_weakening_is_reported_and_must_be_explained(corpus: LockRun) -> None:
    result = report(corpus)
    assert result.problems
    assert f"{SURVIVOR}: nothing notices" in result.text
    assert "12 of 13 weakenings" in result.text
    assert "only 12 of 13 are noticed; it must be 95%" in result.text


def test_a_forged_trace_is_accepted_once_the_condition_that_refuses_it_is_removed(corpus: LockRun) -> None:
    result = report(corpus, "Take: TRUE instead of holder", "Give: TRUE")
    assert result.problems == []
    assert "accepts 'stolen'" in result.text
    assert "accepts 'given by another'" in result.text


def test_dropping_an_assignment_is_detected_because_valid_traces_are_refused(corpus: LockRun) -> None:
    result = report(corpus, "Make: UNCHANGED fence")
    assert result.problems == []
    assert "refuses 'door'" in result.text


def test_an_explained_survivor_is_no_error(corpus: LockRun) -> None:
    explain(corpus, EXPLAINED)
    result = report(corpus, "ReplayMake")
    assert result.problems == []
    assert "0 of 1 weakenings" in result.text


def test_listing_a_detected_weakening_as_a_survivor_is_an_error(corpus: LockRun) -> None:
    explain(corpus, EXPLAINED + KILLED)
    result = report(corpus, "Give: TRUE")
    assert result.problems
    assert "Give: TRUE instead of holder = n: explained as a survivor, but" in result.text


def test_listing_a_nonexistent_condition_as_a_survivor_is_an_error(corpus: LockRun) -> None:
    explain(corpus, EXPLAINED + KILLED.replace("holder = n", "holder = m"))
    result = report(corpus)
    assert "survivors.toml: there is no condition 'holder = m' in Give: remove it" in result.text


def test_a_weakening_under_which_tlc_fails_is_noticed_and_the_others_are_checked(corpus: LockRun) -> None:
    module = corpus.manifest.parent / "LockTrace.tla"
    guarded = "    /\\ Give_fence(e) \\in {fence}\n    /\\ [f \\in {fence} |-> f][Give_fence(e)] = fence\n"
    module.write_text(module.read_text().replace("    /\\ Give_fence(e) = fence\n", guarded))
    result = report(corpus, "Give")
    assert result.problems
    assert "no verdict: " in result.text
    assert "accepts 'given by another'" in result.text


def test_a_violation_under_one_weakening_does_not_count_for_the_others(corpus: LockRun) -> None:
    module, config = (corpus.manifest.with_name(f"LockTrace.{suffix}") for suffix in ("tla", "cfg"))
    module.write_text(module.read_text().replace("\n====", "\nMade == cursor > 1 => fence > 0\n====", 1))
    config.write_text(f"{config.read_text()}INVARIANT Made\n")
    output = report(corpus, "Make: UNCHANGED fence", "Give: TRUE").text
    assert output.count("Made is violated") == 1 and "accepts 'given by another'" in output


def test_the_longer_traces_are_tried_if_the_shortest_notice_nothing(
    corpus: LockRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("checker.specs.modelcheck.weaken.FIRST_EVENTS", 2)
    assert "accepts 'stolen'" in report(corpus, "Take: TRUE instead of holder").text


@pytest.mark.parametrize(("states_max", "finding"), [(4, "small: 5 states, not 4"), (3, "nothing notices")])
def test_a_model_is_tried_unless_it_is_too_large(lock: LockRun, states_max: int, finding: str) -> None:
    lock.turns(1)
    lock.write()
    (lock.manifest.parent / "LockMC.tla").write_text(MODEL)
    (lock.manifest.parent / "LockMC.small.cfg").write_text("\\* distinct states: 4\nSPECIFICATION Small\n")
    assert finding in report(lock, "f > fence", model_states_max=states_max).text
