"""The server is built in order of dependency, and its guide names code that exists."""

import ast
import re
from collections.abc import Iterator
from importlib import import_module
from operator import attrgetter
from pathlib import Path
from typing import Final

import pytest

IMPL: Final = Path(__file__).parents[1]
BUILDERS: Final = (
    *map(str, IMPL.glob("components/*/component.py")),
    "node/runtime.py",
    "origin/access.py",
    "origin/node_cache.py",
    "origin/exclusive/tiering.py",
    "server/server.py",
    "server/services.py",
    "server/tiered_node.py",
)
CYCLES: Final = ["lambda name, head: origins.fetcher.source(name, head)"]
"""The source text of the only cyclic dependency that is allowed. Do not add another.

A replica may need an evicted part from an origin, and that origin's record is read from the replicas. This recursion is
part of the design. It ends after one step, because the registers of buckets have no origin.
"""


def late_dependencies(source: str) -> Iterator[str]:
    """Yield each assignment to another object's attribute, and each closure that uses a variable assigned after it."""
    for function in ast.walk(ast.parse(source)):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        inner = [node for statement in function.body for node in ast.walk(statement)]
        stored = [node for node in inner if isinstance(node, ast.Name | ast.Attribute) and type(node.ctx) is ast.Store]
        for node in inner:
            if isinstance(node, ast.Assign) and not isinstance(node.value, ast.Constant):
                owners = {ast.unparse(each.value) for each in node.targets if isinstance(each, ast.Attribute)}
                if owners - {"self"} and function.name != "_relocate":  # that sets a directory, which may change
                    yield ast.unparse(node)
            elif isinstance(node, ast.Lambda | ast.FunctionDef | ast.AsyncFunctionDef):
                later = {ast.unparse(each) for each in stored if each.lineno > (node.end_lineno or 0)}
                if any(ast.unparse(each) in later for each in ast.walk(node) if isinstance(each, ast.expr)):
                    yield ast.unparse(node)


def test_the_builders_pass_dependencies_to_constructors_except_for_the_known_cycle() -> None:
    assert [found for name in BUILDERS for found in late_dependencies((IMPL / name).read_text())] == CYCLES


def sources() -> dict[str, str]:
    files = (file for file in sorted(IMPL.rglob("*.py")) if "tests" not in file.relative_to(IMPL).parts)
    return {file.relative_to(IMPL).as_posix(): file.read_text() for file in files}


def test_no_attribute_is_a_hook_that_does_nothing_until_it_is_assigned() -> None:
    placeholder = re.compile(r"^ +[\w.]+\.\w+(: .*)? = lambda.*: (None|True|False)$", re.MULTILINE)
    assert [name for name, text in sources().items() if placeholder.search(text)] == []


def test_the_section_archive_is_read_only_where_configurations_are_parsed_or_written() -> None:
    reads = re.compile(r"\b(settings|own|lost)\.(archive|init_scan\.enabled)\b")
    readers = {name for name, text in sources().items() if reads.search(text) and not name.endswith("settings.py")}
    converts_early_data = "storage/multidisk/databases.py"  # It only passes the section on to storage/early.py.
    assert readers == {"origin/definition/configured.py", "server/recover_config.py", converts_early_data}


@pytest.mark.parametrize("body", ["a = A()\n a.hook = b.wait", "a = A(lambda: b.wait())\n b = B(a)"])
def test_a_late_dependency_is_found(body: str) -> None:
    assert len(list(late_dependencies(f"def build():\n {body}"))) == 1


def test_the_guide_names_functions_that_exist() -> None:
    rows = re.findall(r"^\| \d+ \| \[`(\S+)\.py`\]\S+ \| (.*?) \|", (IMPL / "README.md").read_text(), re.MULTILINE)
    assert len(rows) >= 20
    for file, names in rows:
        attrgetter(*re.findall("`(.*?)`", names))(import_module(f"impl.{file.replace('/', '.')}"))
