"""Checks a spec's bounded models, and that its invariants are evidence: each must be broken by a spec mutant.

A spec is a folder. A model is a file `<Spec>MC.<name>.cfg` anywhere in it, conventionally under models/. Its header
gives the number of distinct states, so that a model cannot quietly shrink, and its module if that is not `<Spec>MC`.
Modules are looked for in the spec's folder and below it, then in those of the specs next to it. A spec mutant is the
spec with one line changed (mutants.toml); in the model that it names, TLC must refute it by exactly the invariant that
it names. An invariant that no spec mutant breaks proves nothing, and is reported too.

A standalone model (checker/modelcheck/standalone.py) needs neither spec mutants nor a number of states.

As in TLC, a deadlock is an error unless the model has CHECK_DEADLOCK FALSE. `check_deadlock = false` in mutants.toml
changes that default for all models of a spec.

Functions without output: the command is in checker/cli/model.py.
"""

import os
import re
import tempfile
import time
import tomllib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from checker.errors import CannotCheck
from checker.scope import Scope, SpecScope
from checker.tla import tlc, tlc_config
from checker.tla.libraries import module_texts, write_modules

DEEP = "deep"  # models whose names begin with this take minutes, and are checked only on request
HEAP_MB = 4096
SMALL_STATES_MAX = 12_500  # a few seconds of TLC
MUTANTS_FILE = "mutants.toml"
_COUNT = re.compile(r"^\\\*\s*distinct states:\s*([\d,]+)\s*$", re.MULTILINE)
_MODULE = re.compile(r"^\\\*\s*module:\s*(\w+)\s*$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class BoundedModel:
    """A bounded model. `states` is the number of distinct states that its header promises, or None."""

    name: str
    description: str
    module: Path
    config: Path
    states: int | None
    specification: str
    invariants: tuple[str, ...]
    properties: tuple[str, ...]
    check_deadlock: bool | None = None
    """None if nothing says so; it is then checked."""
    postconditions: tuple[str, ...] = ()
    is_standalone: bool = False
    libraries: tuple[Path, ...] = ()
    notes: tuple[str, ...] = ()
    """Where it is not checked exactly as it is written."""

    @property
    def scope(self) -> SpecScope:
        """What a complete search of it checks."""
        checked = self.checks + self.postconditions
        if self.check_deadlock is False:
            return SpecScope(self.name, checked, {tlc.DEADLOCK: "switched off"}, covers_specification=True)
        return SpecScope(self.name, (*checked, tlc.DEADLOCK), {}, covers_specification=True)

    @property
    def checks(self) -> tuple[str, ...]:
        return self.invariants + self.properties

    @property
    def directories(self) -> tuple[Path, ...]:
        """Where its modules are looked for, in this order."""
        return self.module.parent, *self.libraries

    @property
    def is_deep(self) -> bool:
        return self.name.startswith(DEEP) and not self.is_standalone

    @property
    def is_short(self) -> bool:
        """Is it so small that TLC takes longer to start than to search?"""
        return self.states is not None and self.states <= tlc.SHORT_STATES_MAX


class SpecMutant(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A change to one line of one module, and the invariant that it must break in the named model."""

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
    """The result of one model. `problem` says what is wrong with it, `error` why there is no result; None if neither.

    `log` has TLC's own messages. `report` is the HTML page that the command has written about `behaviour`.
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
    """The result of one spec mutant; it is refuted if both `problem` and `error` are None."""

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
    """The bounded models in a spec's folder, quickest first. Raises CannotCheck if there are none."""
    wanted = spec.replace("_", "").lower() + "mc"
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
    """The folders in and below a directory that have modules."""
    return sorted({path.parent for path in directory.rglob("*.tla")})


def _find_module(name: str, folders: Sequence[Path]) -> Path:
    files = [folder / f"{name}.tla" for folder in folders]
    return next(filter(Path.is_file, files), files[0])


def read_model(config: Path, libraries: Sequence[Path]) -> BoundedModel:
    """The model of a configuration, whose module is next to it or in the libraries. Raises CannotCheck."""
    module_name, _, name = config.name.removesuffix(".cfg").partition(".")
    text = config.read_text(encoding="utf-8", errors="replace")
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
        postconditions=tlc_config.names(text, "POSTCONDITION"),
        libraries=tuple(libraries),
    )


def checking_only(config: str, check: str) -> str:
    """A model's configuration with a single invariant or property instead of all that it checks."""
    keyword = "PROPERTY" if check in tlc_config.names(config, "PROPERTY") else "INVARIANT"
    return f"{tlc_config.without(config, 'INVARIANT', 'PROPERTY')}{keyword} {check}\n"


def _read_mutants(path: Path, models: Sequence[BoundedModel]) -> _Mutants:
    """The mutants of a spec. Raises CannotCheck if one cannot be applied, or names what does not exist."""
    try:
        file = msgspec.convert(tomllib.loads(path.read_text()), _Mutants)
    except FileNotFoundError:
        raise CannotCheck(
            f"{path}: no such file; list the spec's spec mutants there, or check one model without spec mutants: "
            f"checker model {models[0].module} --config {models[0].config} --library {path.parent}"
        ) from None
    except (OSError, tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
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
    """All models of one spec, quickest first, and its spec mutants."""

    models: list[BoundedModel]
    mutants: list[SpecMutant]

    @property
    def long_models(self) -> list[BoundedModel]:
        """The models that are too large to check for each change."""
        return [model for model in self.models if model.is_deep or (model.states or 0) > SMALL_STATES_MAX]

    def model(self, name: str) -> BoundedModel:
        return next(model for model in self.models if model.name == name)

    def unbroken(self) -> list[str]:
        """The invariants and properties that the models check, but no spec mutant breaks."""
        broken = {mutant.breaks for mutant in self.mutants}
        return sorted({check for model in self.models if not model.is_standalone for check in model.checks} - broken)


def read_suite(spec: str, specs: Path) -> Suite:
    """Read the models and the spec mutants in the folder `specs`/`spec`. Raises CannotCheck if any is unusable."""
    models = find_models(spec, specs / spec)
    file = _read_mutants(specs / spec / MUTANTS_FILE, models)
    models = [replace(m, check_deadlock=file.check_deadlock) if m.check_deadlock is None else m for m in models]
    return Suite(models, file.mutant)


def read_suites(specs: Path) -> dict[str, Suite]:
    """The suite of every spec that has a model in a directory of `specs`, by name. Raises as `read_suite` does."""
    names = {path.relative_to(specs).parts[0] for path in specs.glob("*/**/*MC.*.cfg")}
    return {name: read_suite(name, specs) for name in sorted(names)}


# -- checking ---------------------------------------------------------------------------------------------------------


def check_model(tool: tlc.Tool, model: BoundedModel, *, workers: int, timeout_s: float) -> ModelResult:
    """Search the whole model, and compare the result with what its header promises."""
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
    elif model.states is None and not model.is_standalone:
        problem = f"{model.config.name} promises no number of states: add \\* distinct states: {outcome.distinct}"
    elif model.states not in (None, outcome.distinct):
        problem = f"{outcome.distinct} distinct states, but {model.config.name} promises {model.states}"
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
        notes=list(model.notes),
    )


def _cpu_seconds() -> float:
    """The processor time of all TLCs that have ended so far. Here they run one after the other."""
    times = os.times()
    return times.children_user + times.children_system


def check_mutant(
    tool: tlc.Tool, model: BoundedModel, mutant: SpecMutant, *, workers: int, timeout_s: float
) -> SpecMutantResult:
    """Apply the mutant's change in a scratch directory, and check that it violates the invariant that it names."""
    began, before = time.monotonic(), _cpu_seconds()
    with tempfile.TemporaryDirectory(prefix="mutant-") as scratch:
        directory = write_modules(module_texts(model.directories), Path(scratch))
        (directory / f"{mutant.module}.tla").write_text(changed_module(model.directories, mutant))
        config = directory / model.config.name
        config.write_text(checking_only(model.config.read_text(), mutant.breaks))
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
    """The module with the mutant's change. Raises CannotCheck unless there is just one place for it, on one line."""
    module = _find_module(mutant.module, directories)
    if not module.is_file():
        raise CannotCheck(f"spec mutant {mutant.name}: there is no module {module}")
    text = module.read_text()
    found = text.count(mutant.find)
    if found != 1 or "\n" in mutant.find:
        raise CannotCheck(
            f"mutant {mutant.name}: {mutant.find!r} must occur once, on one line, in {module.name}; found {found}"
        )
    return text.replace(mutant.find, mutant.replace)


class SuiteResult(msgspec.Struct, frozen=True):
    """The results for one spec; `unbroken` are the invariants that no spec mutant breaks, except in failed models."""

    models: list[ModelResult]
    mutants: list[SpecMutantResult]
    unbroken: list[str]
    scope: Scope

    @property
    def exit_code(self) -> int:
        """0: all is well; 1: the spec, a model or a mutant is wrong; 2: something could not be checked."""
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
    """Check these of the suite's models and spec mutants one by one, and pass each result to `seen` as it comes."""
    model_results, mutant_results = list[ModelResult](), list[SpecMutantResult]()
    for model in models:
        model_results.append(check_model(tool, model, workers=workers, timeout_s=timeout_s))
        seen(model_results[-1])
    for mutant in mutants:
        mutant_results.append(
            check_mutant(tool, suite.model(mutant.model), mutant, workers=workers, timeout_s=timeout_s)
        )
        seen(mutant_results[-1])
    scope = Scope([tool.release], [model.scope for model in models])
    failed = (suite.model(result.model) for result in model_results if result.violated or result.error)
    unproven = {name for model in failed for name in model.checks}
    return SuiteResult(
        model_results, mutant_results, [name for name in suite.unbroken() if name not in unproven], scope
    )
