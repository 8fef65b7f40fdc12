"""The options that several commands share. Each has the same name and meaning everywhere."""

import os
import re
from pathlib import Path
from typing import Annotated, Final

import typer

from checker.errors import CannotCheck
from checker.support.text import read_text
from tracegen.core.errors import HarnessError
from tracegen.core.scenario import OVERLAP_MAX

RUNS: Final = Path("runs")
CORES: Final = os.cpu_count() or 1
SEEDS_MAX: Final = 100_000

Seed = Annotated[
    int | None, typer.Option("--seed", min=0, metavar="N", help="Use this random seed instead of the scenario's own.")
]
Seeds = Annotated[
    str | None,
    typer.Option(
        "--seeds", metavar="SEEDS", help="Run these seeds: one (7), a range (1..2000), or those in a file (@FILE)."
    ),
]
Backend = Annotated[
    str,
    typer.Option(
        "--backend",
        metavar="NAME",
        help="Run the nodes as local processes (process), in containers (docker) or simulated (sim).",
    ),
]
SystemBackend = Annotated[
    str | None,
    typer.Option(
        "--backend",
        metavar="NAME",
        help="Run the nodes as local processes (process), in containers (docker) or simulated (sim).",
        show_default="the plug-in's choice",
    ),
]
SystemName = Annotated[
    str | None,
    typer.Option(
        "--system", metavar="PLUGIN", help="Test the system of this plug-in: a name, a folder, or a .py or .toml file."
    ),
]
Options = Annotated[list[str] | None, typer.Option("--set", metavar="NAME=VALUE", help="Set an option of the plug-in.")]
FILES_HELP: Final = "Let the faults bit_flip, truncate and rollback damage these files of the data directory."
OVERLAP_HELP: Final = "Let this many faults be active at once."
Files = Annotated[
    str, typer.Option("--files", metavar="GLOB", help=FILES_HELP, show_default="the plug-in's data_files")
]
Overlap = Annotated[int, typer.Option("--overlap", min=1, max=OVERLAP_MAX, metavar="N", help=OVERLAP_HELP)]
Keep = Annotated[bool, typer.Option("--keep", help="Keep the nodes' disks in the run directory.")]
Runs = Annotated[Path, typer.Option("--runs", metavar="DIR", help="Create the directories of runs in this directory.")]
Jobs = Annotated[
    int | None,
    typer.Option(
        "--jobs",
        min=1,
        max=256,
        metavar="N",
        help="Run this many processes in parallel.",
        show_default="one for each core",
    ),
]
AsJson = Annotated[bool, typer.Option("--json", help="Print JSON and nothing else.")]
Mutants = Annotated[
    list[str] | None,
    typer.Option(
        "--mutant", metavar="MUTANT", help="Give the server this bug: a mutant's name, its TOML file, or a diff."
    ),
]
Trusted = Annotated[
    list[str] | None,
    typer.Option("--mutant", metavar="FILE", help="Trust this mutant file of the run, which is executed as code."),
]


def parse_options(assignments: list[str] | None, mutants: list[str] | None = None) -> dict[str, str]:
    """Return a plug-in's options by name, from the values of `--set NAME=VALUE` and `--mutant`.

    The mutants become the option "mutant", one on each line. Raises HarnessError if an assignment has no "=", or
    if an option is given two values.
    """
    options = {"mutant": "\n".join(mutants)} if mutants else {}
    for each in assignments or ():
        name, equals, value = each.partition("=")
        if not equals:
            raise HarnessError("a value of --set has no '='; use NAME=VALUE")
        if options.setdefault(name, value) != value:
            raise HarnessError(f"the option {name} is given two values, but only one can be tested; leave one out")
    return options


def parse_faults(text: str | None) -> list[str] | None:
    """Split the value of `--faults` into names. Return [] for "none", and None if the option was not given."""
    if text is None:
        return None
    if not (kinds := text.replace(",", " ").split()):  # as from a variable that is not set
        raise HarnessError("the list after --faults or --when is empty; name some, or write none")
    return [kind for kind in kinds if kind != "none"]


def parse_seeds(text: str | None) -> tuple[int, ...]:
    """Return the seeds that `7`, `1..50` (inclusive) or `@FILE` stands for, or no seeds for None.

    Raises HarnessError if the text or the file is invalid.
    """
    if text is None:
        return ()
    if text.startswith("@"):
        return read_seeds(Path(text[1:]))
    found = re.fullmatch(r"(\d{1,9})(?:\.\.(\d{1,9}))?", text)
    if found is None:
        raise HarnessError(f"--seeds is {text!r}; use a number such as 7, or a range such as 1..50")
    first, last = int(found[1]), int(found[2] or found[1])
    if not first <= last < first + SEEDS_MAX:
        raise HarnessError(f"--seeds is {text!r}; use an ascending range, with {SEEDS_MAX:,} seeds at most")
    return tuple(range(first, last + 1))


def read_seeds(file: Path) -> tuple[int, ...]:
    """Return the seeds in a file that has one on each line, in order and without duplicates.

    Raises HarnessError if the file is unreadable, empty, too long, or not a list of numbers.
    """
    try:
        words = read_text(file).split()
    except CannotCheck as error:
        raise HarnessError(f"{error}; `tracegen sim --rank FILE` writes one") from None
    if not 0 < len(words) <= SEEDS_MAX or not all(re.fullmatch(r"[0-9]{1,9}", word) for word in words):
        raise HarnessError(f"{file} is not a list of seeds; write 1 to {SEEDS_MAX:,} numbers, one on each line")
    return tuple(dict.fromkeys(map(int, words)))
