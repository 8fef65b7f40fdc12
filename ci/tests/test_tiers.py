"""Each test has its tier, and a tier reports correctly whether its tests pass."""

import shutil
import tomllib
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ci.tiers import QUICK, TIERS, fitting, marks, run

ROOT = Path(__file__).resolve().parents[2]
SIZED = """
from hypothesis import given, settings, strategies as st

def note(word):
    with open("ran", "a") as file:
        print(word, file=file)

@settings(max_examples=50)
@given(st.integers())
def test_property(number):
    note("example")

def test_sized(is_small):
    note("small" if is_small else "full")

def test_plain():
    note("plain")
"""


def test_a_mark_of_a_test_is_a_tier_and_pytest_alone_runs_the_quick_one() -> None:
    options: dict[str, Any] = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
    assert [line.partition(":")[0] for line in options["markers"]] == [tier.name for tier in TIERS if tier != QUICK]
    assert f"-m '{marks(QUICK)}'" in options["addopts"]


@given(st.permutations(TIERS), st.floats(0, 100))
def test_what_is_taken_fits_and_what_is_left_out_would_not(tiers: list[Any], minutes: float) -> None:
    taken, left = fitting(tiers, minutes)
    total = sum(tier.minutes for tier in taken)
    assert sorted(taken + left) == sorted(tiers)
    assert total <= minutes
    assert all(total + tier.minutes > minutes for tier in left)


@pytest.mark.parametrize(
    ("test", "result"),
    [
        ("pass", "passed"),
        ("assert Path('tried').exists() or Path('tried').write_text('') is None", "unstable"),
        ("assert False", "FAILED"),
        ("no python", "FAILED"),
    ],
)
def test_what_fails_is_tried_once_more(test: str, result: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "test_it.py").write_text(f"from pathlib import Path\n\ndef test_it():\n    {test}\n")
    monkeypatch.chdir(tmp_path)
    assert run(QUICK, 1, None) == result


def test_no_test_begins_after_the_deadline_and_the_tier_does_not_count_as_passed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copy(ROOT / "conftest.py", tmp_path)
    (tmp_path / "test_it.py").write_text(SIZED)
    monkeypatch.chdir(tmp_path)
    assert run(QUICK, 1, None, deadline_s=0) == "cut short"
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    ("name", "ran"), [("quick", {"example": 10, "small": 1, "plain": 1}), ("deep", {"example": 50, "full": 1})]
)
def test_what_is_small_in_the_quick_tier_is_full_in_the_deep_one(
    name: str, ran: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copy(ROOT / "conftest.py", tmp_path)
    (tmp_path / "test_it.py").write_text(SIZED)
    monkeypatch.chdir(tmp_path)
    assert run(next(tier for tier in TIERS if tier.name == name), 1, None) == "passed"
    assert Counter((tmp_path / "ran").read_text().split()) == ran
