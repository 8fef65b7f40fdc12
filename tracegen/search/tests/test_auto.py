"""Generated mutants: which ones are made, and the results of trying them."""

from collections import Counter
from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tracegen.core.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.mutants.auto import command, probes, trying
from tracegen.mutants.auto.attempts import HUNG, MEMORY_BYTES_MAX, Attempt, Run, run
from tracegen.mutants.auto.command import made_in, sample_of
from tracegen.mutants.auto.everywhere import Search
from tracegen.mutants.auto.operators import mutants_of
from tracegen.mutants.auto.trying import Trials, waived
from tracegen.mutants.catalogue import SOURCES, Change, Mutant
from tracegen.mutants.start import changed

pytestmark = pytest.mark.gate

SOURCE = """
async def take(self, count):
    if count > 1 and self.is_open:
        self.taken += count
        await self.store(count)
    log.info("taken", count=2)
    assert count < 3, "not more"
"""
CHANGE = "impl/protocol/change.py"


def test_each_line_is_broken_in_the_ways_that_its_parts_allow() -> None:
    assert [(one.line, one.what) for one in mutants_of("x.py", SOURCE)] == [
        (3, "1 is 2"),
        (3, "> is >="),
        (3, "count > 1 is not asked"),
        (3, "not: count > 1 and self.is_open"),
        (3, "self.is_open is not asked"),
        (4, "after the next one: self.taken += count"),
        (4, "left out: self.taken += count"),
        (5, "left out: await self.store(count)"),
        (5, "not waited for: self.store(count)"),
    ]


def test_every_mutant_is_python_and_names_its_place() -> None:
    source = (SOURCES / CHANGE).read_text()
    made = mutants_of(CHANGE, source)
    assert len(made) > 50
    for one in made:
        assert compile(changed(source, [msgspec.to_builtins(one.change)]), CHANGE, "exec")


def test_mutants_are_made_of_all_the_server_s_rooms_and_not_of_tests() -> None:
    files = {one.file for one in made_in(())}
    assert {
        "impl/protocol/acceptor.py",
        "impl/node/coordinator/coordinator.py",
        "impl/node/replica/replica.py",
    } <= files
    assert not [file for file in files if "/tests/" in file]


PROBED = """
def decide(a, b, c):
    seen = []
    if a is not None and a < b or c:
        seen.append(max(b, 1))
    seen.append(b or None)
    return seen, c and (b >= 1 or a), 0 < b <= 1
"""


def result_of(source: str, arguments: Sequence[object]) -> str:
    names: dict[str, Any] = {}
    exec(source, names)
    try:
        return repr(names["decide"](*arguments))
    except TypeError:
        return "an error"


def test_probes_change_nothing_and_are_hit_whenever_their_mutant_makes_a_difference() -> None:
    made = mutants_of("x.py", PROBED)
    probed = probes.with_probes(PROBED, {one.name: one.probe for one in made if one.probe})
    (boundary,) = (one for one in made if (one.line, one.what) == (4, "< is <="))
    for a, b, c in product((None, 0, 1), (0, 1, 2), (False, True)):
        probes.hits.clear()
        honest = result_of(PROBED, (a, b, c))
        assert result_of(probed, (a, b, c)) == honest
        assert probes.hits[boundary.name] == (a == b)
        for one in (one for one in made if not probes.hits[one.name]):
            assert result_of(changed(PROBED, [msgspec.to_builtins(one.change)]), (a, b, c)) == honest, one.what


def test_a_run_has_only_its_own_changes_and_is_ended_if_it_hangs() -> None:
    def finding(replace: str, cpu_s_max: float = 60) -> str:
        change = Change(CHANGE, "found.generation + 1", replace)
        return run(Attempt(1, "own-disk-hangs"), [change], cpu_s_max).finding

    assert finding("found.generation").startswith("trace: ")
    assert finding("1 + found.generation") == ""
    assert finding("any(iter(int, 1))", cpu_s_max=0.5) == HUNG


