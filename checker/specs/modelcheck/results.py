"""Records the runs of models, so that only a changed model must be checked again, and writes RESULTS.md.

`<specs>/long-runs.csv` has one row for each model that held. The row has a digest of what TLC read, so it is stale
once that changes. Spec mutants leave no record.
"""

import csv
import hashlib
import platform
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import date
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.specs.modelcheck.model import BoundedModel, ModelResult, Suite, read_suites
from checker.support.text import read_text
from checker.tla import tla_source, tlc
from checker.tla.expression import Level
from checker.tla.libraries import dependencies, module_texts, without_comments

LONG_RUNS: Final = "long-runs.csv"
PAGE: Final = "RESULTS.md"
DIGEST_DIGITS: Final = 16
_VERSION = re.compile(r"TLC2 Version (\S+)")
_THEOREM = re.compile(r"^THEOREM (\w+) ==\s*(\w+(?: \\/ \w+)*) =>\s*(.+?)(?=\n\s*\n|\n\S)", re.MULTILINE | re.DOTALL)


class LongRun(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A row of long-runs.csv: the record of a complete search of a model that found no violation.

    `digest` identifies the text of the model at that time, and `tlc` is TLC's version.
    """

    spec: str
    model: str
    digest: str
    distinct_states: int
    cpu_seconds: int
    tlc: str
    day: date
    machine: str


def digest(model: BoundedModel) -> str:
    """Return a digest of a model's configuration and of all modules that it uses, ignoring comments and blank lines."""
    modules = dependencies(module_texts(model.directories), model.module.stem)
    config = without_comments(read_text(model.config))
    return digest_of([config, *sorted(map(without_comments, modules.values()))])


def digest_of(texts: Iterable[str]) -> str:
    """Return a digest of some texts. Blank lines and trailing spaces do not affect it."""
    lines = (line.rstrip() for text in texts for line in text.splitlines())
    return hashlib.sha256("\n".join(filter(None, lines)).encode()).hexdigest()[:DIGEST_DIGITS]


def read_runs(specs: Path) -> list[LongRun]:
    """Return all model-checking runs in `<specs>/long-runs.csv`, including those of models that have changed since.

    The list is empty if the file does not exist. Raises CannotCheck if a row is malformed.
    """
    path = specs / LONG_RUNS
    lines = read_text(path).splitlines() if path.exists() else []
    try:
        return msgspec.convert(list(csv.DictReader(lines)), list[LongRun], strict=False)
    except msgspec.ValidationError as error:
        raise CannotCheck(f"{path}: {error}; delete the row, and check its model again with --record") from error


def current_run(runs: Iterable[LongRun], spec: str, model: BoundedModel) -> LongRun | None:
    """Return the recorded run that matches a model's current text and number of states, or None if there is none."""
    wanted = spec, model.name, digest(model), model.states
    return next((run for run in runs if (run.spec, run.model, run.digest, run.distinct_states) == wanted), None)


class LongRunRecorder:
    """A writer that records the results of a spec's models in long-runs.csv and RESULTS.md.

    Create the recorder before TLC starts. The constructor takes a digest of each model, to detect edits during the
    search.
    """

    def __init__(self, specs: Path, spec: str, suite: Suite) -> None:
        read_runs(specs)  # report a malformed file before the search, not after it
        self._specs = specs
        self._spec = spec
        self._suite = suite
        self._digests = {model.name: digest(model) for model in suite.models}

    def record(self, result: ModelResult) -> None:
        """Record the result of a model in long-runs.csv, and regenerate RESULTS.md.

        The model's row is replaced if the model has passed, and deleted if it has failed. Rows of models that no longer
        exist are deleted too. Nothing changes if the search did not finish.

        Raises:
            CannotCheck: The model was edited after this recorder was created.
        """
        if result.model not in self._digests or result.error is not None:
            return
        if digest(self._suite.model(result.model)) != self._digests[result.model]:
            raise CannotCheck(f"the model {result.model} was edited during the run; check it again")
        others = self._digests.keys() - {result.model}
        runs = [run for run in read_runs(self._specs) if run.spec != self._spec or run.model in others]
        if result.problem is None:
            runs.append(self._run(result))
        with (self._specs / LONG_RUNS).open("w", encoding="utf-8", newline="") as file:
            rows = sorted(map(msgspec.structs.astuple, runs))
            csv.writer(file, lineterminator="\n").writerows([LongRun.__struct_fields__, *rows])
        (self._specs / PAGE).write_text(results_page(self._specs), encoding="utf-8")

    def _run(self, result: ModelResult) -> LongRun:
        version = _VERSION.search("\n".join(result.log))
        return LongRun(
            spec=self._spec,
            model=result.model,
            digest=self._digests[result.model],
            distinct_states=result.distinct_states,
            cpu_seconds=round(result.cpu_seconds),
            tlc=version[1] if version else "unknown",
            day=date.today(),
            machine=_machine(),
        )


def _machine() -> str:
    found = re.search(r"^model name\s*:\s*(.+)$", _read("/proc/cpuinfo"), re.MULTILINE)
    return f"{found[1] if found else platform.processor() or platform.machine()}, {platform.system()}"


def _read(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8")
    except OSError:
        return ""


# -- theorems ---------------------------------------------------------------------------------------------------------


class Theorem(msgspec.Struct, frozen=True):
    """A THEOREM of a spec, as RESULTS.md lists it.

    Attributes:
        sentence: The theorem's name as a sentence, such as "A read is fresh".
        names: The names in the theorem's conclusion.
        checks: The invariants and properties that these names stand for.
    """

    sentence: str
    names: tuple[str, ...]
    checks: frozenset[str]


def promises(model: BoundedModel) -> list[Theorem]:
    """Return the theorems about a model's SPECIFICATION whose conclusion the model checks, at least in part."""
    source = tla_source.read(tlc.locate().parser, model.directories, model.module.stem)
    found = []
    for module in sorted(source.texts):
        for theorem, about, body in _THEOREM.findall(source.texts[module]):
            names = tuple(re.findall(r"\w+", body))
            checks = frozenset(each for name in names for each in checks_of(name, source))
            if model.specification in about.split() and checks.intersection(model.checks):
                found.append(Theorem(sentence(theorem), names, checks))
    return found


def checks_of(name: str, source: tla_source.Source) -> Sequence[str]:
    """Return the invariants or properties that a name in a theorem stands for.

    If the name is defined as a conjunction of other names, the result has those names. Otherwise the result
    has only the name itself.
    """
    conjuncts = source.definitions[name].conjuncts if name in source.definitions else ()
    is_list = conjuncts and all(each.operator.isidentifier() and not each.operands for each in conjuncts)
    if len({each.level == Level.TEMPORAL for each in conjuncts}) > 1:  # a specification, such as Init /\ Steps
        return (name,)
    return tuple(each.name for each in conjuncts) if is_list else (name,)


def sentence(name: str) -> str:
    """Convert a CamelCase name to a sentence: `AReadIsFresh` becomes "A read is fresh"."""
    return " ".join(re.findall(r"[A-Z][a-z0-9]*", name)).capitalize()


# -- the page ---------------------------------------------------------------------------------------------------------


def results_page(specs: Path) -> str:
    """Return the text of RESULTS.md, which lists the theorems, models, spec mutants and recorded runs of each spec."""
    return "\n".join(_page(read_suites(specs), read_runs(specs))) + "\n"


def _page(suites: Mapping[str, Suite], runs: Sequence[LongRun]) -> Iterator[str]:
    yield "# Models and their results\n"
    yield f"This page is generated from the specs and from [`{LONG_RUNS}`]({LONG_RUNS}).\n"
    yield "`checker model --spec SPEC --only NAME` checks a model or a spec mutant. A model passes if everything holds"
    yield "and TLC finds exactly the number of states below. `--record` records the run of a model, which counts until"
    yield "its modules or configuration change. Spec mutants leave no record."
    for spec, suite in suites.items():
        yield f"\n## {spec.capitalize()}"
        yield from _promises(suite)
        yield "\n| model | what happens | distinct states | recorded run |"
        yield "|---|---|--:|---|"
        for model in suite.models:
            run = _describe(current_run(runs, spec, model))
            yield f"| {model.name} | {model.description} | {model.states or 0:,} | {run} |"
        yield "\n| spec mutant | why it must fail | in the model | breaks |"
        yield "|---|---|---|---|"
        yield from (
            f"| {mutant.name} | {mutant.why} | {mutant.model} | `{mutant.breaks}` |" for mutant in suite.mutants
        )


def _describe(run: LongRun | None) -> str:
    return f"holds: {run.day}, TLC {run.tlc}, {run.cpu_seconds:,} s of CPU" if run else "**none, or stale**"


def _promises(suite: Suite) -> Iterator[str]:
    models: dict[Theorem, list[str]] = {}
    for model in suite.models:
        for promise in promises(model):
            models.setdefault(promise, []).append(model.name)
    if models:
        yield "\n| promise | checked as | in the models | spec mutants that break it |"
        yield "|---|---|---|--:|"
    for promise, names in sorted(models.items(), key=lambda item: -len(item[1])):
        checks = ", ".join(f"`{name}`" for name in promise.names)
        broken = sum(mutant.model in names and mutant.breaks in promise.checks for mutant in suite.mutants)
        yield f"| {promise.sentence} | {checks} | {', '.join(names)} | {broken} |"
