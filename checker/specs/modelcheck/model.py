"""Checks the bounded models of a spec with TLC, and uses spec mutants to show that each invariant can fail.

A spec is a folder. A model is a file `<Spec>MC.<name>.cfg` anywhere in that folder, conventionally under models/. The
file's header declares the number of distinct states, so that a model cannot shrink unnoticed. The header also names the
model's module, if that is not `<Spec>MC`. Modules are searched for in and below the spec's folder, and then in the
folders of neighbouring specs.

A spec mutant is the spec with one line changed (mutants.toml). Each mutant names a model and an invariant, and TLC must
find a violation of exactly that invariant in that model. An invariant that no spec mutant breaks proves nothing, and is
reported too. A standalone model (standalone.py) needs neither spec mutants nor a number of states.

As in TLC, a deadlock is an error unless the model has CHECK_DEADLOCK FALSE. `check_deadlock = false` in mutants.toml
changes that default for all models of a spec.

This module prints nothing. The command is in checker/cli/model.py.
"""

import os
import re
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from checker.errors import CannotCheck
from checker.specs.modelcheck.vacuity import Review
from checker.support.text import read_text, read_toml
from checker.tla import tlc, tlc_config
from checker.tla.libraries import module_texts, write_modules
from checker.verdict.scope import Scope, SpecScope

