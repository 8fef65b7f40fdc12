"""`python -m ci.fuzz [TARGET...]` feeds each fuzz target a million inputs, and prints a line of results for each."""

from typing import Annotated

import typer

from ci.fuzz.engine import at_random, by_coverage, has_atheris
from ci.fuzz.targets import TARGETS

NAMES = ", ".join(target.name for target in TARGETS)


def main(
    targets: Annotated[list[str] | None, typer.Argument(help=f"Of {NAMES}; all by default.")] = None,
    inputs: Annotated[int, typer.Option(help="For each target.")] = 1_000_000,
    seed: Annotated[int, typer.Option(help="The same seed gives the same inputs.")] = 1,
    unguided: Annotated[bool, typer.Option("--unguided", help="Without atheris, even if installed.")] = False,
) -> None:
    """Fuzz the parsers of untrusted input. The exit code is 1 if a parser crashes or hangs."""
    if unknown := set(targets or ()) - {target.name for target in TARGETS}:
        raise typer.BadParameter(f"there is no target {', '.join(sorted(unknown))}; there are {NAMES}")
    guided = has_atheris() and not unguided
    print(f"{inputs:,} inputs each, {'guided by coverage' if guided else 'at random, without atheris'}")
    crashes = 0
    for target in TARGETS:
        if targets and target.name not in targets:
            continue
        if guided:
            fed = by_coverage(target.name, target.seeds, inputs, seed)
        else:
            fed = at_random(target, target.seeds, inputs, seed)
        understood = "" if fed.understood is None else f", {fed.understood:,} understood"
        edges = "" if fed.edges is None else f", {fed.edges:,} edges"
        print(f"{target.name:16} {fed.inputs:10,} inputs in {fed.seconds:6.0f} s{understood}{edges}", flush=True)
        if fed.crash is not None:
            crashes += 1
            print(f"  CRASH {fed.crash}", flush=True)
    raise typer.Exit(1 if crashes else 0)


if __name__ == "__main__":
    typer.run(main)
