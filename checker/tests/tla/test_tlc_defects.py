"""The known defects of TLC are found and corrected, and a result that may be wrong is no verdict.

Set $TLA2TOOLS_JAR to try the corrections on another release.
"""

import re
import socket
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.tla import tlc
from checker.tla.defects import probe
from checker.tla.defects.catalogue import KNOWN
from checker.tla.defects.class_file import Classes

pytestmark = pytest.mark.gate

LAZY = r"[[i \in 1..2 |-> 0] EXCEPT ![1] = 7, ![2] = 8]"
FACTS = [
    f"SubSeq({LAZY}, 1, 1)[1] = 7",
    f"Append({LAZY}, 0)[1] = 7",
    f"(<<0>> \\o {LAZY})[2] = 7",
    f"SelectSeq({LAZY}, LAMBDA n : TRUE)[1] = 7",
    f"<< <<7, 8>> = {LAZY} >>[1]",
    r"SUBSET [{1} -> {}] = SUBSET [{2} -> {}] /\ [{1} -> {1}] # [{1} -> {2}] /\ [{1} -> Nat] = [{1} -> Nat]",
    r"{[i \in 3..1 |-> 0], <<>>} = {<<>>} /\ ~IsFiniteSet(Nat) /\ IsFiniteSet(SUBSET {1})",
    r"[1..9 -> 1..5] # [1..9 -> 1..6] /\ [{1} -> Nat] # [{2} -> Nat] /\ [{} -> {}] # [{1} -> {}]",
    r"[[i \in Nat |-> 0] EXCEPT ![1] = 5][1] = 5",
    r"\A n \in 2147483646..2147483647 : n > 0",
    r"kSubset(1, 1..2) # kSubset(2, 1..2) /\ kSubset(2, 1..4) = {S \in SUBSET (1..4) : Cardinality(S) = 2}",
]
TURNS = r"""CONSTANT Nodes
VARIABLE turn
Spec == turn \in Nodes /\ [][turn' \in Nodes \ {turn}]_turn /\ WF_turn(turn' \in Nodes \ {turn})
Settles == \E n \in Nodes : <>[](turn = n)
Alike == Permutations(Nodes)"""
COUNTER = r"""VARIABLE x
Safe == x = 0 /\ [][x' = x + 1]_x
Fair == Safe /\ WF_x(x' = x + 1)
Small == x < 3
Negative == <>(x < 0)
Grows == [](x = 1 => [](x > 0))"""


@pytest.fixture(scope="module")
def tool() -> tlc.Tool:
    return tlc.locate().with_resident()


def run(tool: tlc.Tool, folder: Path, body: str, config: str = "", workers: int = 1) -> tlc.TlcResult:
    extends = "EXTENDS Integers, Sequences, FiniteSets, FiniteSetsExt, TLC"
    (folder / "M.tla").write_text(f"---- MODULE M ----\n{extends}\n{body}\n====\n")
    (folder / "M.cfg").write_text(config)
    return tlc.run(tool, folder / "M.tla", folder / "M.cfg", is_short=True, workers=workers)


