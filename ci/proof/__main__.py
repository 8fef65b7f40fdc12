"""The command line of `make proof`."""

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from checker.errors import CannotCheck
from checker.support.resources import specs
from ci.proof import tlapm
from ci.proof.checks import ProofChecker
from ci.proof.sources import RECORD, Proofs


def main(
    modules: Annotated[list[str] | None, typer.Argument(help="The modules to check. The default is all.")] = None,
    mutants: Annotated[bool, typer.Option("--mutants", help="Show instead that spec mutants break them.")] = False,
    timeout: Annotated[float, typer.Option(min=1, help="The solver's seconds for one obligation.")] = 30,
) -> None:
    """Have an installed TLAPS check our proofs, and record the result in spec/proof-runs.csv.

    Example: make proof OPTIONS="BondsProof --timeout 60"

    The exit code is 1 if a step is not proved or a mutant breaks nothing, and 2 if the check could not be made.
    """
    try:
        proofs = Proofs(specs())
        if unknown := [each for each in modules or () if each not in proofs.files]:
            raise CannotCheck(f"there is no proof {unknown[0]!r}; use any of {', '.join(proofs.files)}")
        chosen = [each for each in proofs.files if not modules or each in modules]
        with tempfile.TemporaryDirectory() as scratch:
            checker = ProofChecker(tlapm.locate(), proofs, Path(scratch), timeout)
            checker.check_canary()
            has_passed = (try_mutants if mutants else prove)(checker, proofs, chosen)
    except CannotCheck as error:
        print(f"COULD NOT CHECK: {error}")
        raise typer.Exit(2) from None
    raise typer.Exit(0 if has_passed else 1)


def prove(checker: ProofChecker, proofs: Proofs, modules: Sequence[str]) -> bool:
    """Check and record some modules, print the verdict, and return whether all their steps are proved."""
    failed, total = [], 0
    for module in modules:
        proofs.record(module, checker.solver, run := checker.prove(module))
        if run:
            total += run.obligations
        else:
            failed.append(module)
    print("assumed:", ", ".join(sorted({name for each in modules for name in proofs.assumptions(each)})) or "nothing")
    if failed:
        print(f"NOT PROVED: some steps of {', '.join(failed)}, as listed above")
    elif len(modules) < len(proofs.files):
        print(f"PARTLY CHECKED: {len(modules)} of {len(proofs.files)} modules hold if the lemmas of the others do")
    else:
        print(f"PROVED: all {total:,} obligations of {len(modules)} modules; recorded in spec/{RECORD}")
    return not failed


def try_mutants(checker: ProofChecker, proofs: Proofs, modules: Sequence[str]) -> bool:
    """Try the mutants whose lemmas are in these modules, print the verdict, and return whether each broke its lemma.

    Raises CannotCheck if there is no such mutant.
    """
    known = [pair for spec in sorted(set(map(proofs.spec_of, proofs.files))) for pair in proofs.mutants(spec)]
    results = [checker.is_broken_by(mutant, lemma) for mutant, lemma in known if lemma.module in modules]
    if not results:
        raise CannotCheck(f"no mutant is assigned to a lemma of {', '.join(modules)}; name other modules, or none")
    print(f"{sum(results)} of {len(results)} mutants break their lemma; {len(known) - len(results)} were not tried")
    return all(results)


if __name__ == "__main__":
    typer.run(main)
