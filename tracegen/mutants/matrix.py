"""Which scenario catches which mutant? A scenario is worth its time if it catches one that no cheaper scenario does.

The scenarios take turns, the cheapest first, with all mutants that are still left. One that catches none of them gets
generated mutants of code that no cheaper one reaches. The results are kept, so that a later call goes on from there.
"""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from tracegen.mutants.auto.attempts import Run
from tracegen.mutants.auto.everywhere import Search
from tracegen.mutants.auto.operators import Made
from tracegen.mutants.auto.trying import Runner, append_line, hangs_after_s, read_lines
from tracegen.mutants.catalogue import Mutant

GROUP_MAX: Final = 64
"""Large, as a scenario never executes most of the mutants that cheaper ones have left."""
GENERATED_MAX: Final = 5


class Worth(msgspec.Struct, frozen=True):
    """What a scenario is good for: the mutants that it catches and no cheaper one does."""

    scenario: str
    cpu_s: float
    catches: tuple[str, ...]


def worths(
    honest: Sequence[Run], written: Mapping[str, Mutant], generated: Sequence[Made], run: Runner, jobs: int, kept: Path
) -> Iterator[Worth]:
    """The worth of each scenario, cheapest first. `honest` has their runs with the probes of the generated mutants."""
    known = {worth.scenario: worth for worth in read_lines(kept, Worth)}
    for measured in sorted(honest, key=lambda each: each.cpu_s):
        if (worth := known.get(measured.attempt.scenario)) is None:
            catches = _written(measured, written, run, jobs) or _generated(measured, generated, run)
            append_line(kept, worth := Worth(measured.attempt.scenario, measured.cpu_s, catches))
        written = {name: mutant for name, mutant in written.items() if name not in worth.catches}
        generated = [made for made in generated if made.name not in measured.hits]
        yield worth


def _written(honest: Run, mutants: Mapping[str, Mutant], run: Runner, jobs: int) -> tuple[str, ...]:
    search = Search(mutants, run, lambda _: None, [honest])
    with ThreadPoolExecutor(jobs) as pool:
        list(pool.map(partial(search.try_group, honest.attempt), search.groups(GROUP_MAX)))
    return tuple(sorted(search.caught))


def _generated(honest: Run, mutants: Sequence[Made], run: Runner) -> tuple[str, ...]:
    reached = [made for made in mutants if made.name in honest.hits and not honest.finding]
    for made in sorted(reached, key=lambda made: -honest.hits[made.name])[:GENERATED_MAX]:
        if run(honest.attempt, [made.change], hangs_after_s(honest)).finding:
            return (f"{made.file}:{made.line} ({made.what})",)
    return ()
