"""Generated mutants: which ones are made, and the results of trying them."""

from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from tracegen.amberio.cli import mutants as command
from tracegen.amberio.mutants import catalogue, probes
from tracegen.amberio.mutants.catalogue import SOURCES, Mutant, SourceChange
from tracegen.amberio.mutants.groups import Group
from tracegen.amberio.mutants.operators import generate, mutants_of
from tracegen.amberio.mutants.start import changed
from tracegen.amberio.search import mutants
from tracegen.amberio.search.generated import GeneratedResult, sample_of, search_generated
from tracegen.amberio.search.isolation import HUNG, MEMORY_BYTES_MAX, run_isolated
from tracegen.amberio.search.mutants import MutantSearch
from tracegen.amberio.targets.case import Case, RunResult
from tracegen.core.errors import HarnessError

pytestmark = pytest.mark.deep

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


def test_mutants_are_made_of_all_the_server_s_packages_and_not_of_tests() -> None:
    files = {one.file for one in generate(())}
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
        unmutated = result_of(PROBED, (a, b, c))
        assert result_of(probed, (a, b, c)) == unmutated
        assert probes.hits[boundary.name] == (a == b)
        for one in (one for one in made if not probes.hits[one.name]):
            assert result_of(changed(PROBED, [msgspec.to_builtins(one.change)]), (a, b, c)) == unmutated, one.what


def finding(runs: Path, find: str, replacement: str, cpu_s_max: float = 60) -> str:
    catalogue.write_mutant([SourceChange(find, replacement, file=CHANGE)], file := runs / f"{hash(replacement)}.toml")
    return run_isolated(Case(1, scenario="own-disk-hangs"), runs, (str(file),), cpu_s_max).headline


def test_a_run_has_only_its_own_changes_and_is_ended_if_it_hangs(tmp_path: Path) -> None:
    step = "found.generation + 1"
    assert finding(tmp_path, step, "found.generation").startswith("trace: ")
    assert finding(tmp_path, step, "1 + found.generation") == ""
    assert finding(tmp_path, step, "any(iter(int, 1))", cpu_s_max=0.5).endswith(HUNG)


def test_a_mutant_cannot_take_all_memory(tmp_path: Path) -> None:
    assert finding(tmp_path, "import msgspec\n", f"import msgspec\nbytes({MEMORY_BYTES_MAX})\n") == "MemoryError"


MADE = [one for one in generate([CHANGE]) if one.probe][::20]
EASY, HARD, UNREACHED, *SURVIVORS = MADE
CHEAP, COSTLY, FAILING = CASES = Case(1), Case(2), Case(3)


def scripted(case: Case, runs: Path, group: Group, cpu_s_max: float) -> RunResult:
    """Fake a run: every case catches EASY, only COSTLY catches HARD, and FAILING fails even without a mutant."""
    names = {Path(each).stem for each in group}
    fails = EASY.name in names or (case == COSTLY and HARD.name in names) or case == FAILING
    hits = {one.name: 1 for one in MADE if one != UNREACHED}
    return replace(RunResult.of(["wrong"] * fails), case=case.name, cpu_s=case.seed, probe_hits=hits)


@pytest.fixture(autouse=True)
def scripted_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mutants, "run_isolated", scripted)


def searched(runs: Path) -> list[GeneratedResult]:
    return search_generated(MADE, MADE, CASES, runs, 1, print)[0]


def test_a_mutant_is_caught_only_alone_and_by_a_run_that_the_unmutated_server_passes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    results = searched(tmp_path)
    statuses = [(one.status, one.runs) for one in results]
    assert statuses == [("caught", 1), ("caught", 2), ("not reached", 0), *[("survived", 2)] * len(SURVIVORS)]
    assert catalogue.changes_of([results[-1].file]) == (SURVIVORS[-1].change.located(),)
    monkeypatch.setattr(mutants, "run_isolated", lambda *_: pytest.fail("nothing is tried twice"))
    assert searched(tmp_path) == results
    monkeypatch.setattr(command, "generate", lambda _: MADE)
    monkeypatch.setattr(command, "survey", lambda: CASES)
    assert command._generated((), None, 1, 1, tmp_path, as_json=True) == 1


def test_given_mutants_are_caught_only_alone_and_not_by_a_run_that_the_unmutated_server_fails(tmp_path: Path) -> None:
    search = MutantSearch({one.name: Mutant((one.change,)) for one in MADE}, tmp_path)
    search.together({case: [one.name for one in MADE] for case in CASES})
    caught = {name: record.caught.case for name, record in search.records.items() if record.caught}
    assert caught == {EASY.name: CHEAP.name, HARD.name: COSTLY.name}
    assert [name for name, baseline in search.baselines.items() if baseline.found] == [FAILING.name]


def test_a_directory_stands_for_its_mutants_and_must_have_some(tmp_path: Path) -> None:
    (tmp_path / "why.txt").touch()
    with pytest.raises(HarnessError, match="holds no mutant"):
        catalogue.files_at(tmp_path)
    (diff := tmp_path / "one.diff").touch()
    assert catalogue.files_at(tmp_path) == catalogue.files_at(diff) == [diff]


def test_a_sample_does_not_depend_on_the_mutants_that_it_leaves_out() -> None:
    made = generate([CHANGE])
    assert sample_of(sample_of(made, 30, 1)[::-1], 10, 1) == sample_of(made, 10, 1) != sample_of(made, 10, 2)