def test_every_defect_of_the_bundled_tlc_is_found_and_neutralised(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(tlc.JAR_VARIABLE, raising=False)
    release = tlc.locate().release
    assert [each.issue for each in release.defects] == [362, 439, 604, 725, 726, 742, 798, 971, 1145, 1302, 1407, 1433]
    assert not release.open_defects


@pytest.mark.deep
def test_values_are_right_in_other_forms_than_those_of_the_probe(tool: tlc.Tool, tmp_path: Path) -> None:
    body = "\n".join(f"ASSUME PrintT({fact})" for fact in FACTS)
    assert run(tool, tmp_path, body).printed == ["TRUE"] * len(FACTS)


@pytest.mark.deep
@pytest.mark.parametrize("argument", ["s", "<<s>>[1]", "[a |-> s].a", "Apply(LAMBDA unused : s)"])
def test_no_state_is_lost_however_a_primed_variable_is_passed_on(tool: tlc.Tool, tmp_path: Path, argument: str) -> None:
    body = rf"""VARIABLE x
Apply(Op(_)) == Op(0)
Third(s) == s = 3
Late(s) == LET copy == {argument} IN x' \in 1..3 /\ Third(copy)
Init == x = 0
Next == Late(x')
NotThree == x # 3"""
    assert run(tool, tmp_path, body, "INIT Init NEXT Next INVARIANT NotThree").violated == "NotThree"


def test_no_initial_state_is_lost_if_a_lambda_reads_an_argument(tool: tlc.Tool, tmp_path: Path) -> None:
    body = r"""VARIABLE x
Pick(v) == v \in 1..3 /\ (v = 1 \/ SelectSeq(<<3>>, LAMBDA e : e = v) # <<>>)
Init == Pick(x)
Next == x' = x
NotThree == x # 3"""
    assert run(tool, tmp_path, body, "INIT Init NEXT Next INVARIANT NotThree").violated == "NotThree"


def test_a_recursion_over_a_primed_variable_evaluates_each_argument_once(tool: tlc.Tool, tmp_path: Path) -> None:
    body = r"""VARIABLES s, total
RECURSIVE Sum(_)
Sum(S) == IF S = {} THEN 0 ELSE LET e == CHOOSE e \in S : TRUE IN e + Sum(Print(e, S \ {e}))
Init == s = {} /\ total = 0
Next == s = {} /\ s' = 1..8 /\ total' = Sum(s')"""
    assert len(run(tool, tmp_path, body, "INIT Init NEXT Next").printed) == 8


@pytest.mark.parametrize(
    ("body", "config", "cause"),
    [
        ("ASSUME ~IsFiniteSet([{} -> Nat])", "", "issue 1407"),
        (
            COUNTER + "\nMany == x = 0 /\\ [][x' = 0]_x /\\ \\A n \\in 1..32 : SF_x(x' = n)\nTrue == <>(x = 0)",
            "SPECIFICATION Many PROPERTIES Negative True",
            "overflow|maximum supported size",
        ),
        (TURNS, "SPECIFICATION Spec CONSTANT Nodes = {a, b} PROPERTY Settles SYMMETRY Alike", "with SYMMETRY"),
        (COUNTER, "SPECIFICATION Fair CONSTRAINT Small PROPERTY Negative", "the constraint Small .* line 5 of M"),
    ],
    ids=["finiteness", "strong fairness", "symmetry", "constraint"],
)
def test_a_result_that_may_be_wrong_is_an_error(
    tool: tlc.Tool, tmp_path: Path, body: str, config: str, cause: str
) -> None:
    result = run(tool, tmp_path, body, config)
    assert result.violated is None and re.search(cause, result.error or ""), result


@pytest.mark.parametrize(("formula", "violated"), [("Grows", None), ("Negative", tlc.TEMPORAL)])
def test_a_constraint_does_not_spoil_a_refutation_or_a_property_without_liveness(
    tool: tlc.Tool, tmp_path: Path, formula: str, violated: str | None
) -> None:
    result = run(tool, tmp_path, COUNTER, f"SPECIFICATION Safe CONSTRAINT Small PROPERTY {formula}")
    assert (result.has_liveness, result.violated, result.error) == (True, violated, None)


@pytest.mark.deep
@pytest.mark.parametrize(("formula", "expected"), [("[][x' > x]_x", "with 2 workers"), ("<>(x = 0)", "with 1 worker")])
def test_liveness_is_checked_by_one_worker(tmp_path: Path, formula: str, expected: str) -> None:
    body = f"VARIABLE x\nSpec == x = 0 /\\ [][x' = 1]_x\nP == {formula}"
    assert expected in "".join(run(tlc.locate(), tmp_path, body, "SPECIFICATION Spec PROPERTY P", workers=2).log)


def test_warnings_are_kept_in_every_run(tool: tlc.Tool, tmp_path: Path) -> None:
    body = "VARIABLE x\nInit == x = [a |-> 1]\nNext == x' = [x EXCEPT !.typo = 2]"
    first, second = (run(tool, tmp_path, body, "INIT Init NEXT Next").warnings for _ in range(2))
    assert first == second and len(first) == 1 and "EXCEPT" in first[0] and "nowarning" not in first[0]


def test_a_tlc_whose_defect_cannot_be_corrected_gives_no_verdict(
    tool: tlc.Tool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def without_effect(classes: Classes) -> None:
        pass

    def unfit(classes: Classes) -> None:
        classes["tlc2/TLC"].wrap("missing:()V", "nop")

    broken = {742: unfit, 798: without_effect}
    monkeypatch.setattr(probe, "KNOWN", [replace(k, correct=broken.get(k.defect.issue, k.correct)) for k in KNOWN])
    examine = partial(probe.examine, tool.jar, tool.digest, tmp_path)
    release, patch = examine(partial(tlc._probe, replace(tool, release=tlc.UNKNOWN_RELEASE, resident=None)))
    assert [each.issue for each in release.open_defects] == [742, 798]
    assert examine(lambda *_: pytest.fail("probed again")) == (release, patch)
    with pytest.raises(CannotCheck, match=r"issue 742.*checker tlc install"):
        run(replace(tool, release=release), tmp_path, "")


@pytest.mark.deep
def test_tlc_sends_no_statistics_even_if_its_user_has_allowed_that(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / ".tlaplus").mkdir()
    (tmp_path / ".tlaplus/esc.txt").write_text("RANDOM_IDENTIFIER\n")
    tool = tlc.locate()
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        address = f"-Dhttps.proxyHost=127.0.0.1 -Dhttps.proxyPort={proxy.getsockname()[1]}"
        monkeypatch.setenv("JAVA_TOOL_OPTIONS", f"-Duser.home={tmp_path} {address}")
        assert run(tool, tmp_path, r"ASSUME \A n \in 1..3000000 : n > 0").finished
        proxy.setblocking(False)
        with pytest.raises(BlockingIOError):
            proxy.accept()
