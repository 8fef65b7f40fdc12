"""The functions and statements of the server that differ from those of an earlier revision.

Syntax trees are compared, so comments, docstrings and formatting are no change.
"""

import ast
import os
import subprocess
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from difflib import SequenceMatcher
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple, Self

import msgspec

from tracegen.amberio.mutants.catalogue import SourceChange
from tracegen.amberio.mutants.start import changed
from tracegen.amberio.search.aiming.statements import SERVER, Statement, is_of_server, names_in, statements_of
from tracegen.core.errors import HarnessError

RELATED_FILES_MAX: Final = 20
"""A name that occurs in more files than this is too common to relate two statements."""


class ChangedFunction(NamedTuple):
    """A function whose code has changed, or that uses a name whose definition outside functions has changed.

    Attributes:
        changed: The statements that are new, differ, use such a name, or are next to a place where some were removed.
        replaced: The statements of the base revision that are gone, differ, or are next to new ones. Earlier searches
            know only these.
        neighbours: The statements of all functions in the same file.
        related: The statements of any function that use this one's name, or a name that was added or removed here.
    """

    file: str
    name: str
    statements: Sequence[Statement]
    changed: Sequence[Statement]
    replaced: Sequence[Statement]
    neighbours: Sequence[Statement]
    related: Sequence[Statement]


@dataclass
class Change:
    """The difference between the server in a working tree and the server in the commit `base`.

    Attributes:
        unmeasured: The places of the changes that coverage cannot show, such as "impl/a.py:7" for a constant. A file
            that is not Python, or from which a definition or a whole block was removed, has no line.
    """

    base: str
    functions: list[ChangedFunction] = field(default_factory=list)
    unmeasured: list[str] = field(default_factory=list)

    @classmethod
    def since(cls, revision: str, root: Path, mutations: Sequence[SourceChange] = ()) -> Self:
        """Return what has changed in the checkout `root` since it branched off a revision.

        Uncommitted changes, files that Git does not track yet, and the `mutations` of mutants are all included.

        Raises:
            HarnessError: `root` is not a checkout, it lacks the revision, or a changed file has a syntax error.
        """
        if not (root / ".git").exists():
            raise HarnessError(f"--since needs a Git checkout of Amberio, and {root} is none; leave the option out")
        try:
            change = cls(git(root, "merge-base", "--end-of-options", revision, "HEAD").decode().strip())
        except HarnessError as error:
            raise HarnessError(
                f"--since is {revision!r}, but {error}; name a branch or commit whose history has been fetched"
            ) from None
        files = {each.file for each in mutations if each.file.startswith(f"{SERVER}/")}
        files |= _listed(root, "diff", "--name-only", "--no-renames", change.base)
        files |= _listed(root, "ls-files", "--others", "--exclude-standard")
        old = _listed(root, "ls-tree", "-r", "--name-only", change.base)
        before = {
            file: git(root, "show", f"{change.base}:{file}").decode("utf-8-sig", "backslashreplace")
            if file in old
            else ""
            for file in filter(is_of_server, files)
        }
        after = dict.fromkeys(before, "") | server_sources(root)
        for file in before:
            after[file] = changed(after[file], [msgspec.to_builtins(each) for each in mutations if each.file == file])
        change.compare(before, after)
        change.unmeasured += sorted(
            file for file in files if not file.endswith((".py", ".md")) and "/tests/" not in file
        )
        return change

    def compare(self, before: Mapping[str, str], after: Mapping[str, str]) -> None:
        """Add the differences between the earlier sources of the changed files and the present sources of all files."""
        old, new = _Revision({**after, **before}, f" in {self.base:.10}"), _Revision(after)
        redefined = {file: self._compare_definitions(file, old[file][""], new[file][""]) for file in sorted(before)}
        for file in sorted(before):
            edits = (_edits(own, new[file].get(name, ())) for name, own in old[file].items() if name)
            if file not in self.unmeasured and not all(each.witnesses for each in chain(*edits)):
                self.unmeasured.append(file)
        for file, source in sorted(after.items()):
            visible = (own for of, own in redefined.items() if of == file or _imports(source, of))
            names = {name for own in visible for name in own if name in source}
            if file in before or names:
                self.functions += _changed_functions(file, old, new, names)

    def not_executed(self, executed: Set[int]) -> list[str]:
        """Return "file:line" for each changed statement whose id is not in `executed`."""
        return [
            f"{function.file}:{each.node.lineno}"
            for function in self.functions
            for each in function.changed
            if each.id not in executed
        ]

    def _compare_definitions(self, file: str, old: Sequence[Statement], new: Sequence[Statement]) -> set[str]:
        """Note the changed statements outside functions as unmeasured, and return the names that they define."""
        edits = list(_edits(old, new))
        added = [each.node for edit in edits for each in edit.added]
        removed = [each.node for edit in edits for each in edit.removed]
        places = [f"{file}:{node.lineno}" for node in added]
        is_removed = len(removed) > len(added) or _defined(removed) - _defined(added)
        self.unmeasured += [*places, file] if is_removed else places
        return {name for name in _defined(added) if not name.startswith("__")}


