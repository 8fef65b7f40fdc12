"""The mutants: each file below `patches/` is one. Users can supply others, in the same format or as unified diffs.

A file states the promise that the mutant breaks; the targets of the simulator that must each catch it, as `target` or
`target/scenario`; optionally the checks of which one must do so, and a scenario that catches it on real nodes; and
what is changed:

    breaks = "a quorum is asked"
    caught_in = ["cluster", "incidents/body-is-lost"]
    caught_by = ["trace", "history"]
    on_real_nodes = "disk-lost"

    [[change]]
    file = "impl/protocol/rejoining.py"
    find = 'return max(group.overlapping(group.write_quorum), min(group.write_quorum, len(group.nodes) - 1))'
    replace = 'return 1'
"""

import re
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import Final, Literal, NamedTuple

import msgspec

from checker.resources import package_directory
from tracegen.core.errors import HarnessError
from tracegen.mutants.start import NotFoundOnce, changed

PATCHES: Final = package_directory("tracegen.mutants") / "patches"
SOURCES: Final = package_directory("tracegen").parent
"""File names in mutants are relative to this directory."""
DIFFS: Final = (".diff", ".patch")
_HUNK: Final = re.compile(r"@@ -\d+(?:,(\d+))? \+\d+(?:,(\d+))? @@")


class SourceChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A text that occurs exactly once in the file, and its replacement."""

    file: str
    find: str
    replace: str


class SourceRange(NamedTuple):
    """The characters of a file that a mutant replaces."""

    file: str
    start: int
    end: int

    def overlaps(self, other: "SourceRange") -> bool:
        return self.file == other.file and self.start < other.end and other.start < self.end


class Mutant(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A deliberate bug. It names a scenario if generated ones rarely or never catch it."""

    change: tuple[SourceChange, ...]
    breaks: str = "(its file does not say)"
    caught_in: tuple[str, ...] = ("cluster",)
    caught_by: tuple[Literal["trace", "history", "run", "harness"], ...] = ("trace", "history", "run")
    on_real_nodes: str = ""

    @property
    def targets(self) -> dict[str, str]:
        """The targets that catch it, each with its scenario, or ""."""
        return {target: scenario for target, _, scenario in (each.partition("/") for each in self.caught_in)}

    @property
    def files(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(change.file for change in self.change))

    def ranges(self) -> list[SourceRange]:
        """Where its changes are in the source."""
        starts = ((each, (SOURCES / each.file).read_text(encoding="utf-8").find(each.find)) for each in self.change)
        return [SourceRange(change.file, start, start + len(change.find)) for change, start in starts]


@cache
def files() -> dict[str, Path]:
    """All mutants that come with the harness, by name."""
    return dict(sorted((file.stem, file) for file in PATCHES.glob("*/*.toml")))


@cache
def names(target: str | None = None) -> tuple[str, ...]:
    """Those that this target of the simulator catches, or all."""
    return tuple(name for name in files() if target is None or target in find(name).targets)


def find(name: str) -> Mutant:
    """The mutant with this name, or in this file. Raises HarnessError if it cannot be used."""
    file = files().get(name)
    if file is None:
        file = Path(name)
        if file.suffix not in (".toml", *DIFFS):
            raise HarnessError(f"no mutant is called {name!r}; there are: {', '.join(names())}")
    try:
        text = file.read_text(encoding="utf-8")
        if file.suffix in DIFFS:
            return Mutant(tuple(of_diff(text)))
        return msgspec.toml.decode(text, type=Mutant)
    except (OSError, ValueError) as error:
        raise HarnessError(f"{file} is not a usable mutant: {error}") from error


def write_mutant(changes: Sequence[SourceChange], file: Path) -> None:
    """Write a file that `find` reads. A JSON string is also one in TOML."""
    lines = []
    for change in changes:
        fields = msgspec.structs.asdict(change).items()
        lines += ["[[change]]\n", *(f"{key} = {msgspec.json.encode(value).decode()}\n" for key, value in fields)]
    file.write_text("".join(lines), encoding="utf-8")


def files_at(place: Path) -> list[Path]:
    """This file, or the mutants in this directory. Raises HarnessError if a directory has none."""
    if not place.is_dir():
        return [place]
    if files := sorted(file for file in place.iterdir() if file.suffix in (".toml", *DIFFS)):
        return files
    raise HarnessError(f"{place} holds no mutant; name files that end in .toml, {' or '.join(DIFFS)}")


def changes_of(mutants: Sequence[str]) -> tuple[SourceChange, ...]:
    """All changes of these mutants. Raises HarnessError unless each text occurs exactly once in its file."""
    changes = tuple(change for name in mutants for change in find(name).change)
    for file, own in groupby(sorted(changes, key=lambda change: change.file), key=lambda change: change.file):
        try:
            changed((SOURCES / file).read_text(encoding="utf-8"), [msgspec.to_builtins(change) for change in own])
        except (OSError, NotFoundOnce) as error:
            raise HarnessError(f"{', '.join(mutants)}: {error}") from error
    return changes


def of_diff(text: str) -> Iterator[SourceChange]:
    """Turns each hunk of a unified diff into a change, context lines included."""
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
        yield SourceChange(file, "".join(before), "".join(after))
