"""Keeps TLC's logs of bounded models and broken twins, and writes RESULTS.md from them, so that no figure is typed.

    <specs>/logs/<spec>/<model>.log            one log a model
    <specs>/logs/<spec>/twins/<twin>.log       and one a twin
    <specs>/logs/<spec>.weaken.log             the last complete run of `checker weaken`, all YAML
    <specs>/RESULTS.md                         the tables

A log begins with what was run, as YAML up to a line `---`. What follows are TLC's own messages; the tables take the
numbers of states from there. Of a counterexample there are the steps, without the states.
"""

import platform
import re
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec
import yaml

from checker import tla_source, tlc
from checker.errors import CannotCheck
from checker.model import Model, ModelResult, Suite, Twin, TwinResult, read_suite
from checker.weaken import NO_VERDICT, Report

LOGS: Final = "logs"
TWINS: Final = "twins"
WEAKEN_LOG: Final = ".weaken.log"
PAGE: Final = "RESULTS.md"
WIDTH: Final = 100
_DEPTH = re.compile(r"depth of the complete state graph search is (\d+)")
_THEOREM = re.compile(r"^THEOREM (\w+) ==\s*(\w+(?: \\/ \w+)*) =>\s*(.+?)(?=\n\s*\n|\n\S)", re.MULTILINE | re.DOTALL)


