"""The catalogue of mutants: each fits the current source, and a program runs with exactly its changes."""

import json
import subprocess
import sys
from difflib import unified_diff
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tracegen.amberio.mutants import catalogue
from tracegen.amberio.mutants.start import PROGRAM, changed
from tracegen.amberio.targets.table import cases_of
from tracegen.core.errors import HarnessError

lines = st.lists(st.integers(0, 99).map("line {}\n".format), min_size=1, max_size=40, unique=True)


def mutated_sources(name: str) -> list[str]:
    """Return the new text of each file that a mutant changes."""
    changes = msgspec.to_builtins(catalogue.changes_of([name]))
    return [
        changed((catalogue.SOURCES / file).read_text(), [change for change in changes if change["file"] == file])
        for file in sorted({change["file"] for change in changes})
    ]


@pytest.mark.deep
def test_every_mutant_applies_to_the_current_source() -> None:
    errors = []
    for name in catalogue.names():
        try:
            assert all(change.find != change.replace for change in catalogue.changes_of([name])), name
        except HarnessError as error:
            errors.append(str(error))
    assert not errors, "\n\n".join([f"Update these mutants in {catalogue.PATCHES}:", *errors])


def test_no_built_in_mutant_names_a_module() -> None:
    for name, mutant in catalogue.built_in().items():
        assert not any(change.file or "from impl" in change.replace for change in mutant.change), name


TWO_METHODS = """
class Store:
    def read(self):
        return 1

    def write(self):
        return 1
"""


def plant(root: Path, files: list[str], within: str, find: str) -> str:
    """Write TWO_METHODS into these files, and return the name of a mutant that changes one of them."""
    for file in files:
        (root / file).parent.mkdir(parents=True, exist_ok=True)
        (root / file).write_text(TWO_METHODS)
    catalogue.write_mutant([catalogue.SourceChange(find, "return 2", within)], root / "mine.toml")
    return str(root / "mine.toml")


@pytest.mark.parametrize("file", ["impl/store.py", "impl/moved/elsewhere.py"])
def test_a_change_applies_to_its_own_function_in_any_module(
    file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catalogue, "SOURCES", tmp_path)
    mutant = plant(tmp_path, [file, "impl/tests/fake.py"], "Store.write", "return 1")
    assert mutated_sources(mutant) == [TWO_METHODS.removesuffix("1\n") + "2\n"]


@pytest.mark.parametrize(
    ("files", "within", "find", "message"),
    [
        (["impl/a.py"], "Store.delete", "return 1", "defines no 'Store.delete'"),
        (["impl/a.py"], "Store.read", "def write", "Store.read in impl/a.py has this text 0 times"),
        (["impl/a.py"], "Store", "return 1", "Store in impl/a.py has this text 2 times"),
        (["impl/a.py", "impl/b.py"], "Store.read", "return 1", "in impl/a.py and impl/b.py has this text 2 times"),
    ],
)
def test_a_change_without_exactly_one_place_is_refused(
    files: list[str], within: str, find: str, message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catalogue, "SOURCES", tmp_path)
    with pytest.raises(HarnessError, match=message):
        catalogue.changes_of([plant(tmp_path, files, within, find)])


@pytest.mark.deep
def test_mutants_name_targets_and_scenarios_that_exist() -> None:
    for target, scenario in {where for name in catalogue.names() for where in catalogue.find(name).targets.items()}:
        assert cases_of(target, [scenario] if scenario else [])


def test_no_two_scenarios_have_the_same_name() -> None:
    names = [file.name for file in (catalogue.SOURCES / "tracegen/amberio/scenarios/written").rglob("*.toml")]
    assert len(set(names)) == len(names)


def test_each_mutant_breaks_a_promise_of_its_own() -> None:
    promises = [catalogue.find(name).breaks for name in catalogue.names()]
    assert len(set(promises)) == len(promises) > 0


@given(lines, lines, st.integers(0, 3))
def test_a_unified_diff_is_a_mutant(before: list[str], after: list[str], context: int) -> None:
    diff = "".join(unified_diff(before, after, "a/x.py", "b/x.py", n=context))
    hunks = [msgspec.to_builtins(change) for change in catalogue.of_diff(diff)]
    # a hunk that only inserts lines cannot be located without context, nor one whose text is the end of another line
    if all("".join(before).count(hunk["find"]) == 1 for hunk in hunks):
        assert changed("".join(before), hunks) == "".join(after)
    assert {hunk["file"] for hunk in hunks} <= {"x.py"}


@pytest.mark.parametrize(("find", "count"), [("no such text", "0"), ("import ", "[1-9][0-9]+")])
def test_a_text_that_is_not_there_exactly_once_is_an_error_that_says_so(find: str, count: str, tmp_path: Path) -> None:
    file = tmp_path / "mine.toml"
    file.write_text(f"[[change]]\nfile = 'impl/server/main.py'\nfind = '{find}'\nreplace = ''\n")
    with pytest.raises(HarnessError, match=f"impl/server/main.py has this text {count} times, not once"):
        catalogue.changes_of([str(file)])


def test_a_program_runs_with_the_changes_in_the_modules_that_it_imports(tmp_path: Path) -> None:
    package = tmp_path / "program"
    package.mkdir()
    (package / "__init__.py").write_text("ONE = 1\n")
    (package / "__main__.py").write_text(
        "import sys\nfrom program import ONE, other\nprint(ONE, other.TWO, sys.argv[1:])\n"
    )
    (package / "other.py").write_text("TWO = 2\n")
    changes = tmp_path / "changes.json"

    def output(*patches: tuple[str, str, str]) -> str:
        changes.write_text(json.dumps([dict(zip(("file", "find", "replace"), one, strict=True)) for one in patches]))
        command = [sys.executable, str(PROGRAM), str(changes), "-m", "program", "a"]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout

    assert output() == "1 2 ['a']\n"
    assert output(("program/__init__.py", "1", "3"), ("program/other.py", "2", "4")) == "3 4 ['a']\n"
    assert output(("program/__main__.py", "print(ONE,", "print(0,")) == "0 2 ['a']\n"
    assert output(("program/other.py", "2", "4; assert TWO == 2")) == "1 4 ['a']\n", "no assertion stops a mutant"
    (package / "other.py").write_text("from program import ONE\nassert ONE == 1\nTWO = 2\n")
    assert output(("program/__init__.py", "1", "3")) == "3 2 ['a']\n", "nor does one in another module"


@pytest.mark.deep
def test_no_mutant_has_a_syntax_error_or_an_undefined_name(tmp_path: Path) -> None:
    """Such a mutant only crashes, and would count as caught."""
    for name in catalogue.names():
        for number, source in enumerate(mutated_sources(name)):
            (tmp_path / f"{name}-{number}.py").write_text(source, encoding="utf-8")
    undefined_names = ["--isolated", "--no-cache", "--target-version=py311", "--select=F821", "--output-format=concise"]
    command = [sys.executable, "-m", "ruff", "check", *undefined_names, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