def test_a_mutant_cannot_take_all_memory() -> None:
    greedy = Change(CHANGE, "import msgspec\n", f"import msgspec\nbytes({MEMORY_BYTES_MAX})\n")
    assert run(Attempt(1, "own-disk-hangs"), [greedy], 60).finding == "MemoryError()"


MADE = [one for one in made_in([CHANGE]) if one.probe and one.key not in waived()][::20]
EASY, HARD, UNREACHED, *SURVIVORS = MADE
CHEAP, COSTLY, FAILING = ATTEMPTS = Attempt(1), Attempt(2), Attempt(3)


def scripted(attempt: Attempt, changes: Sequence[Change], cpu_s_max: float) -> Run:
    """Every attempt catches EASY, only the costly one HARD, and one fails whatever the server is."""
    fails = EASY.change in changes or (attempt == COSTLY and HARD.change in changes) or attempt == FAILING
    return Run(attempt, "wrong" * fails, attempt.seed, {one.name: 1 for one in MADE if one != UNREACHED})


def test_a_mutant_is_caught_only_alone_and_by_a_run_that_the_honest_server_passes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command, "made_in", lambda _: MADE)
    monkeypatch.setattr(command, "all_attempts", lambda: list(ATTEMPTS))
    monkeypatch.setattr(command, "run", scripted)
    assert command.try_all((), None, 1, 1, tmp_path, as_json=False) == 1
    kept = Trials(MADE, tmp_path, scripted)
    results = [(kept.result(one).result, kept.result(one).attempts) for one in MADE]
    assert results == [("caught", 1), ("caught", 2), ("not reached", 0), *[("survived", 2)] * len(SURVIVORS)]
    assert catalogue.changes_of([str(tmp_path / f"{SURVIVORS[0].name}.toml")]) == (SURVIVORS[0].change,)
    monkeypatch.setattr(command, "run", lambda *_: pytest.fail("nothing is tried twice"))
    assert command.try_all((), None, 1, 1, tmp_path, as_json=True) == 1


def test_given_mutants_are_caught_only_alone_and_not_by_a_run_that_the_honest_server_fails() -> None:
    search = Search({one.name: Mutant((one.change,)) for one in MADE}, scripted, print)
    for attempt in ATTEMPTS:
        search.make(attempt)
    assert {name: run.attempt for name, run in search.caught.items()} == {EASY.name: CHEAP, HARD.name: COSTLY}
    assert [run.attempt for run in search.accusing] == [FAILING]


def test_a_directory_stands_for_its_mutants_and_must_have_some(tmp_path: Path) -> None:
    (tmp_path / "why.txt").touch()
    with pytest.raises(HarnessError, match="holds no mutant"):
        catalogue.files_at(tmp_path)
    (diff := tmp_path / "one.diff").touch()
    assert catalogue.files_at(tmp_path) == catalogue.files_at(diff) == [diff]


def test_a_sample_does_not_depend_on_the_mutants_that_it_leaves_out() -> None:
    made = made_in([CHANGE])
    assert sample_of(sample_of(made, 30, 1)[::-1], 10, 1) == sample_of(made, 10, 1) != sample_of(made, 10, 2)


def test_each_argument_is_about_exactly_one_mutant() -> None:
    made = Counter(one.key for one in made_in(sorted({file for file, *_ in waived()})))
    assert [key for key in waived() if made[key] != 1] == []


def test_an_argument_does_not_keep_its_mutant_from_being_tried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trying, "waived", lambda: dict.fromkeys((EASY.key, SURVIVORS[0].key), "Same: we think"))
    trials = Trials(MADE, tmp_path, scripted)
    trials.measure(CHEAP)
    trials.try_together(MADE, CHEAP)
    assert [trials.result(one).result for one in (EASY, *SURVIVORS[:2])] == ["caught", "waived", "survived"]
