"""`tracegen mutants --everywhere`: whether any run that comes with the harness catches each of the given mutants.

This measures the harness against bugs that others have planted. The mutants share each run (`mutants/groups.py`).
"""

from collections.abc import Mapping, Sequence
from functools import partial

from checker.terminal import Terminal, echo_json
from tracegen.checking import ACCEPTED, REFUSED
from tracegen.mutants import catalogue
from tracegen.mutants.auto.attempts import Attempt, Run, all_attempts, run
from tracegen.mutants.auto.command import each_of
from tracegen.mutants.auto.trying import GROUP_MAX, HONEST_S_MAX, Runner
from tracegen.mutants.catalogue import Mutant
from tracegen.mutants.groups import Group, culprits, grouped
from tracegen.progress import Progress


class Search:
    """`caught` has the first run that failed with a mutant alone, and passes without it. Threads may share it."""

    def __init__(self, mutants: Mapping[str, Mutant], run: Runner) -> None:
        self._mutants = mutants
        self._run = run
        self.caught: dict[str, Run] = {}
        self.accusing: list[Run] = []
        """The runs that the honest server fails, and that therefore catch nothing."""

    def make(self, attempt: Attempt) -> None:
        """Try all mutants that are not caught yet."""
        left = {name: mutant.places() for name, mutant in self._mutants.items() if name not in self.caught}
        is_honest_tried = False
        for group in grouped(left, GROUP_MAX):
            for name, failed in culprits(group, partial(self._fails, attempt)):
                if not is_honest_tried and (accusing := self._fails(attempt, ())):
                    self.accusing.append(accusing)
                    return
                is_honest_tried = True
                self.caught.setdefault(name, failed)

    def _fails(self, attempt: Attempt, group: Group) -> Run | None:
        done = self._run(attempt, [change for name in group for change in self._mutants[name].change], HONEST_S_MAX)
        return done if done.finding else None


def try_everywhere(names: Sequence[str], seeds: Sequence[int], jobs: int, as_json: bool) -> int:
    """Try these mutants in the swarm's `seeds`, then in every other attempt. Returns the exit code.

    Raises HarnessError if a mutant does not fit the source.
    """
    for name in names:
        catalogue.changes_of([name])
    search = Search({name: catalogue.find(name) for name in names}, run)
    attempts = list(dict.fromkeys([*map(Attempt, seeds), *all_attempts()]))
    with Progress("mutants") as progress:
        each_of("runs", search.make, attempts, jobs, progress)
    console = Terminal(stderr=as_json, markup=False)
    for accusing in search.accusing:
        console.print(f"the honest server fails {accusing.attempt}: {accusing.finding}")
    for name in names:
        found = search.caught.get(name)
        console.print(f"{name}: {f'{found.attempt}: {found.finding}' if found else 'NOT CAUGHT'}")
    console.print(f"{len(search.caught)} of {len(names)} caught, in {len(attempts)} runs")
    if as_json:
        echo_json({name: search.caught.get(name) for name in names})
    return ACCEPTED if len(search.caught) == len(names) and not search.accusing else REFUSED