class Run(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """What was run, and how it ended. `ended` is false if TLC was stopped, or could not check the model.

    `modules` is the Git tree of the modules: unlike a commit, it stays the same when a branch is rebased.
    `promises` are the theorems about the model's specification, as sentences, each with the checks that it names; of a
    twin, they are those that it breaks.
    """

    spec: str
    model: str
    about: str
    command: str
    result: str
    ended: bool
    seconds: float
    cpu_seconds: float
    modules: str
    machine: str
    twin: str = ""
    change: str = ""
    breaks: str = ""
    promises: dict[str, list[str]] = {}


class Log(msgspec.Struct, frozen=True):
    """A log: what was run, and the numbers that TLC reported."""

    run: Run
    distinct: int
    generated: int
    depth: int | None


class WeakenLog(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A run of `checker weaken` over all weakenings: the size of its corpus, the models it had, and what it found."""

    command: str
    traces: int
    events: int
    model_states_max: int
    models: list[str]
    seconds: int
    cpu_seconds: int
    report: Report
    modules: str = ""
    machine: str = ""


# -- keeping ----------------------------------------------------------------------------------------------------------


class LogWriter:
    """Keeps the logs of one spec's suite, and the page. Logs of models and twins that are gone are deleted."""

    def __init__(self, specs: Path, spec: str, suite: Suite) -> None:
        self._specs = specs
        self._spec = spec
        self._suite = suite
        self._folder = specs / LOGS / spec
        self._modules = _tree(specs, suite.models[0].module.parent.name)
        self._machine = _machine()
        for folder, every in ((self._folder, suite.models), (self._folder / TWINS, suite.twins)):
            folder.mkdir(parents=True, exist_ok=True)
            for path in folder.glob("*.log"):
                if path.stem not in {each.name for each in every}:
                    path.unlink()

    def keep(self, result: ModelResult | TwinResult) -> None:
        """Write the log of a result, in place of an earlier one, and the page."""
        if isinstance(result, ModelResult):
            path = self._folder / f"{result.model}.log"
            model = self._suite.model(result.model)
            run = self._run(model, model.name, model.says, result, "holds")
        else:
            path = self._folder / TWINS / f"{result.twin}.log"
            run = self._run_of_twin(next(twin for twin in self._suite.twins if twin.name == result.twin), result)
        head = yaml.safe_dump(msgspec.to_builtins(run), sort_keys=False, width=WIDTH, allow_unicode=True)
        path.write_text(f"{head}---\n" + "\n".join(result.log) + "\n", encoding="utf-8")
        (self._specs / PAGE).write_text(results_page(self._specs), encoding="utf-8")

    def _run_of_twin(self, twin: Twin, result: TwinResult) -> Run:
        return msgspec.structs.replace(
            self._run(self._suite.model(twin.model), twin.name, twin.why, result, "refuted", twin.breaks),
            twin=twin.name,
            change=f"{twin.module}: {twin.replace.strip()} instead of {twin.find.strip()}",
            breaks=twin.breaks,
        )

    def _run(
        self,
        model: Model,
        name: str,
        about: str,
        result: ModelResult | TwinResult,
        expected: str,
        check: str | None = None,
    ) -> Run:
        """What models and twins have in common; `expected` is the result if there is no fault."""
        return Run(
            spec=self._spec,
            model=model.name,
            about=about,
            command=f"checker model --spec {self._spec} --only {name}",
            result=result.cannot or result.fault or expected,
            ended=result.cannot is None,
            seconds=round(result.seconds, 1),
            cpu_seconds=round(result.cpu_seconds, 1),
            modules=self._modules,
            machine=self._machine,
            promises=promises(model, check),
        )


def keep_weaken_log(specs: Path, spec: str, log: WeakenLog) -> None:
    """Write the log, in place of an earlier one, and the page."""
    fields = msgspec.to_builtins(msgspec.structs.replace(log, modules=_tree(specs), machine=_machine()))
    (specs / LOGS).mkdir(exist_ok=True)
    text = yaml.safe_dump(fields, sort_keys=False, width=WIDTH, allow_unicode=True)
    (specs / LOGS / f"{spec}{WEAKEN_LOG}").write_text(text, encoding="utf-8")
    (specs / PAGE).write_text(results_page(specs), encoding="utf-8")


def _tree(specs: Path, modules: str = "tla") -> str:
    """The Git tree of the modules, marked if they differ from it; empty outside of Git."""
    found = _git(specs, "rev-parse", "--short", f"HEAD:./{modules}")
    return found and found + (" with changes" if _git(specs, "status", "--porcelain", modules) else "")


def _git(folder: Path, *arguments: str) -> str:
    try:
        return subprocess.run(["git", *arguments], cwd=folder, capture_output=True, text=True).stdout.strip()
    except OSError:
        return ""


def _machine() -> str:
    found = re.search(r"^model name\s*:\s*(.+)$", _read("/proc/cpuinfo"), re.MULTILINE)
    return f"{found[1] if found else platform.processor() or platform.machine()}, {platform.system()}"


def _read(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8")
    except OSError:
        return ""


def promises(model: Model, check: str | None = None) -> dict[str, list[str]]:
    """The theorems about a model's specification, as sentences, with the checks that each names.

    A theorem counts if the model has one of its checks, or just this `check`. It may name a list of checks instead.
    """
    source = tla_source.read(model.module.parent, model.module.stem)
    found = {}
    for module in sorted(source.modules):
        path = model.module.with_name(f"{module}.tla")
        for theorem, about, body in _THEOREM.findall(path.read_text(encoding="utf-8") if path.is_file() else ""):
            names = re.findall(r"\w+", body)
            wanted = {check} if check else set(model.checks)
            checks = {each for name in names for each in checks_of(name, source)}
            if model.specification in about.split() and wanted & checks:
                found[sentence(theorem)] = names
    return found


def checks_of(name: str, source: tla_source.Source) -> Sequence[str]:
    """The checks that a name in a theorem stands for: itself, or those in the list that it is defined as."""
    conjuncts = source.definitions[name].conjuncts if name in source.definitions else ()
    is_list = conjuncts and all(re.fullmatch(r"\w+", conjunct) for conjunct in conjuncts)
    return conjuncts if is_list else (name,)


def sentence(name: str) -> str:
    """`AReadIsFresh` as "A read is fresh"."""
    return " ".join(re.findall(r"[A-Z][a-z0-9]*", name)).capitalize()


# -- the page ---------------------------------------------------------------------------------------------------------


def read_log(path: Path) -> Log:
    """Read a log. Raises CannotCheck if it is not one."""
    head, _, output = path.read_text(encoding="utf-8").partition("\n---\n")
    try:
        run = msgspec.convert(yaml.safe_load(head), Run)
    except (yaml.YAMLError, msgspec.ValidationError) as error:
        raise CannotCheck(f"{path}: {error}; delete it, and run the model again with --keep-logs") from error
    generated, distinct = tlc.counts(output) or (0, 0)
    depth = _DEPTH.search(output)
    return Log(run, distinct, generated, int(depth[1]) if depth else None)


def results_page(specs: Path) -> str:
    """The text of RESULTS.md, from the logs alone."""
    return "\n".join(_page(specs)) + "\n"


def _page(specs: Path) -> Iterator[str]:
    yield "# Results of model checking\n"
    yield "`checker model --keep-logs` writes this page from TLC's logs in `logs/`: edit neither.\n"
    yield "Each row is a run that ended; its log begins with the command that repeats it. Seconds of CPU are"
    yield "comparable; seconds by the clock depend on what else the machine did."
    for folder in sorted(path for path in (specs / LOGS).iterdir() if path.is_dir()):
        models = _logs(folder)
        twins = _logs(folder / TWINS)
        yield f"\n## {folder.name.capitalize()}\n"
        yield from _promises(models, twins)
        yield from _models(models)
        yield from _twins(twins)
        yield from _missing(read_suite(folder.name, specs), [*models, *twins])
    for path in sorted((specs / LOGS).glob(f"*{WEAKEN_LOG}")):
        yield f"\n## {path.name.removesuffix(WEAKEN_LOG).capitalize()}, with one condition removed\n"
        yield from _weakenings(path)


def _logs(folder: Path) -> list[Log]:
    logs = [read_log(path) for path in sorted(folder.glob("*.log"))]
    return sorted(logs, key=lambda log: (log.run.model, log.run.twin) if log.run.twin else (log.distinct, ""))


def _promises(models: Iterable[Log], twins: Sequence[Log]) -> Iterator[str]:
    ended = [log.run for log in models if log.run.ended]
    yield "| promise | checked as | in the models | twins that break it |"
    yield "|---|---|---|--:|"
    found = {promise: checks for run in ended for promise, checks in run.promises.items()}
    held = {promise: [run.model for run in ended if promise in run.promises] for promise in found}
    for promise in sorted(found, key=lambda promise: -len(held[promise])):
        checks = ", ".join(f"`{check}`" for check in found[promise])
        broken = sum(twin.run.ended and promise in twin.run.promises for twin in twins)
        yield f"| {promise} | {checks} | {', '.join(held[promise])} | {broken} |"


def _models(logs: Iterable[Log]) -> Iterator[str]:
    ended = [log for log in logs if log.run.ended]
    yield "\n| model | what happens | distinct states | generated | depth | s of CPU | s | result |"
    yield "|---|---|--:|--:|--:|--:|--:|---|"
    for log in ended:
        yield (
            f"| {log.run.model} | {log.run.about} | {log.distinct:,} | {log.generated:,} | {log.depth or ''} "
            f"| {log.run.cpu_seconds:,.0f} | {log.run.seconds:,.0f} | {log.run.result} |"
        )
    distinct, generated = sum(log.distinct for log in ended), sum(log.generated for log in ended)
    cpu_seconds, seconds = sum(log.run.cpu_seconds for log in ended), sum(log.run.seconds for log in ended)
    yield f"| {len(ended)} models | | {distinct:,} | {generated:,} | | {cpu_seconds:,.0f} | {seconds:,.0f} | |"


def _twins(logs: Iterable[Log]) -> Iterator[str]:
    ended = [log for log in logs if log.run.ended]
    yield "\n| broken twin | why it must fail | in the model | breaks | after states | s of CPU | result |"
    yield "|---|---|---|---|--:|--:|---|"
    for log in ended:
        yield (
            f"| {log.run.twin} | {log.run.about} | {log.run.model} | `{log.run.breaks}` | {log.distinct:,} "
            f"| {log.run.cpu_seconds:,.0f} | {log.run.result} |"
        )


def _weakenings(path: Path) -> Iterator[str]:
    try:
        log = msgspec.convert(yaml.safe_load(path.read_text(encoding="utf-8")), WeakenLog)
    except (yaml.YAMLError, msgspec.ValidationError) as error:
        raise CannotCheck(f"{path}: {error}; delete it, and run `checker weaken` again with --keep-log") from error
    judged, killed = log.report.judged, log.report.killed
    by_corpus = sum(bool(one.corpus) for one in judged)
    undefined = sum(one.corpus.startswith(NO_VERDICT) for one in judged)
    yield f"`{log.command}` wrote `{LOGS}/{path.name}`."
    yield f"The corpus had {log.traces:,} traces with {log.events:,} events. What it missed was tried on the models of"
    yield f"at most {log.model_states_max:,} states ({', '.join(log.models) or 'none'}), and on no larger one.\n"
    yield "| weakenings | change a verdict | make a replay fail | change a model | survive | faults | s of CPU | s |"
    yield "|--:|--:|--:|--:|--:|--:|--:|--:|"
    yield (
        f"| {len(judged)} | {by_corpus - undefined} | {undefined} | {killed - by_corpus} | {len(judged) - killed} "
        f"| {len(log.report.faults)} | {log.cpu_seconds:,} | {log.seconds:,} |"
    )
    if killed < len(judged):
        yield "\nA survivor is a fault unless `twins/survivors.toml` explains it:\n"
        yield from (f"- `{one.name}`" for one in judged if not one.killed)


def _missing(suite: Suite, logs: Iterable[Log]) -> Iterator[str]:
    """The models and twins of which no run has ended, with what is known."""
    results = {log.run.twin or log.run.model: log.run.result for log in logs}
    ended = {log.run.twin or log.run.model for log in logs if log.run.ended}
    names = [name for name in (*(m.name for m in suite.models), *(t.name for t in suite.twins)) if name not in ended]
    if names:
        yield "\nNo run of these has ended yet, so the page shows nothing of them:\n"
        yield from (f"- {name}: {results.get(name, 'not run with --keep-logs')}" for name in names)
