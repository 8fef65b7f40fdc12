"""A search finds the changed statements, prefers the runs that execute them, and knows whether they cause a failure."""

from itertools import repeat
from pathlib import Path

import pytest

from tracegen.amberio.search.aiming.aim import Aim
from tracegen.amberio.search.aiming.base import replay_on_base
from tracegen.amberio.search.aiming.change import Change
from tracegen.amberio.search.aiming.index import CoverageIndex, IndexedRun
from tracegen.amberio.search.profiles import Profile

SOURCE = """\
LIMIT = 3
def check(size):
    if size > LIMIT:
        note(size)
        refuse()
    return size
def other():
    return 1
"""


def change_of(find: str, replacement: str) -> Change:
    change = Change("base")
    change.compare({"impl/a.py": SOURCE}, {"impl/a.py": SOURCE.replace(find, replacement)})
    return change


@pytest.mark.parametrize(
    ("find", "replacement", "lines"),
    [
        ("size > LIMIT:", "(size > LIMIT):  # a comment", []),
        (">", ">=", [3]),
        ("        refuse()\n", "", [4]),
        ("        refuse()", "    refuse()", [5]),
        ("= 3", "= 4", [3]),
        ("other()", "other(fast=True)", [8]),
    ],
)
def test_a_change_has_the_statements_that_it_affects(find: str, replacement: str, lines: list[int]) -> None:
    assert change_of(find, replacement).not_executed(set()) == [f"impl/a.py:{line}" for line in lines]


def test_a_changed_constant_is_reported_as_not_measured() -> None:
    assert change_of("= 3", "= 4").unmeasured == ["impl/a.py:1"]


def test_the_aim_keeps_the_trait_that_leads_to_the_change_and_adds_a_mentioned_feature() -> None:
    functions, index = change_of(">", ">=").functions, CoverageIndex()
    for partner in ("tags", "acls", "cors"):
        index.add(IndexedRun("narrow", ("uploads", partner), 1), [functions[0].changed[0].id])
        index.add(IndexedRun("narrow", ("copies", partner), 1), [])
    aim = Aim(functions, index, ["narrow"], repeat(Profile("narrow")))
    assert {trait for seed in range(50) for trait in aim.profile(seed).traits} == {"uploads", "rate_limits"}


def test_the_cache_joins_searches_and_ignores_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AMBERIO_CACHE_DIR", str(tmp_path))
    runs = {7: IndexedRun("narrow", ("tags",), 1), 8: IndexedRun("store", (), 2)}
    for statement, run in runs.items():
        (index := CoverageIndex()).add(run, [statement])
        index.save()
    (tmp_path / "search/1-damaged.coverage").write_bytes(b"x")
    cached = CoverageIndex.cached(runs)
    assert {each: cached.members(own) for each, own in cached.executing.items()} == {7: [runs[7]], 8: [runs[8]]}


@pytest.mark.parametrize(
    ("on_base", "result"),
    [("pass", "passes"), ("assert 0, 'lost k2'", "same"), ("assert 0, 'stuck'", "unknown"), ("import gone", "unknown")],
)
def test_only_the_same_failure_on_the_base_clears_a_change(on_base: str, result: str, tmp_path: Path) -> None:
    (tmp_path / "impl.py").write_text(on_base)
    (test := tmp_path / "regression.py").write_text("def test_it():\n    import impl\n")
    assert replay_on_base(test, "lost k1", tmp_path, "main").result == result
