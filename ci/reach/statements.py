"""Statement coverage of the server's functions, measured with coverage.py.

Statements at the level of modules and classes are not counted, because they run on import.
"""

import ast
import os
import shutil
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from unittest.mock import patch

import coverage

SOURCES: Final = Path(__file__).resolve().parents[2] / "impl"
LEFT_OUT: Final = (
    "cli/",
    "components/console",
    "components/lakehouse/catalog_commands.py",
    "components/lakehouse/sharing_commands.py",
    "components/logtier/commands.py",
    "components/volumes/block",
    "components/volumes/commands.py",
    "components/volumes/transfer.py",
    "server/__main__.py",
    "server/cache_command.py",
    "server/cache_keys.py",
    "server/command_line.py",
    "server/doctor/command.py",
    "server/joining.py",
    "server/quickstart.py",
    "server/recover_command.py",
    "server/recover_config.py",
)
"""The command line, the console and the block protocols, which generated runs do not use."""


@contextmanager
def measuring(directory: Path) -> Iterator[None]:
    """Record coverage of the server's code into `directory`, for all Python processes started in the `with` block."""
    settings = directory / "coveragerc"
    settings.write_text(
        f"[run]\nparallel = true\ninclude = {SOURCES}/*\ndata_file = {directory}/lines\npatch = _exit, execv\n"
        "disable_warnings = no-data-collected\n"
    )
    shutil.copy(Path(__file__).with_name("sitecustomize.py"), directory)
    path = os.pathsep.join(filter(None, (str(directory), os.environ.get("PYTHONPATH"))))
    with patch.dict(os.environ, COVERAGE_PROCESS_START=str(settings), PYTHONPATH=path):
        yield


def by_package(directory: Path) -> dict[str, tuple[int, int]]:
    """Return (statements executed, statements in total) for each package, from the coverage data in `directory`.

    Only statements in functions count. A package more than two levels below `impl` is counted with its ancestor.
    """
    measured = coverage.Coverage(data_file=str(directory / "lines"), config_file=False)
    measured.combine([str(directory)], keep=True)
    ran, there = Counter[str](), Counter[str]()
    for file in sorted(SOURCES.rglob("*.py")):
        package = "/".join(file.relative_to(SOURCES).parent.parts[:2])
        if not str(file.relative_to(SOURCES)).startswith(LEFT_OUT) and "tests" not in file.relative_to(SOURCES).parts:
            _, statements, _, missing, _ = measured.analysis2(str(file))
            counted = set(statements).intersection(lines_in_functions(file))
            there[package] += len(counted)
            ran[package] += len(counted.difference(missing))
    return {f"impl/{package}": (ran[package], count) for package, count in sorted(there.items()) if count}


def lines_in_functions(file: Path) -> Iterator[int]:
    """Yield the numbers of the lines that belong to the bodies of a file's functions."""
    for node in ast.walk(ast.parse(file.read_bytes())):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from range(max(node.body[0].lineno, node.lineno + 1), (node.end_lineno or 0) + 1)
