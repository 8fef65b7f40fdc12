"""A depth-first search reaches a deep state at once, and loses no state."""

from pathlib import Path

import pytest

from checker.tla import tlc

pytestmark = pytest.mark.deep


def search(folder: Path, invariant: str) -> tlc.TlcResult:
    body = f"VARIABLE s\nInit == s = {{}}\nNext == \\E n \\in 1..10 : s' = s \\cup {{n}}\nHolds == {invariant}"
    (folder / "M.tla").write_text(f"---- MODULE M ----\nEXTENDS Integers\n{body}\n====\n")
    (folder / "M.cfg").write_text("INIT Init NEXT Next INVARIANT Holds")
    return tlc.locate().depth_first().replay(folder / "M.tla", (), 256, None)


def test_the_deepest_state_is_found_along_one_path(tmp_path: Path) -> None:
    found = search(tmp_path, "s # 1..10")
    assert (found.violated, found.distinct, len(found.behaviour)) == ("Holds", 1 + sum(range(11)), 11), found


def test_a_complete_search_finds_every_state(tmp_path: Path) -> None:
    assert search(tmp_path, "s \\subseteq 1..10").distinct == 2**10
