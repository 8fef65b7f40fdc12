"""Our proofs, the spec mutants that must break them, and the record of their last run. Nothing here needs TLAPS.

A proof is a module `spec/*/proof/*Proof.tla`. The file `breaks.toml` in its folder assigns spec mutants to lemmas.
"""

import csv
import re
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import date
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.errors import CannotCheck
from checker.specs.modelcheck.model import SpecMutant, module_folders, read_suite
from checker.specs.modelcheck.results import digest_of
from checker.tla.libraries import dependencies, module_texts, without_comments

STANDARD_MODULES: Final = Path(__file__).with_name("modules")
"""The folder with our replacements for two of tlapm's standard modules. TLC must not see them."""
RECORD: Final = "proof-runs.csv"
_THEOREMS: Final = "THEOREM|LEMMA|COROLLARY|PROPOSITION"


class ProofRun(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A row of proof-runs.csv: tlapm has proved all obligations of a module, whose text then had this digest."""

    module: str
    digest: str
    obligations: int
    cpu_seconds: int
    tlapm: str
    solver: str
    day: date


class Breaks(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of a file breaks.toml.

    Attributes:
        lemma: For a spec mutant's name, the lemma whose proof must fail.
        outside: For a spec mutant's name, the reason why it need not break a proof.
        mutant: Further mutants, which no model refutes.
    """

    lemma: dict[str, str]
    outside: dict[str, str] = {}
    mutant: list[SpecMutant] = []


class Lemma(NamedTuple):
    """A lemma or a theorem. `lines` are the first line of its statement and the last line of its proof."""

    name: str
    module: str
    lines: tuple[int, int]


class Proofs:
    """The proofs in a folder of specs, as they were when this object was created.

    Attributes:
        texts: The text of every module as tlapm gets it, by its name. The specs have no comments here, because a
            comment can make tlapm skip a step.
        files: The file of each proof, by its module's name. A module comes after those that it extends.

    Raises:
        CannotCheck: Two modules have the same name.
    """

    def __init__(self, specs: Path) -> None:
        names = Counter(file.name for file in specs.rglob("*.tla"))
        if twice := [name for name, count in names.items() if count > 1]:
            raise CannotCheck(f"{specs} has several files named {twice[0]}; rename one of them")
        self.specs = specs
        self.texts = {name: without_comments(text) for name, text in module_texts(module_folders(specs)).items()}
        self.texts |= module_texts([STANDARD_MODULES])
        files = specs.glob("*/proof/*Proof.tla")
        self.files = {f.stem: f for f in sorted(files, key=lambda f: (f.parent, len(self.code(f.stem)), f.stem))}

    def code(self, module: str) -> dict[str, str]:
        """Return the texts of a module and of all that it extends, by the modules' names."""
        return dependencies(self.texts, module)

    def digest(self, module: str) -> str:
        """Return a digest of a module and of all that it extends. Blank lines and the specs' comments do not count."""
        return digest_of(sorted(self.code(module).values()))

    def assumptions(self, module: str) -> list[str]:
        """Return the names of the assumptions that a module's proofs may use."""
        return sorted(_names("ASSUME|ASSUMPTION|AXIOM", self.code(module).values()))

    def unchecked_parts(self, module: str) -> Iterator[tuple[str, int, str]]:
        """Yield the module, the line and a description of each thing that tlapm would believe or skip in a proof.

        These are uses of a theorem that our specs only state, nested modules, and text after the end of the module.
        """
        code = self.code(module)
        stated = _names(_THEOREMS, (text for name, text in code.items() if name not in self.files))
        for name, text in code.items():
            lines = text.rstrip().splitlines()
            for number, line in enumerate(lines, start=1):
                for used in stated.intersection(re.findall(r"\w+", line)) - _names(_THEOREMS, [line]):
                    yield name, number, f"{used} has no proof"
                if "====" in line and number < len(lines):
                    yield name, number, "a module ends before its file does"

    def breaks(self, spec: str) -> Breaks:
        """Return the contents of a spec's file breaks.toml."""
        return msgspec.convert(tomllib.loads((self.specs / spec / "proof/breaks.toml").read_text()), Breaks)

    def mutants(self, spec: str) -> list[tuple[SpecMutant, Lemma]]:
        """Return the mutants in the scope of a spec's proofs, each with the lemma that it must break.

        Raises CannotCheck if breaks.toml names an unknown lemma.
        """
        breaks = self.breaks(spec)
        mutants = (*read_suite(spec, self.specs).mutants, *breaks.mutant)
        return [(each, self._lemma(spec, breaks.lemma[each.name])) for each in mutants if each.name in breaks.lemma]

    def spec_of(self, module: str) -> str:
        """Return the name of the spec to which a proof belongs, such as "register"."""
        return self.files[module].parents[1].name

    def _lemma(self, spec: str, name: str) -> Lemma:
        for module in (each for each in self.files if self.spec_of(each) == spec):
            text = self.texts[module]
            if found := re.search(rf"^(?:LEMMA|THEOREM) {name} ==.*(?:\n.+)*", text, re.MULTILINE):
                first = text.count("\n", 0, found.start()) + 1
                return Lemma(name, module, (first, first + found[0].count("\n")))
        raise CannotCheck(f"{spec}/proof/breaks.toml names the lemma {name}, but no proof in that folder has it")

    def recorded_runs(self) -> dict[tuple[str, str], ProofRun]:
        """Return the rows of proof-runs.csv whose modules have not changed since, by their module and solver."""
        path = self.specs / RECORD
        rows = list(csv.DictReader(path.read_text().splitlines())) if path.exists() else []
        runs = (each for each in msgspec.convert(rows, list[ProofRun], strict=False) if each.module in self.files)
        return {(run.module, run.solver): run for run in runs if run.digest == self.digest(run.module)}

    def record(self, module: str, solver: str, run: ProofRun | None) -> None:
        """Replace the row of a module and a solver, or delete it if `run` is None. Stale rows are deleted too."""
        runs = {**self.recorded_runs(), (module, solver): run}
        rows = [msgspec.structs.astuple(each) for _, each in sorted(runs.items()) if each]
        with (self.specs / RECORD).open("w", newline="") as file:
            csv.writer(file, lineterminator="\n").writerows([ProofRun.__struct_fields__, *rows])


def _names(keywords: str, texts: Iterable[str]) -> set[str]:
    return {name for text in texts for name in re.findall(rf"\b(?:{keywords})\s+(\w+)\s*==", text)}
