"""`tracegen mutants --auto`: how many of the generated mutants are caught, and which survive."""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, TypeVar, get_args

from rich.table import Table

from checker.progress import Progress
from checker.terminal import Terminal, echo_json
from tracegen.core.errors import HarnessError
from tracegen.mutants.auto.attempts import all_attempts, run
from tracegen.mutants.auto.operators import Made, mutants_of
from tracegen.mutants.auto.trying import Result, Trials, Tried, waived
from tracegen.mutants.catalogue import SOURCES, write_mutant
from tracegen.runner.checking import ACCEPTED, REFUSED

ROOMS: Final = ("impl/protocol", "impl/node", "impl/storage", "impl/archive")
Item = TypeVar("Item")


def made_in(modules: Sequence[str]) -> list[Made]:
    """All mutants of these files, or of the files below these directories, tests apart.

    Raises HarnessError if one is missing.
    """
    made = []
    for module in modules or ROOMS:
        place = SOURCES / module
        files = [place] if place.is_file() else sorted(place.rglob("*.py"))
        if not files:
            raise HarnessError(f"--module is {module}; use a file or a directory of the server, such as {ROOMS[0]}")
        for file in (each for each in files if "tests" not in each.relative_to(SOURCES).parts):
            made += mutants_of(str(file.relative_to(SOURCES)), file.read_text(encoding="utf-8"))
    return made


def sample_of(made: Sequence[Made], count: int | None, seed: int) -> list[Made]:
    """A random sample. A larger one includes a smaller one, and changes of the server leave most of it the same."""
    return sorted(made, key=lambda one: random.Random(f"{seed}/{one.name}").random())[:count]


def try_all(modules: Sequence[str], sample: int | None, seed: int, jobs: int, runs: Path, as_json: bool) -> int:
    """Generate mutants, try all or a sample, and list those that survive. Returns the exit code."""
    console = Terminal(stderr=as_json, markup=False)
    made = made_in(modules)
    chosen = sample_of(made, sample, seed)
    trials = Trials([*made_in(()), *made], runs, run)
    attempts = all_attempts()
    with Progress("auto") as progress:
        each_of("attempts of the honest server", trials.measure, attempts, jobs, progress)
        each_of("mutants alone", trials.try_alone, chosen, jobs, progress)
        attempts.sort(key=lambda attempt: trials.honest[attempt].cpu_s)
        each_of("attempts with the survivors", partial(trials.try_together, chosen), attempts, jobs, progress)
    for failed in (each for each in trials.honest.values() if each.finding):
        console.print(f"{failed.attempt} is left out, as the honest server fails it: {failed.finding}")
    tried = [trials.result(one) for one in sorted(chosen, key=lambda one: (one.file, one.line))]
    survivors = [one for one in tried if one.result in ("survived", "not reached")]
    for one in survivors:
        console.print(f"{_named(one.made)}: {one.result}; {_patch(one.made, runs)}")
    for one in (one for one in tried if one.result in ("caught", "hung") and one.made.key in waived()):
        console.print(f"{_named(one.made)}: {one.result}, so delete its argument; {one.why}")
    console.print(_table(made, tried))
    if as_json:
        echo_json(tried)
    return REFUSED if survivors else ACCEPTED


def each_of(what: str, work: Callable[[Item], None], items: Sequence[Item], jobs: int, progress: Progress) -> None:
    """Do the work for each item on `jobs` threads, and report how many are done."""
    with ThreadPoolExecutor(jobs) as pool:
        for done, _ in enumerate(pool.map(work, items), start=1):
            progress.notify(f"{done} of {len(items)} {what}")


def _named(made: Made) -> str:
    return f"{made.file}:{made.line}{made.within and f', within {made.within}'}: {made.what}"


def _patch(made: Made, runs: Path) -> Path:
    """Write a mutant's file, for `--patch` and `--mutant`."""
    write_mutant([made.change], file := runs / f"{made.name}.toml")
    return file


def _table(made: Sequence[Made], tried: Sequence[Tried]) -> Table:
    def package(one: Made) -> str:
        return "/".join(Path(one.file).parts[:2])

    table = Table("package", box=None, pad_edge=False)
    for title in ("made", "tried", *get_args(Result)):
        table.add_column(title, justify="right")
    for name, count in sorted(Counter(map(package, made)).items()):
        results = Counter(one.result for one in tried if package(one.made) == name)
        table.add_row(name, f"{count:,}", str(results.total()), *(str(results[each]) for each in get_args(Result)))
    return table
