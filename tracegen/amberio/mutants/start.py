"""Runs a Python program with changes to its source, which are applied on import: this is how a node gets a mutant.

    python start.py CHANGES.json -m impl.server --config config.yaml
    python start.py CHANGES.json program.py ARGUMENT...

CHANGES.json is a list of objects with `file` (the end of a source file's path), `find`, `replace`, and optionally the
`offset` of the text. This file uses only the standard library, as containers get it without the rest of the harness.
"""

import importlib.abc
import importlib.machinery
import json
import runpy
import sys
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, Final


class NotFoundOnce(ImportError):
    """A text to be replaced is missing from its file, or occurs more than once."""


def offset_of(source: str, change: Mapping[str, Any]) -> int:
    """Return the character offset in `source` of the text `change["find"]`.

    The result is `change["offset"]` if that is given and the text is there. Otherwise the text must be unique.

    Raises:
        NotFoundOnce: The text is not at the given offset, and does not occur exactly once.
    """
    if "offset" in change and source.startswith(change["find"], change["offset"]):
        return int(change["offset"])
    if (count := source.count(change["find"])) != 1:
        raise NotFoundOnce(
            f"{change['file']} has this text {count} times, not once; a change must name its place exactly:\n"
            f"{change['find']}"
        )
    return source.index(change["find"])


def changed(source: str, changes: Sequence[Mapping[str, Any]]) -> str:
    """Return the source with each change's "find" text replaced by its "replace" text.

    All texts are located in the original source, before any replacement.

    Raises:
        NotFoundOnce: A text is missing or ambiguous.
    """
    places = [(offset_of(source, change), change["find"], change["replace"]) for change in changes]
    for at, find, replacement in sorted(places, reverse=True):
        source = source[:at] + replacement + source[at + len(find) :]
    return source


@lru_cache(maxsize=1024)
def compiled(source: str, path: str) -> CodeType:
    """Compile a module's source without its assertions, and cache the result.

    An assertion that stopped a deliberate bug would hide whether the harness can catch that bug.
    """
    return compile(source, path, "exec", dont_inherit=True, optimize=1)


class _Loader(importlib.machinery.SourceFileLoader):
    """An import loader that applies changes to one source file. It neither reads nor writes cached bytecode."""

    def __init__(self, name: str, path: str, changes: Sequence[Mapping[str, Any]]) -> None:
        super().__init__(name, path)
        self._changes = changes

    def get_source(self, fullname: str) -> str:
        return changed(super().get_source(fullname) or "", self._changes)

    def get_code(self, fullname: str) -> CodeType:
        return compiled(self.get_source(fullname), self.path)


class _Finder(importlib.abc.MetaPathFinder):
    """An import hook that uses `_Loader` for changed modules, and for modules with assertions in their packages."""

    def __init__(self, changes: Sequence[Mapping[str, Any]]) -> None:
        self._changes = changes
        paths = [Path(change["file"]) for change in changes]
        self._names = {path.parent.name if path.stem == "__init__" else path.stem for path in paths}
        self._packages = {path.parts[0] for path in paths}

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> importlib.machinery.ModuleSpec | None:
        is_of_program = fullname.partition(".")[0] in self._packages and "tests" not in fullname.split(".")
        if not is_of_program and fullname.rpartition(".")[2] not in self._names:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            spec = finder.find_spec(fullname, path, target)
            if spec is not None:
                origin = f"/{spec.origin}"
                own = [change for change in self._changes if origin.endswith(f"/{change['file']}")]
                if spec.origin and (own or (is_of_program and _asserts(spec.origin))):
                    spec.loader = _Loader(fullname, spec.origin, own)
                return spec
        return None


def _asserts(file: str) -> bool:
    """Return whether a file may contain an assertion. Unchanged modules without one can use their cached bytecode."""
    return file.endswith(".py") and b"assert " in Path(file).read_bytes()


def install(changes: Sequence[Mapping[str, Any]]) -> None:
    """Apply the changes to all modules that this process imports from now on."""
    sys.meta_path.insert(0, _Finder(changes))


def main() -> None:
    """Install the changes that the first argument names, and run the module or script in the remaining arguments."""
    _, file, *program = sys.argv
    install(json.loads(Path(file).read_text(encoding="utf-8")))
    is_module = program[0] == "-m"
    sys.argv = program[1:] if is_module else program
    sys.path[0] = str(Path.cwd() if is_module else Path(program[0]).resolve().parent)
    if is_module:
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
    else:
        runpy.run_path(sys.argv[0], run_name="__main__")


PROGRAM: Final = Path(__file__).resolve()

if __name__ == "__main__":
    main()
