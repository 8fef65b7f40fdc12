"""Which scenario catches which mutant? A scenario is worth its time if it catches one that no cheaper scenario does.

Each mutant is tried in one scenario after another, the cheapest first, until one catches it. Scenarios that never
execute the changed lines cannot, and are passed over. The results are kept, so that a later call goes on from there.
"""

import hashlib
import inspect
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pathlib import Path
from types import CodeType
from typing import Final

import msgspec

from tracegen.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.mutants.auto.attempts import Attempt
from tracegen.mutants.catalogue import SOURCES, Change
from tracegen.mutants.reach import Reach, reaches
from tracegen.scenario import Scenario, find
from tracegen.systems.amberio.watch.findings import By

TRIED: Final = "tried.ndjson"


class Tried(msgspec.Struct, frozen=True):
    """The result of a mutant in a scenario: the checks that caught it. `files` is a digest of both their files."""

    mutant: str
    scenario: str
    files: str
    by: tuple[By, ...]


class Worth(msgspec.Struct, frozen=True):
    """What a scenario is good for: the mutants that it catches and no cheaper one does."""

    scenario: str
    cpu_s: float
    catches: tuple[str, ...]


class Matrix(msgspec.Struct, frozen=True):
    """All results so far. `escaped`: the mutants that no scenario catches. `open`: those not yet tried to the end."""

    scenarios: tuple[Worth, ...]
    escaped: tuple[str, ...]
    open: tuple[str, ...]


Try = Callable[[str, Scenario], tuple[By, ...]]
"""Simulates a scenario with a mutant, and returns the checks that caught it."""


class Trials:
    """The mutants, the scenarios that may catch each, cheapest first, and the results so far."""

    def __init__(self, mutants: Sequence[str], reached: Sequence[Reach], kept: Path) -> None:
        self._reached = sorted(reached, key=lambda reach: reach.cpu_s)
        self._may_catch = {
            mutant: [reach.attempt.scenario for reach in self._reached if _matters(mutant, reach)] for mutant in mutants
        }
        self._file = kept / TRIED
        self._tried: dict[tuple[str, str], Tried] = {}
        if self._file.exists():
            for one in msgspec.json.Decoder(Tried).decode_lines(self._file.read_bytes()):
                if one.files == _digest(one.mutant, one.scenario):
                    self._tried[one.mutant, one.scenario] = one

    def carry_out(self, attempt: Try, end_s: float, notify: Callable[[str], None]) -> None:
        """Try what is left until `end_s`, on the monotonic clock, and keep each result.

        Mutants that few scenarios can catch come first, as these are what makes scenarios differ.
        """
        for mutant, scenarios in sorted(self._may_catch.items(), key=lambda item: (len(item[1]), item[0])):
            while (following := self._following(mutant, scenarios)) is not None:
                if time.monotonic() >= end_s:
                    return
                notify(f"{mutant} in {following}")
                tried = Tried(mutant, following, _digest(mutant, following), attempt(mutant, find(following)))
                self._tried[mutant, following] = tried
                self._file.parent.mkdir(parents=True, exist_ok=True)
                with self._file.open("ab") as file:
                    file.write(msgspec.json.encode(tried) + b"\n")

    def _following(self, mutant: str, scenarios: Sequence[str]) -> str | None:
        """The next scenario in which to try a mutant; None if one has caught it, or none is left."""
        for scenario in scenarios:
            tried = self._tried.get((mutant, scenario))
            if tried is None:
                return scenario
            if tried.by:
                return None
        return None

    def matrix(self) -> Matrix:
        catches: defaultdict[str, list[str]] = defaultdict(list)
        escaped, left = [], []
        for mutant, scenarios in sorted(self._may_catch.items()):
            if self._following(mutant, scenarios) is not None:
                left.append(mutant)
                continue
            caught = next((each for each in scenarios if self._tried[mutant, each].by), None)
            if caught is None:
                escaped.append(mutant)
            else:
                catches[caught].append(mutant)
        worth = tuple(
            Worth(reach.attempt.scenario, reach.cpu_s, tuple(catches[reach.attempt.scenario]))
            for reach in self._reached
        )
        return Matrix(worth, tuple(escaped), tuple(left))


def measured(
    mutants: Sequence[str], scenarios: Sequence[Scenario], kept: Path, end_s: float, notify: Callable[[str], None]
) -> Trials:
    """Measure what each scenario executes and costs, unless that is known, and go on from the results in `kept`.

    Raises HarnessError if time is up before all are measured: only then is it known which is the cheapest.
    """
    files = sorted({file for mutant in mutants for file in catalogue.find(mutant).files})
    attempts = [Attempt(scenario.seed, scenario.name) for scenario in scenarios]
    reached = reaches(files, kept, notify, attempts, end_s)
    if len(reached) < len(attempts):
        raise HarnessError(f"{len(reached)} of {len(attempts)} scenarios are measured so far; go on with --minutes 30")
    return Trials(mutants, reached, kept)


def _digest(mutant: str, scenario: str) -> str:
    """Changes whenever the file of either changes."""
    files = catalogue.PATCHES / f"{mutant}.toml", find(scenario).path
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:12]


def _matters(mutant: str, reach: Reach) -> bool:
    """Does this attempt execute any code that the mutant changes?"""
    for change in catalogue.find(mutant).change:
        lines = _changed_lines(change) & _lines_of_functions(change.file)
        if not lines or lines & reach.lines.get(change.file, frozenset()):
            return True  # code outside functions runs on import
    return False


def _changed_lines(change: Change) -> frozenset[int]:
    """The numbers of the lines that differ, without those around them that only say where."""
    source = (SOURCES / change.file).read_text(encoding="utf-8")
    before, after = change.find.splitlines(), change.replace.splitlines()
    first = source.count("\n", 0, source.index(change.find)) + 1
    same = 0
    while same < min(len(before), len(after)) - 1 and before[same] == after[same]:
        same += 1
    same_at_end = 0
    while same_at_end < min(len(before), len(after)) - same - 1 and before[-1 - same_at_end] == after[-1 - same_at_end]:
        same_at_end += 1
    return frozenset(range(first + same, first + len(before) - same_at_end))


@cache
def _lines_of_functions(file: str) -> frozenset[int]:
    """The lines of a source file that are executed only when a function is called."""

    def codes(code: CodeType) -> Iterator[CodeType]:
        yield code
        for each in code.co_consts:
            if isinstance(each, CodeType):
                yield from codes(each)

    module = compile((SOURCES / file).read_text(encoding="utf-8"), file, "exec")
    functions = [code for code in codes(module) if code.co_flags & inspect.CO_OPTIMIZED]
    return frozenset(line for code in functions for _, _, line in code.co_lines() if line)
