"""The checks of `make proof`: false statements must fail, the proofs must pass, and spec mutants must break them.

tlapm works on a temporary copy of the modules, so it cannot use the cached results of an earlier run.
"""

import os
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import date
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.specs.modelcheck.model import SpecMutant, changed_module
from checker.tla.libraries import write_modules
from ci.proof.sources import Lemma, ProofRun, Proofs
from ci.proof.tlapm import DEFAULT_TIMEOUT_S, WHERE_TO_GET, Obligation, Tlapm

PROGRESS_EVERY_S: Final = 10
FALSE_STATEMENTS: Final = (
    r"{CHOOSE n \in Nat : TRUE} = Nat OBVIOUS",  # tlapm issue 200, in releases up to 1.5.0
    r"[[n \in Nat |-> n] EXCEPT ![1] = 2] = [n \in Nat |-> n] OBVIOUS",  # like issue 201, in early pre-releases of 1.6
)


class ProofChecker:
    """Runs tlapm on a copy of the proofs in the empty folder `scratch`, and prints progress and failures.

    `timeout_s` is the time for the SMT solver on one obligation. All methods raise CannotCheck if tlapm fails.
    """

    def __init__(self, tlapm: Tlapm, proofs: Proofs, scratch: Path, timeout_s: float) -> None:
        self.solver = tlapm.solver
        self._tlapm = tlapm
        self._proofs = proofs
        self._scratch = write_modules(proofs.texts, scratch)
        self._timeout_s = timeout_s

    def check_canary(self) -> None:
        """Raise CannotCheck unless tlapm fails to prove each of a few false statements."""
        lines = ["---- MODULE Canary ---- EXTENDS Integers", *(f"THEOREM {each}" for each in FALSE_STATEMENTS), "===="]
        (canary := self._scratch / "Canary.tla").write_text("\n".join(lines))
        failed = {each.line for each in self._tlapm.prove(canary, DEFAULT_TIMEOUT_S) if not each.is_proved}
        if len(failed) < len(FALSE_STATEMENTS):
            raise CannotCheck(f"tlapm {self._tlapm.version} proves a false statement; {WHERE_TO_GET}")
        print(f"tlapm {self._tlapm.version} with {self.solver} fails to prove false statements, as it must", flush=True)

    def prove(self, module: str) -> ProofRun | None:
        """Check all proofs in one module, and return the record of that run, or None if a step is not proved."""
        copy, began_cpu_s = self._scratch / f"{module}.tla", _cpu_s()
        problems = [(module, line, "this step has no proof") for line in self._tlapm.steps_without_proof(copy)]
        problems += self._proofs.unchecked_parts(module)
        results = list(_with_progress(module, self._tlapm.prove(copy, self._timeout_s)))
        problems += [(module, each.line, f"not proved ({each.reason})") for each in results if not each.is_proved]
        for name, line, problem in sorted(problems):
            print(f"{self._place(name, line)}: {problem}", flush=True)
        if problems:
            return None
        total, cpu_s = results[0].total, round(_cpu_s() - began_cpu_s)
        print(f"{module}: all {total} obligations are proved ({cpu_s} s of CPU)", flush=True)
        return ProofRun(
            module, self._proofs.digest(module), total, cpu_s, self._tlapm.version, self.solver, date.today()
        )

    def is_broken_by(self, mutant: SpecMutant, lemma: Lemma) -> bool:
        """Return whether a lemma's proof fails with a mutant. Raises CannotCheck if it also fails without it."""
        if failure := self._first_failure(lemma):
            raise CannotCheck(f"{self._place(lemma.module, failure.line)}: not proved even without a mutant")
        write_modules({mutant.module: changed_module([self._scratch], mutant)}, self._scratch)
        failure = self._first_failure(lemma)
        write_modules({mutant.module: self._proofs.texts[mutant.module]}, self._scratch)
        place = self._place(lemma.module, failure.line if failure else lemma.lines[0])
        print(f"{place}: {mutant.name} {'breaks' if failure else 'DOES NOT BREAK'} {lemma.name}", flush=True)
        return failure is not None

    def _first_failure(self, lemma: Lemma) -> Obligation | None:
        with closing(self._tlapm.prove(self._scratch / f"{lemma.module}.tla", self._timeout_s, lemma.lines)) as results:
            return next((each for each in results if not each.is_proved), None)

    def _place(self, module: str, line: int) -> str:
        file = next(self._proofs.specs.rglob(f"{module}.tla"))
        return f"{os.path.relpath(file)}:{line}"


def _with_progress(module: str, results: Iterator[Obligation]) -> Iterator[Obligation]:
    printed_s = time.monotonic()
    for count, result in enumerate(results, start=1):
        if time.monotonic() - printed_s > PROGRESS_EVERY_S:
            print(f"{module}: {count} of {result.total} obligations", flush=True)
            printed_s = time.monotonic()
        yield result


def _cpu_s() -> float:
    times = os.times()
    return times.children_user + times.children_system
