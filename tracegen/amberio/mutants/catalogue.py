"""The catalogue of mutants. Each file in `patches/` has the mutants of one area of the server, one table for each.

A table states the promise that the mutant breaks, and the targets of the simulator that must each catch it, as `target`
or `target/scenario`. It may name the checks of which one must catch it, and a scenario that catches it on real nodes.
Each change replaces a text within one function, class or constant (see `definitions.py`):

    [accept-below-promise]
    breaks = "nothing below a promise is accepted"
    caught_in = ["cluster"]
    caught_by = ["trace", "history"]
    [[accept-below-promise.change]]
    within = "on_accept"
    find = 'if request.ballot < register.promised:'
    replace = 'if False:'

A user's own mutant is a unified diff, or a TOML file that has the keys of one such table at its top level.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Final, Literal, NamedTuple

import msgspec

from checker.errors import CannotCheck
from checker.support.resources import package_directory
from checker.support.text import read_text, read_toml
from tracegen.amberio.mutants.definitions import locate
from tracegen.amberio.mutants.start import NotFoundOnce, offset_of
from tracegen.core.errors import HarnessError

PATCHES: Final = package_directory("tracegen.amberio.mutants") / "patches"
SOURCES: Final = package_directory("tracegen").parent
"""The directory to which the file names in mutants are relative."""
DIFFS: Final = (".diff", ".patch")
_HUNK: Final = re.compile(r"@@ -\d+(?:,(\d+))? \+\d+(?:,(\d+))? @@")


class SourceChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A text in the server's source, and its replacement.

    The text must occur exactly once in the definition whose qualified name is `within`. Diffs and generated mutants
    name a `file` instead. `offset` is the position of the text in its file, in characters; `located` sets it.
    """

    find: str
    replace: str
    within: str = ""
    file: str = ""
    offset: int | None = None

    def __post_init__(self) -> None:
        if bool(self.within) == bool(self.file):
            raise ValueError("a change needs either `within`, the qualified name of a function, or `file`")

    def place(self) -> "SourceRange":
        """Return the file and character range of the text that this change replaces.

        Raises:
            HarnessError: The text does not occur exactly once in the current source.
        """
        if self.within:
            file, offset = locate(SOURCES, self.within, self.find)
        else:
            try:
                source = (SOURCES / self.file).read_text(encoding="utf-8")
                file, offset = self.file, offset_of(source, msgspec.to_builtins(self))
            except (OSError, NotFoundOnce) as error:
                raise HarnessError(str(error)) from error
        return SourceRange(file, offset, offset + len(self.find))

    def located(self) -> "SourceChange":
        """Return a copy of this change that names its file and offset, as `start.py` requires.

        Raises:
            HarnessError: The text does not occur exactly once in the current source.
        """
        place = self.place()
        return SourceChange(self.find, self.replace, file=place.file, offset=place.start)


class SourceRange(NamedTuple):
    """The range of characters in a source file that a mutant replaces. `end` is exclusive."""

    file: str
    start: int
    end: int

    def overlaps(self, other: "SourceRange") -> bool:
        return self.file == other.file and self.start < other.end and other.start < self.end


