"""`tracegen mutants --everywhere`: whether any run that comes with the harness catches each of the given mutants.

This measures the harness against bugs that others have planted. The mutants share each run (`mutants/groups.py`).
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from checker.progress import Progress
from checker.terminal import Terminal, echo_json
from tracegen.mutants import catalogue
from tracegen.mutants.auto.attempts import HUNG, Attempt, Run, all_attempts, run
from tracegen.mutants.auto.command import each_of
from tracegen.mutants.auto.trying import GROUP_MAX, HONEST_S_MAX, Runner, hangs_after_s
from tracegen.mutants.catalogue import Mutant
from tracegen.mutants.groups import Group, culprits, grouped
from tracegen.runner.checking import ACCEPTED, REFUSED

USUAL_S_MAX: Final = 20.0
"""Processor time that is enough for most attempts. A mutant that hangs costs this much in each group that has it."""


class Search:
    """`caught` has the first run that failed with a mutant alone, and passes without it. Threads may share it."""

    def __init__(self, mutants: Mapping[str, Mutant], run: Runner, report: Callable[[str], object]) -> None:
        self._report = report
        self._honest: dict[Attempt, Run] = {}
        self._mutants = mutants
        self._run = run
        self.caught: dict[str, Run] = {}

    @property
    def accusing(self) -> list[Run]:
        """The runs that the honest server fails, and that therefore catch nothing."""
        return [each for each in self._honest.values() if each.finding]

    def make(self, attempt: Attempt) -> None:
        """Try all mutants that are not caught yet."""
        left = {name: mutant.places() for name, mutant in self._mutants.items() if name not in self.caught}
        for group in grouped(left, GROUP_MAX):
            self._try_group(attempt, group)

    def _try_group(self, attempt: Attempt, group: Group) -> None:
        """Try these mutants together, and apart if that fails."""
        for name, failed in culprits(group, partial(self._fails, attempt)):
            if self._honest_run(attempt).finding:
                return
            if self.caught.setdefault(name, failed) is failed:
                self._report(f"{name}: {attempt}: {failed.finding}")

    def _honest_run(self, attempt: Attempt) -> Run:
        """Made only once something has failed."""
        if attempt not in self._honest:
            self._honest[attempt] = self._run(attempt, (), HONEST_S_MAX)
        return self._honest[attempt]

    def _fails(self, attempt: Attempt, group: Group) -> Run | None:
        changes = [change for name in group if name not in self.caught for change in self._mutants[name].change]
        if not changes:
            return None  # another thread has caught them meanwhile
        done = self._run(attempt, changes, USUAL_S_MAX)
        if done.finding == HUNG and (cpu_s_max := hangs_after_s(self._honest_run(attempt))) > USUAL_S_MAX:
            done = self._run(attempt, changes, cpu_s_max)
        return done if done.finding else None


def try_everywhere(names: Sequence[str], seeds: Sequence[int], jobs: int, as_json: bool) -> int:
    """Try these mutants in the swarm's `seeds`, then in every other attempt. Returns the exit code.

    Raises HarnessError if a mutant does not fit the source.
    """
    for name in names:
        catalogue.changes_of([name])
    console = Terminal(stderr=as_json, markup=False)
    search = Search({name: catalogue.find(name) for name in names}, run, console.print)
    attempts = list(dict.fromkeys([*map(Attempt, seeds), *all_attempts()]))
    with Progress("mutants") as progress:
        each_of("runs", search.make, attempts, jobs, progress)
    for accusing in search.accusing:
        console.print(f"the honest server fails {accusing.attempt}: {accusing.finding}")
    for name in (name for name in names if name not in search.caught):
        console.print(f"{name}: NOT CAUGHT")
    console.print(f"{len(search.caught)} of {len(names)} caught, in {len(attempts)} runs")
    if as_json:
        echo_json({name: search.caught.get(name) for name in names})
    return ACCEPTED if len(search.caught) == len(names) and not search.accusing else REFUSED
