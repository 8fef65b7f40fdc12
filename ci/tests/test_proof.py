"""The record of `make proof` is current, and the command never reports more than tlapm has proved.

These tests prove nothing themselves. They run without TLAPS, and use a stand-in that prints tlapm's messages.
"""

import re
import shutil
from pathlib import Path
from typing import Final

import pytest

from checker.errors import CannotCheck
from checker.specs.modelcheck.model import read_suite
from checker.support.resources import specs
from ci.proof import tlapm
from ci.proof.checks import ProofChecker
from ci.proof.sources import Proofs

OURS: Final = Proofs(specs())


@pytest.mark.gate
def test_a_run_of_make_proof_is_recorded_for_the_present_text_of_each_proof() -> None:
    stale = sorted(OURS.files.keys() - {module for module, _ in OURS.recorded_runs()})
    assert OURS.files and not stale, f'with TLAPS installed, run: make proof OPTIONS="{" ".join(stale)}"'


@pytest.mark.parametrize(
    ("old", "new", "is_stale"), [("b > promised[r]", "b >= promised[r]", True), ("(* Promise:", "(* A\nvow:", False)]
)
def test_a_change_of_the_spec_makes_the_record_stale_unless_it_is_in_a_comment(
    old: str, new: str, is_stale: bool, tmp_path: Path
) -> None:
    register = shutil.copytree(specs() / "register", tmp_path / "register") / "Register.tla"
    assert old in register.read_text()
    register.write_text(register.read_text().replace(old, new))
    assert (Proofs(tmp_path).digest("RegisterProof") != OURS.digest("RegisterProof")) == is_stale


def test_the_proof_of_the_register_knows_apply_only_through_its_assumption() -> None:
    """Otherwise the proof would not hold for replays, which replace these definitions."""
    code = "\n".join(OURS.code("RegisterProof").values())
    expanded = set(re.findall(r"\w+", " ".join(re.findall(r"\bDEFS?\s+(\S+(?:(?<=,)\s+\S+)*)", code))))
    assert {"Propose", "Gather"} <= expanded and expanded.isdisjoint({"Apply", "Extended", "Change"})
    assert "ApplyCountsGenerations" not in OURS.assumptions("ApplyProof")
    assumed = OURS.texts["BasicsProof"].partition("ASSUME ApplyCountsGenerations ==")[2].partition("\n\n")[0]
    assert f"THEOREM PlainChangesCountGenerations =={assumed}\nBY" in OURS.texts["ApplyProof"]


def test_the_proof_of_contents_knows_apply_only_through_its_assumptions() -> None:
    code = OURS.texts["ContentsProof"] + OURS.texts["LinearProof"]
    expanded = set(re.findall(r"\w+", " ".join(re.findall(r"\bDEFS?\s+(\S+(?:(?<=,)\s+\S+)*)", code))))
    assert {"Read", "Complete"} <= expanded and expanded.isdisjoint({"Apply", "Extended", "Change"})
    assert "ApplyKeepsContents" not in OURS.assumptions("ChangesProof")
    assumed = OURS.texts["ContentsProof"].partition("ASSUME ApplyKeepsContents ==")[2].partition("\n\n")[0]
    assert f"THEOREM PlainChangesKeepContents =={assumed}\n<1>" in OURS.texts["ChangesProof"]


def test_the_manual_names_every_assumption() -> None:
    manual = (specs().parent / "docs/internals/proof.md").read_text()
    assert {name for each in OURS.files for name in OURS.assumptions(each) if f"`{name}`" not in manual} == set()


@pytest.mark.parametrize("spec", sorted(set(map(OURS.spec_of, OURS.files))))
def test_each_spec_mutant_of_a_proved_module_has_a_lemma_or_a_reason(spec: str) -> None:
    """Of several mutants that make the same change, one is enough."""
    breaks, mutants = OURS.breaks(spec), read_suite(spec, specs()).mutants
    assert {mutant.name for mutant, _ in OURS.mutants(spec)} == breaks.lemma.keys()
    modules = {name for proof in OURS.files if OURS.spec_of(proof) == spec for name in OURS.code(proof)}
    changes = {each.name: (each.module, each.find, each.replace) for each in mutants if each.module in modules}
    listed = {changes.get(name) for name in breaks.lemma} | {changes[name] for name in breaks.outside}
    assert [name for name, change in changes.items() if change not in listed] == []


def messages(*statuses: str, count: int | None = None) -> str:
    """Return what `tlapm --toolbox` prints for one obligation on each line, from line 2 on."""
    blocks = [f"@!!type:obligationsnumber\n@!!count:{count or len(statuses)}"] + [
        f"@!!type:obligation\n@!!id:{line}\n@!!loc:{line}:9:{line}:16\n@!!status:{status}\n@!!reason:timeout"
        for line, status in enumerate(statuses, start=2)
    ]
    return "".join(f"@!!BEGIN\n{block}\n@!!END\n\n" for block in blocks)