DEEP = "deep"  # models whose names begin with this take minutes, and are checked only on request
HEAP_MB = 4096
SMALL_STATES_MAX = 12_500  # a few seconds of TLC
MUTANTS_FILE = "mutants.toml"
_COUNT = re.compile(r"^\\\*\s*distinct states:\s*([\d,]+)\s*$", re.MULTILINE)
_UNEXPLORED = re.compile(r"^[\d,]+ states generated, .* ([1-9][\d,]*) states left on queue", re.MULTILINE)
_INITIAL = re.compile(r"^Finished computing initial states: (\d+) ", re.MULTILINE)
_CHECKS = ("INVARIANT", "PROPERTY", "POSTCONDITION", "_POSSIBLE")
_MODULE = re.compile(r"^\\\*\s*module:\s*(\w+)\s*$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class BoundedModel:
    """A TLA+ module together with a TLC configuration that makes its state space finite.

    `states` is the number of distinct states that the configuration's header declares, or None if it declares none.
    `is_standalone` is true for a user's own model, which needs neither that number nor spec mutants.
    """

    name: str
    description: str
    module: Path
    config: Path
    states: int | None
    specification: str
    invariants: tuple[str, ...]
    properties: tuple[str, ...]
    check_deadlock: bool | None = None
    """Whether a deadlock is an error. None means that no file sets this option, and has the same effect as True."""
    described: tuple[str, ...] = ()
    """The invariants, properties and postconditions, as a verdict names them."""
    has_only_assumptions: bool = False
    """Whether the configuration names no behaviour and nothing to check on one, but the spec has an ASSUME."""
    has_only_assertions: bool = False
    """Whether the configuration checks no formula on its behaviours, but their actions call Assert."""
    is_standalone: bool = False
    libraries: tuple[Path, ...] = ()
    notes: tuple[str, ...] = ()
    """Notes for the user on the ways in which the model is not checked exactly as it is written."""
    review: Review | None = None
    """What finds the unchecked parts of a standalone model. The models of a suite have spec mutants for that."""

    @property
    def scope(self) -> SpecScope:
        """The summary for reports of what a complete search of this model does and does not check."""
        checked = ("the assertions",) if self.has_only_assertions else self.described
        if self.has_only_assumptions:
            omitted = {"behaviours": f"{self.config.name} names none"}
            return SpecScope(self.name, ("the assumptions",), omitted, False)
        omitted = self.review.omitted if self.review else {}
        if self.check_deadlock is False:
            return SpecScope(self.name, checked, {tlc.DEADLOCK: "switched off", **omitted}, True)
        return SpecScope(self.name, (*checked, tlc.DEADLOCK), omitted, True)

    @property
    def checks(self) -> tuple[str, ...]:
        """The names of the model's invariants and properties."""
        return self.invariants + self.properties

    @property
    def directories(self) -> tuple[Path, ...]:
        """The search path for the model's modules: the folder of the main module, and then the libraries."""
        return self.module.parent, *self.libraries

    @property
    def is_deep(self) -> bool:
        """Whether the model's name marks it as one that takes minutes, and is checked only on request."""
        return self.name.startswith(DEEP) and not self.is_standalone

    @property
    def is_short(self) -> bool:
        """Whether the model declares so few states that starting TLC takes longer than the search."""
        return self.states is not None and self.states <= tlc.SHORT_STATES_MAX


class SpecMutant(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A deliberate bug in one line of a spec, which TLC must detect. Each mutant is an entry of mutants.toml.

    The text `find` must occur exactly once in `module`, and is replaced by the text `replace`. The changed spec must
    then violate the invariant or property named in `breaks`, in the model named in `model`.
    """

    name: str
    model: str
    module: str
    find: str
    replace: str
    breaks: str
    why: str


class _Mutants(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    mutant: list[SpecMutant]
    check_deadlock: bool = True


class ModelResult(msgspec.Struct, frozen=True):
    """The result of checking one bounded model. The model has passed if both `problem` and `error` are None.

    Attributes:
        violated: The name of the invariant or property that TLC found violated, if any.
        problem: The reason why the model has failed, such as a violation or an unexpected number of states.
        error: The reason why TLC could not finish the check.
        behaviour: The states of the counterexample, as TLC printed them.
        log: TLC's own messages.
        report: The path of the HTML page about the counterexample, if the command has written one.
    """

    model: str
    description: str
    distinct_states: int
    seconds: float
    cpu_seconds: float = 0.0
    violated: str | None = None
    problem: str | None = None
    error: str | None = None
    behaviour: list[str] = []
    log: list[str] = []
    notes: list[str] = []
    report: str | None = None


class SpecMutantResult(msgspec.Struct, frozen=True):
    """The result of checking whether TLC detects one spec mutant, which is a deliberate bug in a spec.

    `problem` is set if TLC missed the bug, and `error` if TLC could not finish. If both are None, TLC has refuted the
    mutant, as it should.
    """

    mutant: str
    model: str
    breaks: str
    distinct_states: int
    seconds: float
    cpu_seconds: float = 0.0
    problem: str | None = None
    error: str | None = None


# -- reading ----------------------------------------------------------------------------------------------------------


def find_models(spec: str, directory: Path) -> list[BoundedModel]:
    """Return the bounded models in a spec's folder, quickest first. Raises CannotCheck if there are none."""
    wanted = spec.replace("_", "").replace("-", "").lower() + "mc"
    configs = [path for path in directory.rglob("*MC.*.cfg") if path.name.partition(".")[0].lower() == wanted]
    if not configs:
        raise CannotCheck(
            f"{directory}: there is no model of the spec {spec!r} here (a file like {spec.title()}MC.x.cfg)"
        )
    others = (path.parent for path in sorted(directory.absolute().parent.glob(f"*/{MUTANTS_FILE}")))
    libraries = tuple(dict.fromkeys(each for spec in (directory.absolute(), *others) for each in module_folders(spec)))
    models = [read_model(path, libraries) for path in configs]
    return sorted(models, key=lambda model: (model.is_deep, model.states or 0, model.name))


def module_folders(directory: Path) -> list[Path]:
    """Return the folders in and below `directory` that contain .tla files, sorted by path."""
    return sorted({path.parent for path in directory.rglob("*.tla")})


def _find_module(name: str, folders: Sequence[Path]) -> Path:
    files = [folder / f"{name}.tla" for folder in folders]
    return next(filter(Path.is_file, files), files[0])


def read_model(config: Path, libraries: Sequence[Path]) -> BoundedModel:
    """Read a bounded model from its TLC configuration file.

    The model's module is searched for next to the file, and then in the folders `libraries`. Raises CannotCheck if
    the configuration is not valid.
    """
    module_name, _, name = config.name.removesuffix(".cfg").partition(".")
    text = tlc_config.read(config)
    if other := _MODULE.search(text):
        module_name = other.group(1)
    count = _COUNT.search(text)
    first = text.partition("\n")[0]
    return BoundedModel(
        name=name,
        description=first.removeprefix("\\*").strip() if first.startswith("\\*") else "",
        module=_find_module(module_name, (config.parent, *libraries)),
        config=config,
        states=int(count.group(1).replace(",", "")) if count else None,
        specification="".join(tlc_config.names(text, "SPECIFICATION")),
        invariants=tlc_config.names(text, "INVARIANT"),
        properties=tlc_config.names(text, "PROPERTY"),
        check_deadlock=tlc_config.check_deadlock(text),
        described=tlc_config.described(text, (name for each in _CHECKS for name in tlc_config.names(text, each))),
        libraries=tuple(libraries),
    )


def checking_only(config: str, check: str) -> str:
    """Return the text of a TLC configuration with all invariants and properties except `check` removed."""
    keyword = "PROPERTY" if check in tlc_config.names(config, "PROPERTY") else "INVARIANT"
    return f"{tlc_config.without(config, 'INVARIANT', 'PROPERTY')}{keyword} {check}\n"


def _read_mutants(path: Path, models: Sequence[BoundedModel]) -> _Mutants:
    """Read and validate the mutants.toml of a spec.

    Raises CannotCheck if the file is missing or malformed, or if a mutant cannot be applied or names an unknown model
    or invariant.
    """
    if not path.exists():
        raise CannotCheck(
            f"{path}: no such file; list the spec's spec mutants there, or check one model without spec mutants: "
            f"checker model {models[0].module} --config {models[0].config} --library {path.parent}"
        )
    try:
        file = msgspec.convert(read_toml(path), _Mutants)
    except msgspec.ValidationError as error:
        raise CannotCheck(f"{path}: {error}") from error
    checks = {model.name: model.checks for model in models}
    for mutant in file.mutant:
        if mutant.model not in checks:
            raise CannotCheck(
                f"{path}: spec mutant {mutant.name}: there is no model {mutant.model!r}; there are {', '.join(checks)}"
            )
        if mutant.breaks not in checks[mutant.model]:
            raise CannotCheck(
                f"{path}: spec mutant {mutant.name}: the model {mutant.model!r} does not check {mutant.breaks!r}"
            )
        changed_module(models[0].directories, mutant)
    return file


@dataclass(frozen=True, slots=True)
class Suite:
    """The bounded models of one spec, quickest first, and the spec mutants (deliberate bugs) that they must detect."""

    models: list[BoundedModel]
    mutants: list[SpecMutant]

    @property
    def long_models(self) -> list[BoundedModel]:
        """The models that have too many states to be checked after every change to the repository."""
        return [model for model in self.models if model.is_deep or (model.states or 0) > SMALL_STATES_MAX]

    def model(self, name: str) -> BoundedModel:
        return next(model for model in self.models if model.name == name)

    def unbroken(self) -> list[str]:
        """Return the sorted names of the checked invariants and properties that no spec mutant is declared to break.

        Standalone models are left out, because they need no spec mutants.
        """
        broken = {mutant.breaks for mutant in self.mutants}
        return sorted({check for model in self.models if not model.is_standalone for check in model.checks} - broken)


def read_suite(spec: str, specs: Path) -> Suite:
    """Read the models and the spec mutants in the folder `specs`/`spec`. Raises CannotCheck if any is unusable."""
    models = find_models(spec, specs / spec)
    file = _read_mutants(specs / spec / MUTANTS_FILE, models)
    models = [replace(m, check_deadlock=file.check_deadlock) if m.check_deadlock is None else m for m in models]
    return Suite(models, file.mutant)


def read_suites(specs: Path) -> dict[str, Suite]:
    """Return the models and spec mutants of each subfolder of `specs` that has a model, by the folder's name.

    Raises CannotCheck if a model or a spec mutant is unusable.
    """
    names = {path.relative_to(specs).parts[0] for path in specs.glob("*/**/*MC.*.cfg")}
    return {name: read_suite(name, specs) for name in sorted(names)}


# -- checking ---------------------------------------------------------------------------------------------------------


def check_model(tool: tlc.Tool, model: BoundedModel, *, workers: int, timeout_s: float) -> ModelResult:
    """Search all states of a model with TLC, and compare their number with the number in the model's header.

    Violations, a wrong number of states and failures of TLC are reported in the result, and are not raised.
    """
    before = _cpu_seconds()
    try:
        outcome = tlc.run(
            tool,
            model.module,
            model.config,
            workers=workers,
            heap_mb=HEAP_MB,
            is_short=model.is_short,
            timeout_s=timeout_s,
            libraries=model.directories,
            check_deadlock=model.check_deadlock is not False,
        )
    except CannotCheck as refusal:  # other models may need less
        return ModelResult(model.name, model.description, 0, 0.0, error=str(refusal))
    problem = error = None
    notes, unused = [*model.notes, *outcome.warnings], model.review.unused_claims if model.review else []
    if outcome.violated == tlc.DEADLOCK:
        problem = (
            f"deadlock reached; if its behaviours are meant to end, add CHECK_DEADLOCK FALSE to {model.config.name}"
        )
    elif outcome.violated == tlc.TEMPORAL:
        problem = f"a temporal property is violated: {' or '.join(model.properties)}"
    elif outcome.violated is not None:
        problem = f"{outcome.violated} is violated"
    elif outcome.false_formula is not None:
        problem = outcome.false_formula
        if "Assert" in problem and not outcome.behaviour and tool.origin == "bundled":
            problem += "; for the behaviour that leads there, run `checker tlc install`"
    elif outcome.error is not None:
        error = outcome.error
    elif not outcome.distinct and not model.has_only_assumptions:
        error = (
            f"the model has no states, so nothing was checked; {model.config.name} must name a SPECIFICATION or INIT "
            "that some state satisfies, with its constants and constraints"
        )
    elif left := _UNEXPLORED.search("\n".join(outcome.log)):
        error = f'TLC stopped before it had explored {left[1]} of the states that it found; remove any TLCSet("exit")'
    elif outcome.distinct and _INITIAL.findall("\n".join(outcome.log).replace(",", "")) == [str(outcome.generated)]:
        error = (
            "no action is enabled in any initial state, so no step was checked; correct the constants in "
            f"{model.config.name} or, if only those states are meant, let the next-state relation be UNCHANGED vars"
        )
    elif not model.scope.checked and model.states is None and model.is_standalone:
        error = f"{model.config.name} checks nothing; add an INVARIANT or a PROPERTY, or remove CHECK_DEADLOCK FALSE"
    elif unused and model.scope.checked == (tlc.DEADLOCK,) and not (model.check_deadlock or model.states):
        error = (
            f"{model.config.name} checks only for deadlock, and not {unused[0]}; add an INVARIANT or a PROPERTY or, if "
            "that is intended, CHECK_DEADLOCK TRUE"
        )
    elif model.states is None and not model.is_standalone:
        problem = f"{model.config.name} promises no number of states: add \\* distinct states: {outcome.distinct}"
    elif model.states not in (None, outcome.distinct):
        problem = f"{outcome.distinct} distinct states, but {model.config.name} promises {model.states}"
    elif model.review:
        findings, doubts = model.review.findings(tool, outcome, model.directories, HEAP_MB, timeout_s)
        error = tlc_config.unless_intended(findings) if findings else None
        notes += doubts
    return ModelResult(
        model=model.name,
        description=model.description,
        distinct_states=outcome.distinct,
        seconds=outcome.seconds,
        cpu_seconds=_cpu_seconds() - before,
        violated=outcome.violated,
        problem=problem,
        error=error,
        behaviour=outcome.behaviour,
        log=outcome.log,
        notes=notes,
    )


def _cpu_seconds() -> float:
    """Return the total processor time of all child processes that have ended.

    This module runs one TLC at a time, so the difference between two calls is the time of that TLC.
    """
    times = os.times()
    return times.children_user + times.children_system


def check_mutant(
    tool: tlc.Tool, model: BoundedModel, mutant: SpecMutant, *, workers: int, timeout_s: float
) -> SpecMutantResult:
    """Apply a mutant to a copy of the spec, and check that TLC finds a violation of the invariant that it names.

    The result has a `problem` if the invariant still holds. Raises CannotCheck if the mutant cannot be applied or TLC
    cannot be started.
    """
    began, before = time.monotonic(), _cpu_seconds()
    with tempfile.TemporaryDirectory(prefix="mutant-") as scratch:
        directory = write_modules(module_texts(model.directories), Path(scratch))
        (directory / f"{mutant.module}.tla").write_text(changed_module(model.directories, mutant), encoding="utf-8")
        config = directory / model.config.name
        config.write_text(checking_only(read_text(model.config), mutant.breaks), encoding="utf-8")
        outcome = tlc.run(
            tool,
            directory / model.module.name,
            config,
            workers=workers,
            heap_mb=HEAP_MB,
            is_short=True,  # the search ends at the first violation, long before the model's size matters
            timeout_s=timeout_s,
        )
    problem = error = None
    if outcome.error is not None:
        error = outcome.error
    elif outcome.violated is None:  # nothing else was checked
        problem = f"TLC did not refute it: {mutant.breaks} holds in all {outcome.distinct} states"
    return SpecMutantResult(
        mutant=mutant.name,
        model=mutant.model,
        breaks=mutant.breaks,
        distinct_states=outcome.distinct,
        seconds=time.monotonic() - began,
        cpu_seconds=_cpu_seconds() - before,
        problem=problem,
        error=error,
    )


def changed_module(directories: Sequence[Path], mutant: SpecMutant) -> str:
    """Return the text of the mutant's module with the mutant's change applied. No file is changed.

    Raises CannotCheck if the module is not in `directories`, or unless the text to replace occurs exactly once and lies
    within one line.
    """
    module = _find_module(mutant.module, directories)
    if not module.is_file():
        raise CannotCheck(f"spec mutant {mutant.name}: there is no module {module}")
    text = read_text(module)
    found = text.count(mutant.find)
    if found != 1 or "\n" in mutant.find:
        raise CannotCheck(
            f"mutant {mutant.name}: {mutant.find!r} must occur once, on one line, in {module.name}; found {found}"
        )
    return text.replace(mutant.find, mutant.replace)


class SuiteResult(msgspec.Struct, frozen=True):
    """The results of checking the models and spec mutants of one spec.

    `unbroken` names the invariants and properties that no spec mutant breaks. The list omits those of models that were
    violated or could not be checked.
    """

    models: list[ModelResult]
    mutants: list[SpecMutantResult]
    unbroken: list[str]
    scope: Scope

    @property
    def exit_code(self) -> int:
        """The exit code: 2 if anything could not be checked, otherwise 1 if a problem was found, and otherwise 0."""
        results: list[ModelResult | SpecMutantResult] = [*self.models, *self.mutants]
        if any(result.error is not None for result in results):
            return 2
        return 1 if self.unbroken or any(result.problem is not None for result in results) else 0


def check(
    tool: tlc.Tool,
    suite: Suite,
    models: Sequence[BoundedModel],
    mutants: Sequence[SpecMutant],
    *,
    workers: int,
    timeout_s: float,
    seen: Callable[[ModelResult | SpecMutantResult], None] = lambda _: None,
) -> SuiteResult:
    """Check the given models and spec mutants of a suite with TLC, one after another, and return all results.

    `seen` is called with each result as soon as it is known. `workers` and `timeout_s` apply to each run of TLC.
    """
    model_results, mutant_results = list[ModelResult](), list[SpecMutantResult]()
    for model in models:
        model_results.append(check_model(tool, model, workers=workers, timeout_s=timeout_s))
        seen(model_results[-1])
    for mutant in mutants:
        mutant_results.append(
            check_mutant(tool, suite.model(mutant.model), mutant, workers=workers, timeout_s=timeout_s)
        )
        seen(mutant_results[-1])
    mutated = (SpecScope(each.name, (each.breaks,), {}, True) for each in mutants)
    scope = Scope([tool.release], [*(model.scope for model in models), *mutated])
    failed = (suite.model(result.model) for result in model_results if result.violated or result.error)
    unproven = {name for model in failed for name in model.checks}
    return SuiteResult(
        model_results, mutant_results, [name for name in suite.unbroken() if name not in unproven], scope
    )
