"""Finds for each scenario a mutant of its own: one that it catches, and no cheaper scenario does.

Trying every mutant in every scenario would take weeks, and one witness is enough. Generated mutants come first, as
their probes rule out most cheaper scenarios without a run. Scenarios that are left get the mutants written for them.
Those share their runs in the cheaper scenarios, where one may hide another, and so be credited to a dearer one.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from tracegen.mutants.auto.attempts import HUNG, Run
from tracegen.mutants.auto.operators import Made
from tracegen.mutants.auto.trying import Entry, Runner, append_line, argued, hangs_after_s, read_lines
from tracegen.mutants.catalogue import Mutant
from tracegen.mutants.groups import Group, culprits, grouped

CANDIDATES_MAX: Final = 4
"""The generated mutants that are tried in one scenario."""
RIVALS_MAX: Final = 12
"""A generated mutant is no candidate if more cheaper scenarios than this reach it, as each of them costs a run."""
GROUP_MAX: Final = 64
"""Large, as a scenario never executes most of the mutants that were written for others."""


class Worth(msgspec.Struct, frozen=True):
    """A scenario and the mutants of its own that were found; `accusation` is its finding with the honest server."""

    scenario: str
    cpu_s: float
    catches: tuple[str, ...]
    accusation: str = ""


class Matrix:
    """The search: call `nominate` for all of `scenarios`, then `contest`, then `worth`. Threads may share each stage.

    `honest` has the scenarios' runs with probes. Every run is kept in the file `kept`, and never made twice.
    """

    def __init__(
        self, honest: Sequence[Run], written: Mapping[str, Mutant], generated: Sequence[Made], run: Runner, kept: Path
    ) -> None:
        self.scenarios = sorted(honest, key=lambda each: each.cpu_s)
        self._written = written
        self._generated = [made for made in generated if made.key not in argued()]
        self._mutants = {**written, **{made.name: Mutant((made.change,)) for made in generated}}
        self._run, self._kept = run, kept
        self._runs = {(entry.run.attempt, entry.mutants): entry.run for entry in read_lines(kept, Entry)}
        self._witnesses: dict[str, Made] = {}
        self._catchers: dict[str, list[Run]] = {}
        """The written mutants that were nominated, and the scenarios that are known to catch each."""

    def nominate(self, scenario: Run) -> None:
        """Look for a generated mutant of its own; failing that, note the written ones that it catches."""
        if scenario.finding:
            return
        for made in self._candidates(scenario):
            alone, rivals = (made.name,), self._rivals(scenario, made)
            if self._shows(scenario, made.name) and not any(self._fails(rival, alone) for rival in rivals):
                self._witnesses[scenario.attempt.scenario] = made
                return
        for name, mutant in self._written.items():
            if mutant.shown_by == scenario.attempt.scenario and self._shows(scenario, name):
                self._catchers[name] = [scenario]

    def contest(self, scenario: Run) -> None:
        """Take over the written mutants of dearer scenarios that this one catches, too."""
        if scenario.finding:
            return
        dearer = {name for name in self._catchers if self._owner(name).cpu_s > scenario.cpu_s}
        known = {names: run.finding for (at, names), run in self._runs.copy().items() if at == scenario.attempt}
        dearer.difference_update(*(names for names, finding in known.items() if not finding))
        caught = {name for name in dearer if (name,) in known}
        for group in grouped({name: self._written[name].places() for name in sorted(dearer - caught)}, GROUP_MAX):
            caught.update(name for name, _ in culprits(group, partial(self._fails, scenario)))
        for name in caught:
            self._catchers[name].append(scenario)

    def worth(self, scenario: Run) -> Worth:
        name = scenario.attempt.scenario
        owned = (mutant for mutant in self._catchers if self._owner(mutant) is scenario)
        catches = sorted(mutant for mutant in owned if self._shows(scenario, mutant))
        if made := self._witnesses.get(name):
            catches.append(f"{made.file}:{made.line} ({made.what})")
        return Worth(name, scenario.cpu_s, tuple(catches), scenario.finding)

    def _owner(self, mutant: str) -> Run:
        return min(self._catchers[mutant], key=lambda each: each.cpu_s)

    def _rivals(self, scenario: Run, made: Made) -> list[Run]:
        """The cheaper scenarios in which the mutant makes a difference, those first where it does so most often."""
        cheaper = (each for each in self.scenarios if each.cpu_s < scenario.cpu_s and not each.finding)
        return sorted((each for each in cheaper if made.name in each.hits), key=lambda each: -each.hits[made.name])

    def _candidates(self, scenario: Run) -> list[Made]:
        """The mutants with the greatest share of their hits here, from as many files as possible."""
        shares: dict[Made, float] = {}
        for made in (made for made in self._generated if made.name in scenario.hits):
            if len(rivals := self._rivals(scenario, made)) <= RIVALS_MAX:
                elsewhere = sum(rival.hits[made.name] for rival in rivals)
                shares[made] = scenario.hits[made.name] / (scenario.hits[made.name] + elsewhere) / (1 + len(rivals))
        seen: defaultdict[str, int] = defaultdict(int)
        for made in sorted(shares, key=lambda made: (-shares[made], -scenario.hits[made.name])):
            seen[made.file] += 1
            shares[made] /= seen[made.file]
        return sorted(shares, key=lambda made: -shares[made])[:CANDIDATES_MAX]

    def _shows(self, scenario: Run, mutant: str) -> bool:
        """A run that was stopped is no witness: the machine may have been busy."""
        failed = self._fails(scenario, (mutant,))
        return failed is not None and failed.finding != HUNG

    def _fails(self, scenario: Run, group: Group) -> Run | None:
        if (run := self._runs.get((scenario.attempt, group))) is None:
            changes = [change for name in group for change in self._mutants[name].change]
            run = self._runs[scenario.attempt, group] = self._run(scenario.attempt, changes, hangs_after_s(scenario))
            append_line(self._kept, Entry(group, run))
        return run if run.finding else None
