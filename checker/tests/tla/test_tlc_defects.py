"""The known defects of the bundled TLC are found, and those with a workaround change no result."""

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from checker.tla import tlc, tlc_defects

pytestmark = pytest.mark.gate

LAZY = r"[[i \in 1..2 |-> 0] EXCEPT ![1] = 7, ![2] = 8]"
USES = [
    f"SubSeq({LAZY}, 1, 1)[1] = 7",
    f"Tail({LAZY})[1] = 8",
    f"Append({LAZY}, 0)[1] = 7",
    f"(<<0>> \\o {LAZY})[2] = 7",
    f"<<Head({LAZY})>>[1] = 7",
    f"SelectSeq({LAZY}, LAMBDA n : TRUE)[1] = 7",
    f"<< <<7, 8>> = {LAZY} >>[1]",
]


def run(tool: tlc.Tool, folder: Path, body: str, config: str = "", workers: int = 1) -> tlc.TlcResult:
    (folder / "M.tla").write_text(f"---- MODULE M ----\nEXTENDS Integers, Sequences, TLC\n{body}\n====\n")
    (folder / "M.cfg").write_text(config)
    return tlc.run(tool, folder / "M.tla", folder / "M.cfg", is_short=True, workers=workers)


def test_an_except_on_a_lazy_function_is_not_lost(tmp_path: Path) -> None:
    body = "\n".join(f"ASSUME PrintT({use})" for use in USES)
    assert run(tlc.locate(), tmp_path, body).printed == ["TRUE"] * len(USES)
    assert run(replace(tlc.locate(), patch=None), tmp_path, body).printed == ["FALSE"] * len(USES)


@pytest.mark.parametrize(("formula", "expected"), [("[][x' > x]_x", "with 2 workers"), ("<>(x = 0)", "with 1 worker")])
def test_liveness_is_checked_by_one_worker(tmp_path: Path, formula: str, expected: str) -> None:
    body = f"VARIABLE x\nSpec == x = 0 /\\ [][x' = 1]_x\nP == {formula}"
    assert expected in "".join(run(tlc.locate(), tmp_path, body, "SPECIFICATION Spec PROPERTY P", workers=2).log)


def test_a_jar_is_probed_once_and_a_patch_without_effect_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tool = tlc.locate()
    assert [each.issue for each in tool.release.defects if each.neutralised_by] == [1145, 1302, 971]
    assert [each.issue for each in tool.release.defects if not each.neutralised_by] == [604, 725, 798]
    monkeypatch.setattr(tlc_defects, "with_forced_evaluation", lambda class_file: class_file)
    release, patch = tlc_defects.examine(tool.jar, tool.digest, tmp_path, partial(tlc._probe, tool))
    assert patch is None and [each.issue for each in release.defects if each.neutralised_by] == [971]
    assert tlc_defects.examine(tool.jar, tool.digest, tmp_path, lambda *_: pytest.fail("probed again")) == (
        release,
        None,
    )
