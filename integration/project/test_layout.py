"""Rules for the tree that import-linter (`.importlinter`) cannot state."""

import ast
import re
from collections import Counter
from pathlib import Path

import pytest

from ci.reference.architecture import PACKAGES, layers
from tracegen.core import system

ROOT = Path(__file__).resolve().parents[2]
FILES_MAX = 30


def sources(package: str) -> list[Path]:
    return [file for file in (ROOT / package).rglob("*.py") if "tests" not in file.parts]


@pytest.mark.parametrize("package", PACKAGES)
def test_every_subpackage_is_in_a_layer(package: str) -> None:
    subpackages = {file.parent.name for file in (ROOT / package).glob("*/__init__.py")}
    assert subpackages <= {name for layer in layers(ROOT, package) for name in layer}


def test_no_folder_has_more_files_than_a_reader_can_take_in() -> None:
    tops = (*PACKAGES, "spec", "docs", "integration", "ci")
    kinds = (".py", ".md", ".toml", ".tla", ".cfg")
    counts = Counter(file.parent for top in tops for file in (ROOT / top).rglob("*") if file.suffix in kinds)
    del counts[ROOT / "integration/simulation/found"]  # `make search` fills it, and nobody reads it in order
    assert {folder: count for folder, count in counts.items() if count > FILES_MAX} == {}


AMBERIOS_OWN = {
    "URLs": r"/_/api|/internal/v1|healthz|slots/resolve",
    "headers": r"(?i)x-amberio-|amberio-(generation|ship)",
    "slot hash": r"= \"xxh3_64\"|xxh3_64\w*\(.*%",
    "manifest": r"register/manifest\.toml[\"']",
}


@pytest.mark.parametrize("what", AMBERIOS_OWN)
def test_amberio_specific_names_appear_only_in_amberios_packages(what: str) -> None:
    files = [*sources("tracegen"), *sources("checker")]
    found = [file for file in files if re.search(AMBERIOS_OWN[what], file.read_text(encoding="utf-8"))]
    assert found, "the pattern is out of date"
    assert [file for file in found if "amberio" not in file.relative_to(ROOT).parts] == []


def test_examples_import_only_names_that_the_manual_shows() -> None:
    """A name is public if `tracegen.core.system` exports it, or if a page for users has both it and its module."""
    pages = [page for page in (ROOT / "docs").glob("*/*.md") if page.parent.name != "internals"]
    shown = [set(re.findall(r"\w+(?:\.\w+)*", page.read_text(encoding="utf-8"))) for page in pages]
    shown.append({system.__name__, *system.__all__})
    private = [
        f"{file.relative_to(ROOT)}: {module} {alias.name}"
        for file in sources("examples")
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, ast.Import | ast.ImportFrom)
        for alias in node.names
        if (module := getattr(node, "module", None) or alias.name).partition(".")[0] in (*PACKAGES, "integration", "ci")
        and not any({module, alias.name} <= words for words in shown)
    ]
    assert private == []


def runs_for_ever(function: ast.AST) -> bool:
    """Return whether a function has a `while True` loop without a `return`, `break` or `raise`."""
    return any(
        isinstance(loop, ast.While)
        and isinstance(loop.test, ast.Constant)
        and not any(isinstance(inner, ast.Return | ast.Break | ast.Raise) for inner in ast.walk(loop))
        for loop in ast.walk(function)
    )


@pytest.mark.deep
def test_only_background_tasks_which_survive_errors_run_for_ever() -> None:
    endless = [
        f"{file.relative_to(ROOT)} {node.name}"
        for file in sources("impl")
        if "cluster" not in file.parts
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and runs_for_ever(node)
    ]
    assert endless == ["impl/base/background.py _repeat"]


def test_every_metric_is_a_row_of_the_table() -> None:
    declaring = [file for file in sources("impl") if "metrics_core" in file.read_text(encoding="utf-8")]
    assert declaring == [ROOT / "impl/base/metrics.py"]


LOSSY_DECODING = re.compile(r"""(errors=|["'](utf|latin|ascii)[\w-]*["'], )["'](replace|ignore)["']""")
CUT_AT_A_BYTE = re.compile(r"""\.encode\(\)\[:[^]]*]\.decode\(errors="ignore"\)""")
OWN_DECODING = re.compile(r"webencodings|yaml\.\w*load|toml(lib)?\.(loads?|decode)\(.*read_(text|bytes)\(")
READERS = ("checker/support/text.py", "impl/base/text.py", "impl/config/yaml_reader.py")


def test_no_character_is_replaced_and_only_the_readers_parse_yaml_and_toml_files() -> None:
    """Decode input strictly. Use `backslashreplace` for bytes that are only shown."""
    found = [
        f"{name}:{number}"
        for package in PACKAGES
        for file in sources(package)
        if (name := file.relative_to(ROOT).as_posix()) not in READERS
        for number, line in enumerate(file.read_text(encoding="utf-8").split("\n"), 1)
        if LOSSY_DECODING.search(CUT_AT_A_BYTE.sub("", line)) or OWN_DECODING.search(line)
    ]
    assert found == []