def stand_in(folder: Path, output: str) -> tlapm.Tlapm:
    (script := folder / "tlapm").write_text(f"#!/bin/sh\necho '{output}'\n")
    script.chmod(0o755)
    return tlapm.Tlapm(str(script), "1.6.0", "Z3 4.8.9")


def checker_with(folder: Path, output: str, proof: str = "OBVIOUS") -> ProofChecker:
    (folder / "spec/toy/proof").mkdir(parents=True)
    (folder / "spec/toy/Toy.tla").write_text("---- MODULE Toy ----\nTHEOREM Stated == FALSE\n====")
    (folder / "spec/toy/proof/ToyProof.tla").write_text(
        f"---- MODULE ToyProof ---- EXTENDS Toy\nLEMMA TRUE {proof}\n===="
    )
    tool = stand_in(folder, f'---- summary of module "ToyProof" ----\n{output}')
    return ProofChecker(tool, Proofs(folder / "spec"), folder / "scratch", 5)


def test_a_module_whose_obligations_are_all_proved_gets_a_record(tmp_path: Path) -> None:
    run = checker_with(tmp_path, messages("proved", "trivial")).prove("ToyProof")
    assert run is not None and run.obligations == 2
    proofs = Proofs(tmp_path / "spec")
    proofs.record("ToyProof", "Z3 4.8.9", run)
    proofs.record("ToyProof", "Z3 4.8.12", None)
    assert proofs.recorded_runs() == {("ToyProof", "Z3 4.8.9"): run}
    proofs.record("ToyProof", "Z3 4.8.9", None)
    assert proofs.recorded_runs() == {}


@pytest.mark.parametrize(
    ("output", "proof", "report"),
    [
        (messages("proved", "failed"), "OBVIOUS", "3: not proved (timeout)"),
        ("omitted_proof_1 at line 7, characters 13-19\n" + messages("proved"), "OBVIOUS", "7: this step has no proof"),
        ("missing_proof_1 at line 4, character 17\n" + messages("proved"), "OBVIOUS", "4: this step has no proof"),
        (messages("proved"), "BY Stated", "2: Stated has no proof"),
        (messages("proved"), "OBVIOUS\n====\nTHEOREM FALSE", "3: a module ends before its file does"),
    ],
    ids=["failed", "omitted", "missing", "cites a stated theorem", "ends early"],
)
def test_an_unproved_step_is_reported_with_its_file_and_line(
    output: str, proof: str, report: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert checker_with(tmp_path, output, proof).prove("ToyProof") is None
    assert f"toy/proof/ToyProof.tla:{report}" in capsys.readouterr().out


@pytest.mark.parametrize(
    "output",
    ["", messages("proved", count=2), messages("proved", "interrupted")],
    ids=["crash", "short", "interrupted"],
)
def test_a_run_that_ends_early_gives_no_verdict(output: str, tmp_path: Path) -> None:
    with pytest.raises(CannotCheck, match="has decided"):
        checker_with(tmp_path, output).prove("ToyProof")


def test_tlapm_does_not_see_a_comment_that_would_make_it_skip_a_step(tmp_path: Path) -> None:
    checker_with(tmp_path, "", "(*{ _ }*) OBVIOUS")
    assert "LEMMA TRUE           OBVIOUS" in (tmp_path / "scratch/ToyProof.tla").read_text()


def test_a_module_cannot_be_checked_in_place_of_another_of_its_name(tmp_path: Path) -> None:
    (tmp_path / "spec").mkdir()
    (tmp_path / "spec/ToyProof.tla").touch()
    with pytest.raises(CannotCheck, match="several files named ToyProof"):
        checker_with(tmp_path, "")


def test_a_tlapm_that_proves_a_false_statement_is_refused(tmp_path: Path) -> None:
    with pytest.raises(CannotCheck, match="proves a false statement"):
        checker_with(tmp_path, messages("failed", "proved")).check_canary()


@pytest.mark.parametrize("version", [None, "1.4.5 (build 33809)", "1.5.0"])
def test_a_missing_or_unsound_tlapm_is_an_error_that_says_where_to_get_one(
    version: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    if version:
        stand_in(tmp_path, version)
    with pytest.raises(CannotCheck, match="tlaplus/tlapm/releases"):
        tlapm.locate()


@pytest.mark.parametrize("version", ["1.6.0-pre", "4600b24", "1.10.0"])
def test_later_versions_are_accepted(version: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    stand_in(tmp_path, version)
    with pytest.raises(CannotCheck, match="no version of an SMT solver"):
        tlapm.locate()
    stand_in(tmp_path, f'{version}\nSMT version == "Z3 version 4.8.9 - 64 bit"')
    assert (tlapm.locate().version.split()[0], tlapm.locate().solver) == (version, "Z3 4.8.9")