def server_sources(root: Path) -> dict[str, str]:
    """Return the source of each of the server's modules, by its path in the checkout `root`."""
    files = (path.relative_to(root).as_posix() for path in (root / SERVER).rglob("*.py") if path.is_file())
    return {
        file: (root / file).read_text("utf-8-sig", "backslashreplace") for file in sorted(files) if is_of_server(file)
    }


def git(root: Path, *arguments: str) -> bytes:
    """Run Git in a checkout, and return its output. Raises `HarnessError` if it fails."""
    try:
        return subprocess.run(["git", *arguments], cwd=root, capture_output=True, check=True).stdout
    except subprocess.CalledProcessError as error:
        raise HarnessError(f"git {arguments[0]} failed: {os.fsdecode(error.stderr).strip() or 'no result'}") from None
    except OSError as error:
        raise HarnessError(f"git cannot be run: {error.strerror}") from None


def _listed(root: Path, command: str, *arguments: str) -> set[str]:
    return set(os.fsdecode(git(root, command, "-z", *arguments, "--", SERVER)).split("\0")) - {""}


class _Revision(dict[str, defaultdict[str, list[Statement]]]):
    """The statements of the server by file and by function. A file is parsed when it is first needed."""

    def __init__(self, sources: Mapping[str, str], where: str = "") -> None:
        self._sources, self._where = sources, where

    def __missing__(self, file: str) -> defaultdict[str, list[Statement]]:
        try:
            tree = ast.parse(self._sources[file])
        except SyntaxError as error:
            raise HarnessError(f"{file}:{error.lineno} has a syntax error{self._where}: {error.msg}") from None
        self[file] = defaultdict(list)
        for each in statements_of(file, tree):
            self[file][each.function].append(each)
        return self[file]

    def in_functions(self, file: str) -> list[Statement]:
        return [each for function, own in self[file].items() if function for each in own]

    def using(self, name: str) -> list[Statement]:
        files = [file for file, source in self._sources.items() if name in source]
        if len(files) > RELATED_FILES_MAX:
            return []
        return [each for file in files for each in self.in_functions(file) if repr(name) in each.text]


class _Edit(NamedTuple):
    """One place at which two revisions differ, like a hunk of a diff.

    `adjacent` has the new revision's statement after that place, and then the one before it, if they exist.
    """

    removed: Sequence[Statement]
    added: Sequence[Statement]
    adjacent: Sequence[Statement]

    @property
    def witnesses(self) -> Sequence[Statement]:
        """The statements whose execution shows that a run has arrived here. A removed block leaves none."""
        return self.added or [each for each in self.adjacent if each.blocks == self.removed[0].blocks][:1]


def _edits(old: Sequence[Statement], new: Sequence[Statement]) -> Iterator[_Edit]:
    earlier, later = ([(each.blocks, each.text) for each in own] for own in (old, new))
    for kind, old_start, old_end, start, end in SequenceMatcher(None, earlier, later, autojunk=False).get_opcodes():
        if kind != "equal":
            yield _Edit(old[old_start:old_end], new[start:end], [*new[end:][:1], *new[:start][-1:]])


def _differing(old: Sequence[Statement], new: Sequence[Statement]) -> list[Statement]:
    """Return the statements of `new` that differ, and for removed ones the nearest statement."""
    return [each for edit in _edits(old, new) for each in edit.witnesses or edit.adjacent[:1]]


def _changed_functions(file: str, old: _Revision, new: _Revision, redefined: Set[str]) -> Iterator[ChangedFunction]:
    for function in filter(None, new[file]):
        earlier, own, name = old[file][function], new[file][function], function.rpartition(".")[2]
        differing, replaced = _differing(earlier, own), _differing(own, earlier)
        found = [each for each in own if each in differing or not redefined.isdisjoint(names_in([each]))]
        if found or name in redefined:
            edited = names_in(differing) ^ names_in(replaced)
            related = [each for used in sorted({name, *edited}) for each in new.using(used)]
            yield ChangedFunction(file, function, own, found or own[:1], replaced, new.in_functions(file), related)


def _imports(source: str, file: str) -> bool:
    package, _, module = file.removesuffix(".py").removesuffix("/__init__").replace("/", ".").rpartition(".")
    return f"{package}.{module} import" in source or (f"{package} import" in source and f"{module}." in source)


def _defined(nodes: Iterable[ast.stmt]) -> set[str]:
    """Return the names of the functions, classes and variables that statements define."""
    names = set()
    for node in nodes:
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                names.add(name)
            case _:
                stored = (each for each in ast.walk(node) if isinstance(each, ast.Name))
                names.update(each.id for each in stored if isinstance(each.ctx, ast.Store))
    return names