class Mutant(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A deliberate bug in the server, and where the harness is expected to catch it.

    Attributes:
        change: The replacements in the source that introduce the bug.
        breaks: The guarantee that the bug violates.
        caught_in: The simulator targets that must each catch the bug, as "target" or "target/scenario". A scenario is
            named if generated scenarios rarely or never catch the bug. A profile is written as in "cluster:cache".
        caught_by: The checks of which at least one must catch the bug.
        on_real_nodes: A scenario that catches the bug on real nodes, or "".
    """

    change: tuple[SourceChange, ...]
    breaks: str = "(its file does not say)"
    caught_in: tuple[str, ...] = ("cluster",)
    caught_by: tuple[Literal["trace", "history", "run", "harness"], ...] = ("trace", "history", "run")
    on_real_nodes: str = ""

    @property
    def targets(self) -> dict[str, str]:
        """A mapping from each simulator target that must catch the mutant to its scenario, or to "" if it has none."""
        return {target: scenario for target, _, scenario in (each.partition("/") for each in self.caught_in)}

    def ranges(self) -> list[SourceRange]:
        """Return where the mutant's changes are in the source. Raises HarnessError if one does not apply."""
        return [change.place() for change in self.change]


@cache
def built_in() -> Mapping[str, Mutant]:
    """Return all mutants that come with the harness, by name. Raises HarnessError if a file is invalid."""
    mutants: dict[str, Mutant] = {}
    for file in sorted(PATCHES.glob("*.toml")):
        try:
            own = msgspec.convert(read_toml(file), dict[str, Mutant])
        except ValueError as error:
            raise HarnessError(f"{file} is not a valid file of mutants: {error}") from error
        if repeated := own.keys() & mutants.keys():
            raise HarnessError(f"{file}: another area has a mutant called {min(repeated)!r}, too; rename one of them")
        mutants |= own
    return dict(sorted(mutants.items()))


def names(target: str | None = None) -> tuple[str, ...]:
    """Return the names of the built-in mutants that a target of the simulator catches, or the names of all."""
    return tuple(name for name, mutant in built_in().items() if target is None or target in mutant.targets)


def find(name: str) -> Mutant:
    """Return the built-in mutant with this name, or the mutant in this file. Raises HarnessError if there is none."""
    file = Path(name)
    if file.suffix not in (".toml", *DIFFS):
        if name not in built_in():
            raise HarnessError(f"no mutant is called {name!r}; there are: {', '.join(names())}")
        return built_in()[name]
    try:
        if file.suffix in DIFFS:
            return Mutant(tuple(of_diff(read_text(file))))
        return msgspec.convert(read_toml(file), Mutant)
    except (CannotCheck, ValueError) as error:
        raise HarnessError(f"{file} is not a usable mutant: {error}") from error


def write_mutant(changes: Sequence[SourceChange], file: Path) -> None:
    """Write source changes to a TOML file that `find` can load as a mutant.

    Values are encoded as JSON, because a JSON string is also a TOML string.
    """
    lines = []
    for change in changes:
        fields = msgspec.to_builtins(change).items()
        lines += ["[[change]]\n", *(f"{key} = {msgspec.json.encode(value).decode()}\n" for key, value in fields)]
    file.write_text("".join(lines), encoding="utf-8")


def files_at(place: Path) -> list[Path]:
    """Return the sorted mutant files (.toml, .diff, .patch) in a directory, or `[place]` if it is not a directory.

    Raises:
        HarnessError: The directory contains no mutant file.
    """
    if not place.is_dir():
        return [place]
    if files := sorted(file for file in place.iterdir() if file.suffix in (".toml", *DIFFS)):
        return files
    raise HarnessError(f"{place} holds no mutant; name files that end in .toml, {' or '.join(DIFFS)}")


def changes_of(mutants: Sequence[str]) -> tuple[SourceChange, ...]:
    """Return the source changes, with files and offsets, of mutants that are given by name or by file path.

    Raises:
        HarnessError: A mutant does not exist, or does not apply to the current source.
    """
    changes: list[SourceChange] = []
    for name in mutants:
        written = find(name).change
        try:
            changes += [change.located() for change in written]
        except HarnessError as error:
            raise HarnessError(f"{name}: {error}") from error
    return tuple(changes)


def of_diff(text: str) -> Iterator[SourceChange]:
    """Yield a source change for each hunk of a unified diff. The change's texts include the context lines.

    Raises:
        ValueError: A hunk does not have the length that its header declares.
    """
    lines = iter(text.splitlines(keepends=True))
    file = ""
    for line in lines:
        if line.startswith("+++ "):
            file = line[4:].split("\t")[0].strip().removeprefix("b/")
        if (hunk := _HUNK.match(line)) is None:
            continue
        before, after = [], []
        left = [int(count or 1) for count in hunk.groups()]
        while left != [0, 0]:
            sign, rest = (line := next(lines, " "))[0], line[1:]
            if sign in " -\n":
                before.append(rest or "\n")
                left[0] -= 1
            if sign in " +\n":
                after.append(rest or "\n")
                left[1] -= 1
            if min(left) < 0 or sign not in " -+\\\n":
                raise ValueError(f"the hunk {hunk[0]} of {file} does not match its declared length")
        yield SourceChange("".join(before), "".join(after), file=file)
