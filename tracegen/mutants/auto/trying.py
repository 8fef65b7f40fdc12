"""Decides which generated mutants are tried in which runs, and keeps the results, so that a later call goes on.

First the honest server makes every attempt with probes. Then each mutant is tried alone where it is most likely to
show. Those that are left share the remaining attempts (`mutants/groups.py`).
"""

import math
import random
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Final, Literal, TypeVar

import msgspec

from checker.resources import package_directory
from tracegen.mutants.auto.attempts import HUNG, Attempt, Run
from tracegen.mutants.auto.operators import Made
from tracegen.mutants.auto.probes import Probe, with_probes
from tracegen.mutants.catalogue import SOURCES, Change, Mutant
from tracegen.mutants.groups import Group, culprits, grouped

WAIVED: Final = package_directory("tracegen.mutants") / "waived"
HONEST_S_MAX: Final = 120.0
HANGS_AFTER_S: Final = 4.0
SLOWER_MAX: Final = 4
"""A run hangs if it takes this many times the processor time of the honest server with probes, plus HANGS_AFTER_S."""
ALONE_MAX: Final = 2
GROUP_MAX: Final = 24

Result = Literal["caught", "hung", "waived", "beyond", "survived", "not reached"]
Runner = Callable[[Attempt, Sequence[Change], float], Run]
Line = TypeVar("Line")


class Tried(msgspec.Struct, frozen=True):
    """The result for a mutant after this many attempts; `why` is the finding, or the argument."""

    made: Made
    result: Result
    attempts: int
    why: str = ""


class Argued(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Mutants of a line that no run can tell from the honest server, or that break no promise, and the reason."""

    code: str
    changes: tuple[str, ...]
    why: str
    within: str = ""


class Entry(msgspec.Struct, frozen=True):
    """A run of the server with these mutants."""

    mutants: Group
    run: Run


@cache
def waived() -> dict[tuple[str, str, str, str], str]:
    """The reason why a mutant may survive, by `Made.key`."""
    packages = (each.read_bytes() for each in WAIVED.glob("*.toml"))
    files = (item for each in packages for item in msgspec.toml.decode(each, type=dict[str, list[Argued]]).items())
    entries = ((file, one) for file, own in files for one in own)
    return {(file, one.within, one.code, what): one.why for file, one in entries for what in one.changes}


def hangs_after_s(honest: Run) -> float:
    """The processor time after which a mutant counts as hung in the attempt of this honest run."""
    return HANGS_AFTER_S + SLOWER_MAX * honest.cpu_s


class Trials:
    """All mutants and their results so far. Threads may call one method at a time with different arguments."""

    def __init__(self, made: Sequence[Made], kept: Path, run: Runner) -> None:
        kept.mkdir(parents=True, exist_ok=True)
        self._made = {one.name: one for one in made}
        self._run = run
        self._honest_file, self._file = kept / "honest.ndjson", kept / "tried.ndjson"
        self._probed: list[Change] = []
        self.honest = {each.attempt: each for each in _read_lines(self._honest_file, Run)}
        self._runs: defaultdict[str, dict[Attempt, Run]] = defaultdict(dict)
        for entry in _read_lines(self._file, Entry):
            self._note(entry)

    def measure(self, attempt: Attempt) -> None:
        """Make an attempt with the honest server and all probes, unless that has been done."""
        if attempt not in self.honest:
            self._probed = self._probed or _probed(list(self._made.values()))
            self.honest[attempt] = self._run(attempt, self._probed, HONEST_S_MAX)
            _append_line(self._honest_file, self.honest[attempt])

    def try_alone(self, made: Made) -> None:
        """Try a mutant in a cheap run where it often makes a difference, then in the run that is most about its module.

        That is the one that reaches the module's rarely used code, and the mutant more often than others do.
        """
        hits = self._hits(made)
        neighbours = [other for other in self._made.values() if other.file == made.file and other.probe]
        rarity = {other.name: 1 / len(reached) for other in neighbours if (reached := self._hits(other))}

        def density(run: Run) -> float:
            return math.log1p(hits[run.attempt]) ** 2 / run.cpu_s

        def focus(run: Run) -> float:
            return density(run) * sum(share for name, share in rarity.items() if name in run.hits)

        for worth in (density, focus) if hits else ():
            untried = [self.honest[each] for each in sorted(hits, key=str) if self._is_open(made, each)]
            if untried and len(self._runs[made.name]) < ALONE_MAX:
                self._fails(max(untried, key=worth).attempt, (made.name,))

    def try_together(self, chosen: Sequence[Made], attempt: Attempt) -> None:
        """Try in this attempt all of these mutants that it may catch, and no earlier one has."""
        left = [made for made in chosen if attempt in self._hits(made) and self._is_open(made, attempt)]
        random.Random(str(attempt)).shuffle(left)  # one mutant may hide another, but not in every attempt
        for group in grouped({made.name: Mutant((made.change,)).places() for made in left}, GROUP_MAX):
            for _ in culprits(group, partial(self._fails, attempt)):
                pass  # `_fails` has kept the result

    def result(self, made: Made) -> Tried:
        """What is known of a mutant. A finding counts for more than an argument."""
        runs = list(self._runs[made.name].values())
        if found := next((run for run in runs if run.finding), None):
            result: Result = "hung" if found.finding == HUNG else "caught"
            return Tried(made, result, len(runs), f"{found.attempt}: {found.finding}")
        if why := waived().get(made.key):
            return Tried(made, "beyond" if why.startswith("Beyond") else "waived", len(runs), why)
        return Tried(made, "survived" if self._hits(made) else "not reached", len(runs))

    def _hits(self, made: Made) -> dict[Attempt, int]:
        """Without the attempts that the honest server fails, which would seem to catch every mutant."""
        passed = (run for run in self.honest.values() if not run.finding)
        return {run.attempt: hits for run in passed if (hits := run.hits.get(made.name, 0) if made.probe else 1)}

    def _is_open(self, made: Made, attempt: Attempt) -> bool:
        """An argument may be wrong, so its mutant is tried like any other."""
        runs = self._runs[made.name]
        return attempt not in runs and not any(run.finding for run in list(runs.values()))

    def _fails(self, attempt: Attempt, group: Group) -> Run | None:
        run = self._run(attempt, [self._made[name].change for name in group], hangs_after_s(self.honest[attempt]))
        if not run.finding or len(group) == 1:
            self._note(Entry(group, run))
            _append_line(self._file, Entry(group, run))
        return run if run.finding else None

    def _note(self, entry: Entry) -> None:
        for name in entry.mutants:
            self._runs[name][entry.run.attempt] = entry.run


def _probed(made: Sequence[Made]) -> list[Change]:
    """Changes that replace whole files by their versions with probes."""
    by_file: defaultdict[str, dict[str, Probe]] = defaultdict(dict)
    for one in made:
        if one.probe is not None:
            by_file[one.file][one.name] = one.probe
    sources = {file: (SOURCES / file).read_text(encoding="utf-8") for file in by_file}
    return [Change(file, source, with_probes(source, by_file[file])) for file, source in sources.items()]


def _read_lines(file: Path, kind: type[Line]) -> list[Line]:
    """The results that are kept in a file; none if it is missing."""
    return msgspec.json.Decoder(kind).decode_lines(file.read_bytes()) if file.exists() else []


def _append_line(file: Path, line: object) -> None:
    """Keep one more result. Threads may share the file."""
    with file.open("ab", buffering=0) as lines:
        lines.write(msgspec.json.encode(line) + b"\n")
