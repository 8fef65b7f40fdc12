"""Checks a spec's bounded models, and that its invariants are evidence: each must be broken by a twin of the spec.

A model is a file `<Spec>MC.<name>.cfg` beside the modules. Its header gives the number of distinct states, so that a
model that quietly shrinks is a fault, and its module if that is not `<Spec>MC`. A twin is the spec with one line
changed (spec/twins/<spec>.toml); in the model that the twin names, TLC must refute it by exactly the invariant that it
names. An invariant that no twin breaks proves nothing, and is reported too.

A standalone model is any module with a configuration of TLC. It needs neither twins nor a number of states.

As in TLC, a deadlock is an error unless the model has CHECK_DEADLOCK FALSE. `check_deadlock = false` in the file of
twins changes that default for all models of a spec.

Functions without output: the command is in checker/cli/model_command.py.
"""

import os
import re
import shutil
import tempfile
import time
import tomllib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from checker.errors import CannotCheck
from checker.scope import Checks, Scope
from checker.tla import tlc, tlc_config
from checker.tla.libraries import COMMUNITY, module_texts

DEEP = "deep"  # models whose names begin with this take minutes, and are checked only on request
HEAP_MB = 4096
SMALL_STATES_MAX = 20_000  # a few seconds of TLC
SHARED = "tla"  # the directory of modules that every spec may use
_COUNT = re.compile(r"^\\\*\s*distinct states:\s*([\d,]+)\s*$", re.MULTILINE)
_MODULE = re.compile(r"^\\\*\s*module:\s*(\w+)\s*$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Model:
    """A bounded model. `states` is the number of distinct states that its header promises, or None."""

    name: str
    says: str
    module: Path
    config: Path
    states: int | None
    specification: str
    invariants: tuple[str, ...]
    properties: tuple[str, ...]
    check_deadlock: bool | None = None
    """None if nothing says so; it is then checked."""
    is_standalone: bool = False
    libraries: tuple[Path, ...] = ()

    @property
    def scope(self) -> Checks:
        """What a complete search of it checks."""
        if self.check_deadlock is False:
            return Checks(self.name, self.checks, {tlc.DEADLOCK: "switched off"}, covers_specification=True)
        return Checks(self.name, (*self.checks, tlc.DEADLOCK), {}, covers_specification=True)

    @property
    def checks(self) -> tuple[str, ...]:
        return self.invariants + self.properties

    @property
    def directories(self) -> tuple[Path, ...]:
        """Where its modules are looked for, in this order."""
        if self.is_standalone:
            return self.module.parent, *self.libraries
        return self.module.parent, self.module.parent.with_name(SHARED)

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
    twin: list[SpecMutant]
    check_deadlock: bool = True


class ModelResult(msgspec.Struct, frozen=True):
    """The result of one model. `fault` says what is wrong with it, `cannot` why there is no answer; None if neither.

    `log` has TLC's own messages.
    """

    model: str
    says: str
    distinct_states: int
    seconds: float
    cpu_seconds: float = 0.0
    violated: str | None = None
    fault: str | None = None
    cannot: str | None = None
    behaviour: list[str] = []
    log: list[str] = []


class SpecMutantResult(msgspec.Struct, frozen=True):
    """The result of one twin; it is refuted if both `fault` and `cannot` are None."""

    twin: str
    model: str
    breaks: str
    distinct_states: int
    seconds: float
    cpu_seconds: float = 0.0
    fault: str | None = None
    cannot: str | None = None


# -- reading ----------------------------------------------------------------------------------------------------------


def find_models(spec: str, directory: Path) -> list[Model]:
    """The bounded models in a spec's directory of modules, quickest first. Raises CannotCheck if there are none."""
    wanted = spec.replace("_", "").lower() + "mc"
    configs = [path for path in directory.glob("*MC.*.cfg") if path.name.partition(".")[0].lower() == wanted]
    if not configs:
        raise CannotCheck(
            f"{directory}: there is no model of the spec {spec!r} here (a file like {spec.title()}MC.x.cfg)"
        )
    models = [_read_model(path) for path in configs]
    return sorted(models, key=lambda model: (model.is_deep, model.states or 0, model.name))


def _read_model(config: Path) -> Model:
    module_name, _, name = config.name.removesuffix(".cfg").partition(".")
    text = config.read_text(encoding="utf-8", errors="replace")
    if other := _MODULE.search(text):
        module_name = other.group(1)
    count = _COUNT.search(text)
    first = text.partition("\n")[0]
    return Model(
        name=name,
        says=first.removeprefix("\\*").strip() if first.startswith("\\*") else "",
        module=config.with_name(f"{module_name}.tla"),
        config=config,
        states=int(count.group(1).replace(",", "")) if count else None,
        specification="".join(tlc_config.names(text, "SPECIFICATION")),
        invariants=tlc_config.names(text, "INVARIANT"),
        properties=tlc_config.names(text, "PROPERTY"),
        check_deadlock=tlc_config.check_deadlock(text),
    )


def checking_only(config: str, check: str) -> str:
    """A model's configuration with a single invariant or property instead of all that it checks."""
    keyword = "PROPERTY" if check in tlc_config.names(config, "PROPERTY") else "INVARIANT"
    return f"{tlc_config.without(config, 'INVARIANT', 'PROPERTY')}{keyword} {check}\n"


def _read_mutants(path: Path, models: Sequence[Model]) -> _Mutants:
    """The twins of a spec. Raises CannotCheck if one cannot be applied, or names something that does not exist."""
    try:
        file = msgspec.convert(tomllib.loads(path.read_text()), _Mutants)
    except FileNotFoundError:
        raise CannotCheck(
            f"{path}: no such file; list the spec's twins there, or check one model without twins: "
            f"checker model {models[0].module} --config {models[0].config}"
        ) from None
    except (OSError, tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
        raise CannotCheck(f"{path}: {error}") from error
    checks = {model.name: model.checks for model in models}
    for twin in file.twin:
        if twin.model not in checks:
            raise CannotCheck(
                f"{path}: twin {twin.name}: there is no model {twin.model!r}; there are {', '.join(checks)}"
            )
        if twin.breaks not in checks[twin.model]:
            raise CannotCheck(f"{path}: twin {twin.name}: the model {twin.model!r} does not check {twin.breaks!r}")
        own, shared = models[0].directories
        changed_module(own if (own / f"{twin.module}.tla").is_file() else shared, twin)
    return file


@dataclass(frozen=True, slots=True)
class Suite:
    """All models of one spec, quickest first, and its twins."""

    models: list[Model]
    twins: list[SpecMutant]

    @property
    def long_models(self) -> list[Model]:
        """The models that are too large to check for each change. A spec's quickest model is never one of them."""
        return [model for model in self.models[1:] if model.is_deep or (model.states or 0) > SMALL_STATES_MAX]

    def model(self, name: str) -> Model:
        return next(model for model in self.models if model.name == name)

    def unbroken(self) -> list[str]:
        """The invariants and properties that the models check, but no twin breaks."""
        broken = {twin.breaks for twin in self.twins}
        return sorted({check for model in self.models if not model.is_standalone for check in model.checks} - broken)


def read_suite(spec: str, specs: Path) -> Suite:
    """Read the models in `specs`/`spec` or else `specs`/tla, and the twins in `specs`/twins.

    Raises CannotCheck if any is unusable.
    """
    models = find_models(spec, specs / (spec if (specs / spec).is_dir() else SHARED))
    file = _read_mutants(specs / "twins" / f"{spec}.toml", models)
    models = [replace(m, check_deadlock=file.check_deadlock) if m.check_deadlock is None else m for m in models]
    return Suite(models, file.twin)


def read_standalone(module: Path, config: Path | None, libraries: Sequence[Path]) -> Suite:
    """One model without twins; `config` is by default the .cfg beside the module. Raises CannotCheck for a bad path."""
    config = config or module.parent / f"{module.stem}.cfg"
    if module.suffix != ".tla" or not module.is_file():
        raise CannotCheck(f"{module}: is not a TLA+ module; name a .tla file")
    if not config.is_file():
        raise CannotCheck(f"{config}: no such file; name a configuration of TLC with --config")
    module_texts(libraries)  # TLC would ignore a library that it cannot read
    model = replace(_read_model(config), name=config.stem, module=module)
    return Suite([replace(model, is_standalone=True, libraries=tuple(libraries))], [])


def read_suites(specs: Path) -> dict[str, Suite]:
    """The suite of every spec that has a model in a directory of `specs`, by name. Raises as `read_suite` does."""
    names = {path.name.partition("MC.")[0].lower() for path in specs.glob("*/*MC.*.cfg")}
    return {name: read_suite(name, specs) for name in sorted(names)}


# -- checking ---------------------------------------------------------------------------------------------------------


def check_model(tool: tlc.Tool, model: Model, *, workers: int, timeout_s: float) -> ModelResult:
    """Search the whole model, and compare the result with what its header promises."""
    before = _cpu_seconds()
    outcome = tlc.run(
        tool,
        model.module,
        model.config,
        workers=workers,
        heap_mb=HEAP_MB,
        is_short=model.is_short,
        timeout_s=timeout_s,
        libraries=(*model.directories, COMMUNITY),
        check_deadlock=model.check_deadlock is not False,
    )
    fault = cannot = None
    if outcome.violated == tlc.DEADLOCK:
        fault = f"deadlock reached; if its behaviours are meant to end, add CHECK_DEADLOCK FALSE to {model.config.name}"
    elif outcome.violated == tlc.TEMPORAL:
        fault = f"a temporal property is violated: {' or '.join(model.properties)}"
    elif outcome.violated is not None:
        fault = f"{outcome.violated} is violated"
    elif outcome.error is not None:
        cannot = outcome.error
    elif model.states is None and not model.is_standalone:
        fault = f"{model.config.name} promises no number of states: add \\* distinct states: {outcome.distinct}"
    elif model.states not in (None, outcome.distinct):
        fault = f"{outcome.distinct} distinct states, but {model.config.name} promises {model.states}"
    return ModelResult(
        model=model.name,
        says=model.says,
        distinct_states=outcome.distinct,
        seconds=outcome.seconds,
        cpu_seconds=_cpu_seconds() - before,
        violated=outcome.violated,
        fault=fault,
        cannot=cannot,
        behaviour=outcome.behaviour,
        log=outcome.log,
    )


def _cpu_seconds() -> float:
    """The processor time of all TLCs that have ended so far. Here they run one after the other."""
    times = os.times()
    return times.children_user + times.children_system


def check_mutant(tool: tlc.Tool, model: Model, twin: SpecMutant, *, workers: int, timeout_s: float) -> SpecMutantResult:
    """Apply the twin's change in a scratch directory, and check that it violates the invariant that the twin names."""
    began, before = time.monotonic(), _cpu_seconds()
    with tempfile.TemporaryDirectory(prefix="twin-") as scratch:
        directory = Path(scratch)
        for module in (path for source in reversed(model.directories) for path in source.glob("*.tla")):
            shutil.copy(module, directory)
        (directory / f"{twin.module}.tla").write_text(changed_module(directory, twin))
        config = directory / model.config.name
        config.write_text(checking_only(model.config.read_text(), twin.breaks))
        outcome = tlc.run(
            tool,
            directory / model.module.name,
            config,
            workers=workers,
            heap_mb=HEAP_MB,
            is_short=True,  # the search ends at the first violation, long before the model's size matters
            libraries=[COMMUNITY],
            timeout_s=timeout_s,
        )
    fault = cannot = None
    if outcome.error is not None:
        cannot = outcome.error
    elif outcome.violated is None:  # nothing else was checked
        fault = f"TLC did not refute it: {twin.breaks} holds in all {outcome.distinct} states"
    return SpecMutantResult(
        twin=twin.name,
        model=twin.model,
        breaks=twin.breaks,
        distinct_states=outcome.distinct,
        seconds=time.monotonic() - began,
        cpu_seconds=_cpu_seconds() - before,
        fault=fault,
        cannot=cannot,
    )


def changed_module(directory: Path, twin: SpecMutant) -> str:
    """The module with the twin's change. Raises CannotCheck unless there is exactly one place for it, on one line."""
    module = directory / f"{twin.module}.tla"
    if not module.is_file():
        raise CannotCheck(f"twin {twin.name}: there is no module {module}")
    text = module.read_text()
    found = text.count(twin.find)
    if found != 1 or "\n" in twin.find:
        raise CannotCheck(
            f"twin {twin.name}: {twin.find!r} must stand exactly once, on one line, in {module.name}; found {found}"
        )
    return text.replace(twin.find, twin.replace)


class Report(msgspec.Struct, frozen=True):
    """The results for one spec; `unbroken` are the invariants that no twin breaks, except in failed models."""

    models: list[ModelResult]
    twins: list[SpecMutantResult]
    unbroken: list[str]
    scope: Scope

    @property
    def exit_code(self) -> int:
        """0: all is well; 1: something is wrong with the spec, a model or a twin; 2: something could not be checked."""
        results: list[ModelResult | SpecMutantResult] = [*self.models, *self.twins]
        if any(result.cannot is not None for result in results):
            return 2
        return 1 if self.unbroken or any(result.fault is not None for result in results) else 0


def check(
    tool: tlc.Tool,
    suite: Suite,
    models: Sequence[Model],
    twins: Sequence[SpecMutant],
    *,
    workers: int,
    timeout_s: float,
    seen: Callable[[ModelResult | SpecMutantResult], None] = lambda _: None,
) -> Report:
    """Check these of the suite's models and twins one by one, and pass each result to `seen` as it comes."""
    model_results, mutant_results = list[ModelResult](), list[SpecMutantResult]()
    for model in models:
        model_results.append(check_model(tool, model, workers=workers, timeout_s=timeout_s))
        seen(model_results[-1])
    for twin in twins:
        mutant_results.append(check_mutant(tool, suite.model(twin.model), twin, workers=workers, timeout_s=timeout_s))
        seen(mutant_results[-1])
    scope = Scope([tool.release], [model.scope for model in models])
    failed = (suite.model(result.model) for result in model_results if result.violated or result.cannot)
    unproven = {name for model in failed for name in model.checks}
    return Report(model_results, mutant_results, [name for name in suite.unbroken() if name not in unproven], scope)
