"""A search finds the changed statements, prefers the runs that execute them, and knows whether they cause a failure."""

from functools import cache
from itertools import cycle, repeat
from pathlib import Path
from typing import Any

import pytest

from tracegen.amberio.search.aiming.aim import Aim
from tracegen.amberio.search.aiming.base import replay_on_base
from tracegen.amberio.search.aiming.change import Change, git
from tracegen.amberio.search.aiming.index import CoverageIndex, IndexedRun, members
from tracegen.amberio.search.aiming.probes import Probes, take_covered, with_probes
from tracegen.amberio.search.aiming.statements import POINTS_MAX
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


BLOCKS = """\
class Pair:
    first: int
    second: int
def check(size):
    try:
        note(1)
    except KeyError:
        note(2)
    if size:
        note(3)
        note(4)
    else:
        note(5)
def other():
    note(6)
"""


@pytest.mark.parametrize(
    ("find", "replacement", "lines", "is_measured"),
    [
        ("KeyError", "OSError", [8], True),
        ("    else:\n", "", [12], True),
        ("        note(4)\n", "", [10], True),
        ("    else:\n        note(5)\n", "", [11], False),
        ("note(6)", "...", [], False),
        ("first: int\n    second", "second: int\n    first", [], False),
    ],
)
def test_a_change_of_structure_is_not_credited_to_another_block(
    find: str, replacement: str, lines: list[int], is_measured: bool
) -> None:
    (change := Change("base")).compare({"impl/a.py": BLOCKS}, {"impl/a.py": BLOCKS.replace(find, replacement)})
    assert (change.not_executed(set()), not change.unmeasured) == ([f"impl/a.py:{line}" for line in lines], is_measured)


def test_a_changed_constant_is_reported_as_not_measured() -> None:
    assert change_of("= 3", "= 4").unmeasured == ["impl/a.py:1"]


@pytest.mark.gate  # needs Git
def test_a_change_includes_untracked_files_but_not_what_the_base_branch_did_later(tmp_path: Path) -> None:
    def commit(source: str) -> None:
        (tmp_path / "impl/a.py").write_text(source)
        git(tmp_path, "add", ".")
        git(tmp_path, "-c", "user.name=A", "-c", "user.email=a@example.org", "commit", "--message=Edit")

    (tmp_path / "impl").mkdir()
    git(tmp_path, "init", "--initial-branch=main")
    commit(SOURCE)
    commit(SOURCE.replace("return 1", "return 2"))
    git(tmp_path, "switch", "--create", "topic", "main^")
    commit(SOURCE.replace(">", ">="))
    (tmp_path / "impl/b.py").write_text("def new():\n    return 0\n")
    assert [each.name for each in Change.since("main", tmp_path).functions] == ["check", "new"]


@cache
def imported_with_probes(source: str) -> dict[str, Any]:
    tree, points = with_probes("impl/a.py", source)
    Probes(points).install(module := dict[str, Any](note=id, refuse=list))
    exec(compile(tree, "a.py", "exec"), module)
    return module


def covered_by(source: str, *sizes: int) -> frozenset[int]:
    for size in sizes:
        imported_with_probes(source)["check"](size)
    return take_covered()


def run_with(seed: int, *traits: str) -> IndexedRun:
    return IndexedRun(Profile("narrow"), seed, traits, 1)


def test_a_statement_that_has_not_run_is_listed() -> None:
    change, source = change_of("note(size)", "note(0)"), SOURCE.replace("note(size)", "note(0)")
    assert [change.not_executed(covered_by(source, size)) for size in (1, 9)] == [["impl/a.py:4"], []]


@pytest.mark.parametrize(("sizes", "is_new"), [([2], False), ([3], True), (5 * [1], True)])
def test_a_boundary_and_a_repetition_are_points_of_their_own(sizes: list[int], is_new: bool) -> None:
    assert bool(covered_by(SOURCE, *sizes) - covered_by(SOURCE, 1)) == is_new


@pytest.mark.parametrize(
    "expression",
    [
        "size and 6 // size",
        "size or []",
        "0 < size <= 2",
        "[each for each in range(3) if each >= size or not each]",
        "(half := size // 2) > 0 and half",
        "{size} <= {1, 2} if size != 3 else None",
    ],
)
def test_probes_do_not_change_a_value(expression: str) -> None:
    source = f"def check(size):\n    return {expression}\nvalues = repr([*map(check, range(4))])"
    exec(source, plain := dict[str, Any]())
    assert imported_with_probes(source)["values"] == plain["values"] and take_covered()


@pytest.mark.parametrize(("find", "replacement", "size"), [(" and size != 7", "", 7), (">", ">=", 3)])
def test_the_aim_soon_repeats_the_one_earlier_run_that_a_change_affects(find: str, replacement: str, size: int) -> None:
    source = SOURCE.replace("> LIMIT", "> LIMIT and size != 7")
    change, index = Change("base"), CoverageIndex()
    change.compare({"impl/a.py": source}, {"impl/a.py": source.replace(find, replacement)})
    for seed in range(-200, 200):
        index.add(run_with(seed), covered_by(source, seed))
    aim = Aim(change.functions, index, ["narrow"], repeat(Profile("narrow")))
    assert [aim.choose(seed)[1] for seed in range(1000, 1030)].count(size) == 1


def test_a_variation_keeps_the_trait_that_leads_to_the_change_and_adds_a_mentioned_feature() -> None:
    functions, index = change_of(">", ">=").functions, CoverageIndex()
    for partner in ("tags", "acls", "cors"):
        index.add(run_with(1, "uploads", partner), [functions[0].changed[0].id])
        index.add(run_with(2, "copies", partner), [])
    aim = Aim(functions, index, ["narrow"], repeat(Profile("narrow")))
    assert {trait for seed in range(50) for trait in aim.choose(seed)[0].traits} == {"uploads", "rate_limits"}


def test_with_an_empty_cache_the_aim_learns_from_its_own_runs() -> None:
    functions, targets = change_of(">", ">=").functions, ["store", "volumes", "log-tier", "bit-rot"]
    aim, arrivals = Aim(functions, CoverageIndex(), targets, cycle(map(Profile, targets))), 0
    for seed in range(100):
        profile, _ = aim.choose(seed)
        arrivals += (arrives := profile.target == "log-tier")
        aim.learn(IndexedRun(profile, seed, (), 1), {functions[0].changed[0].id} if arrives else set())
    assert 75 < arrivals < 97


def test_the_cache_joins_searches_and_ignores_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AMBERIO_CACHE_DIR", str(tmp_path))
    runs = {POINTS_MAX: run_with(1, "tags"), 2 * POINTS_MAX: run_with(2)}
    for statement, run in runs.items():
        (index := CoverageIndex()).add(run, [statement])
        index.save()
    (tmp_path / "search/1-damaged.coverage").write_bytes(b"x")
    cached = CoverageIndex.cached(runs)
    assert {point: cached.runs[at] for point, own in cached.covering.items() for at in members(own)} == runs


@pytest.mark.parametrize(
    ("on_base", "result"),
    [
        ("pass", "passes"),
        ("assert 0, 'lost k1'", "same"),
        ("assert 0, 'lost k2'", "unknown"),
        ("import gone", "unknown"),
    ],
)
def test_only_the_same_failure_on_the_base_clears_a_change(on_base: str, result: str, tmp_path: Path) -> None:
    (tmp_path / "impl.py").write_text(on_base)
    (test := tmp_path / "regression.py").write_text("def test_it():\n    import impl\n")
    assert replay_on_base(test, "lost k1", tmp_path, "main").result == result
