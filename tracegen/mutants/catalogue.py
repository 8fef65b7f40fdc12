"""The mutants: each file in `patches/` is one. Users can supply others, as files of the same format or unified diffs.

A file states which promise the mutant breaks, which checks must catch it (one of them is enough; by default, any), and
what is changed:

    breaks = "a quorum is asked"
    caught_by = ["trace", "history"]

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
from typing import Final, Literal

import msgspec

from checker.resources import package_directory
from tracegen.core.errors import HarnessError
from tracegen.mutants.groups import Place
from tracegen.mutants.start import NotFoundOnce, changed
from tracegen.systems.amberio.watch.findings import By

Side = By | Literal["crash"]
"""What can catch a mutant: one of the checks of a run, or `tracegen crash`."""
PATCHES: Final = package_directory("tracegen.mutants") / "patches"
SOURCES: Final = package_directory("tracegen").parent
"""File names in mutants are relative to this directory."""
DIFFS: Final = (".diff", ".patch")
_HUNK: Final = re.compile(r"@@ -\d+(?:,(\d+))? \+\d+(?:,(\d+))? @@")


class Change(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A text that occurs exactly once in the file, and its replacement."""

    file: str
    find: str
    replace: str


class Mutant(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A deliberate bug. `caught_by`: at least one of these checks must catch it.

    `scenario` names a scenario that catches it in the simulator, for a mutant that drawn ones rarely or never do.
    """

    change: tuple[Change, ...]
    breaks: str = "(its file does not say)"
    caught_by: tuple[Side, ...] = ("trace", "history", "run", "crash")
    target: str = "cluster"
    scenario: str = ""

    @property
    def files(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(change.file for change in self.change))

    def places(self) -> list[Place]:
        """Where its changes are in the source."""
        starts = ((each, (SOURCES / each.file).read_text(encoding="utf-8").find(each.find)) for each in self.change)
        return [Place(change.file, start, start + len(change.find)) for change, start in starts]


@cache
def files() -> dict[str, Path]:
    """All mutants that come with the harness, by name."""
    return dict(sorted((file.stem, file) for file in PATCHES.glob("*/*.toml")))


@cache
def names(target: str = "cluster") -> tuple[str, ...]:
    """The mutants that this target of the simulator catches."""
    return tuple(name for name in files() if find(name).target == target)


@cache
def seen_by(*sides: Side) -> tuple[str, ...]:
    """The mutants that one of these checks must catch."""
    return tuple(name for name in names() if set(find(name).caught_by) & set(sides))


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
        raise HarnessError(f"{file} is no mutant that can be used: {error}") from error


def write_mutant(changes: Sequence[Change], file: Path) -> None:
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


def changes_of(mutants: Sequence[str]) -> tuple[Change, ...]:
    """All changes of these mutants. Raises HarnessError unless each text occurs exactly once in its file."""
    changes = tuple(change for name in mutants for change in find(name).change)
    for file, own in groupby(sorted(changes, key=lambda change: change.file), key=lambda change: change.file):
        try:
            changed((SOURCES / file).read_text(encoding="utf-8"), [msgspec.to_builtins(change) for change in own])
        except (OSError, NotFoundOnce) as error:
            raise HarnessError(f"{', '.join(mutants)}: {error}") from error
    return changes


def of_diff(text: str) -> Iterator[Change]:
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
                raise ValueError(f"the hunk {hunk[0]} of {file} is not as long as it says")
        yield Change(file, "".join(before), "".join(after))
