"""`checker model`: checks a spec's bounded models and spec mutants; prints a table for people or JSON for machines."""

import os
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
import typer
from rich.console import Console

from checker.behaviours import Behaviours, simulation
from checker.behaviours.itf import write_itf
from checker.cli.options import AsJson, Libraries, Timeout, TlcJar, Workers
from checker.errors import CannotCheck
from checker.report import as_junit
from checker.report.counterexample import as_html
from checker.specs.modelcheck import standalone
from checker.specs.modelcheck.model import (
    BoundedModel,
    ModelResult,
    SpecMutant,
    SpecMutantResult,
    Suite,
    SuiteResult,
    check,
    read_suite,
)
from checker.specs.modelcheck.results import LongRunRecorder
from checker.support import resources
from checker.support.progress import Progress
from checker.support.terminal import Terminal, echo_json
from checker.support.untrusted import replace_file, require_no_link
from checker.tla import counterexample, tlc
from checker.verdict import Anomaly, Check, Verdict
from checker.verdict.scope import Scope

SPECS = resources.specs()
REPORTS = Path("runs/models")
BEHAVIOUR_STATES = 12  # how many of a counterexample's last states are printed


def model_command(
    module: Annotated[
        Path | None, typer.Argument(help="The .tla file, or the folder with .cfg files, to check instead of --spec.")
    ] = None,
    config: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Check MODULE with this TLC configuration.", show_default="MODULE.cfg"),
    ] = None,
    library: Libraries = None,
    translate: Annotated[
        bool, typer.Option("--translate", help="Translate PlusCal even if the module has a translation.")
    ] = False,
    reports: Annotated[
        Path, typer.Option(metavar="DIR", help="Write an HTML page for each counterexample into this directory.")
    ] = REPORTS,
    deep: Annotated[bool, typer.Option("--deep", help="Also check the deep models, which take minutes.")] = False,
    spec: Annotated[str, typer.Option(metavar="NAME", help="Check the spec in the folder of this name.")] = "register",
    specs: Annotated[
        Path, typer.Option(metavar="DIR", help="Look for the folders of specs in this directory.", show_default="spec")
    ] = SPECS,
    only: Annotated[
        list[str] | None,
        typer.Option("--only", metavar="NAME", help="Check only the model or spec mutant of this name."),
    ] = None,
    workers: Workers = None,
    timeout_s: Timeout = 900.0,
    record: Annotated[
        bool, typer.Option("--record", help="Record each model that holds in long-runs.csv and RESULTS.md.")
    ] = False,
    itf: Annotated[
        Path | None,
        typer.Option(metavar="DIR", help="Write random behaviours of MODULE here as ITF files, and skip the search."),
    ] = None,
    count: Annotated[
        int, typer.Option("--behaviours", metavar="N", min=1, help="With --itf, write this many behaviours.")
    ] = simulation.COUNT,
    steps: Annotated[
        int, typer.Option(metavar="N", min=1, help="With --itf, end each behaviour after this many steps.")
    ] = simulation.STEPS,
    seed: Annotated[
        int, typer.Option(metavar="N", help="With --itf, draw the behaviours with this seed.")
    ] = simulation.SEED,
    has_plain_picks: Annotated[
        bool, typer.Option("--plain-picks", help="With --itf, write the arguments of actions as a map, for itf-py.")
    ] = False,
    as_json: AsJson = False,
    junit: Annotated[
        Path | None, typer.Option("--junit", metavar="FILE", help="Write a JUnit report to this file.")
    ] = None,
    tlc_jar: TlcJar = None,
) -> None:
    """Model-check a module, or a spec and its mutants.

    A module needs only TLC's usual configuration. PlusCal is translated in a copy; your files are not changed.

    Example: checker model Lock.tla --config Small.cfg
             checker model --deep
             checker model Lock.tla --itf behaviours
    """
    console = Terminal(stderr=as_json, markup=False)
    if itf is not None:
        if module is None or translate or deep or only or record or junit:
            raise CannotCheck(
                "--itf needs a module, and cannot be combined with --translate, --deep, --only, --record or --junit"
            )
        with Progress("simulating", module.stem):
            behaviours = simulation.simulate(
                module,
                config,
                count=count,
                steps=steps,
                seed=seed,
                libraries=library or (),
                timeout_s=timeout_s,
                tlc_jar=tlc_jar,
            )
        _show_export(console, behaviours, write_itf(behaviours, itf, has_plain_picks=has_plain_picks), as_json)
        raise typer.Exit
    if has_plain_picks or (count, steps, seed) != (simulation.COUNT, simulation.STEPS, simulation.SEED):
        raise CannotCheck(
            "--behaviours, --steps, --seed and --plain-picks need --itf: checker model Lock.tla --itf DIR"
        )
    if module is None and (config or library or translate):
        raise CannotCheck("--config, --library and --translate need a module: checker model Lock.tla --config Lock.cfg")
    if module is not None and record:
        raise CannotCheck(f"--record is for the models of --spec; leave it out to check {module}")
    tool = tlc.locate(tlc_jar)
    with tempfile.TemporaryDirectory(prefix="checker-") as scratch:
        reader = standalone.Reader(tool, library or (), Path(scratch), reports / "translated", retranslates=translate)
        suite = reader.suite(module, config) if module else read_suite(spec, specs)
        models, mutants = _chosen(suite, only, deep)
        run = partial(check, tool, suite, models, mutants, workers=workers or os.cpu_count() or 1, timeout_s=timeout_s)
        names = [*(f"model {model.name}" for model in models), *(f"spec mutant {mutant.name}" for mutant in mutants)]
        report = _show(console, names, run, LongRunRecorder(specs, spec, suite) if record else None)
    report = msgspec.structs.replace(report, models=[_reported(each, report.scope, reports) for each in report.models])
    if as_json:
        echo_json(report)
    else:
        _summarize(console, report, is_standalone=module is not None)
    if junit is not None:
        require_no_link(junit)
        junit.parent.mkdir(parents=True, exist_ok=True)
        replace_file(junit, as_junit(_verdict(report, str(module or spec))))
    raise typer.Exit(report.exit_code)


def _verdict(report: SuiteResult, name: str) -> Verdict:
    """Return a suite's results as a verdict, which has a check for each model and each spec mutant."""

    def checked(name: str, problem: str | None, error: str | None = None, states: Sequence[str] = ()) -> Check:
        if error is not None:
            return Check(name, reasons=[error])
        return Check(name, [] if problem is None else [Anomaly(name, "\n".join([problem, *states]))])

    checks = [
        *(checked(f"model {m.model}", m.problem, m.error, m.behaviour[-BEHAVIOUR_STATES:]) for m in report.models),
        *(checked(f"spec mutant {each.mutant}", each.problem, each.error) for each in report.mutants),
        *(checked(each, "no spec mutant breaks it, so it may hold vacuously") for each in report.unbroken),
    ]
    return Verdict(run=name, checks=checks, scope=report.scope)


def _show_export(console: Console, behaviours: Behaviours, files: Sequence[Path], as_json: bool) -> None:
    console.print(f"wrote {behaviours} to {files[0].parent}")
    if behaviours.never_taken:
        console.print(f"actions that were never taken: {', '.join(behaviours.never_taken)}")
    if as_json:
        echo_json({"files": list(map(str, files)), "never_taken": behaviours.never_taken})


def _chosen(suite: Suite, only: list[str] | None, deep: bool) -> tuple[list[BoundedModel], list[SpecMutant]]:
    named = [*(only or ()), *(name + standalone.RETRANSLATED for name in only or ())]
    models = [model for model in suite.models if (model.name in named if only else deep or not model.is_deep)]
    mutants = [mutant for mutant in suite.mutants if not only or mutant.name in only]
    if not models and not mutants:
        names = ", ".join([*(model.name for model in suite.models), *(mutant.name for mutant in suite.mutants)])
        raise CannotCheck(f"--only {' '.join(only or [])}: there is no such model or spec mutant; there are {names}")
    return models, mutants


def _show(
    console: Console,
    names: Sequence[str],
    run: Callable[..., SuiteResult],
    recorder: LongRunRecorder | None,
) -> SuiteResult:
    """Call `run`, print a line for each result as it arrives, and return all results.

    `names` lists the models and spec mutants in the order in which they are checked.
    """
    width = max(map(len, names))
    console.print(f"{'':{width}}  {'states':>10}  {'seconds':>7}")
    with Progress("checking", names[0]) as progress:
        left = iter(names[1:])

        def seen(result: ModelResult | SpecMutantResult) -> None:
            console.print(_line(result, width))
            if recorder is not None and isinstance(result, ModelResult):
                recorder.record(result)
            progress.notify(next(left, "done"))

        return run(seen=seen)


def _reported(result: ModelResult, scope: Scope, folder: Path) -> ModelResult:
    """Write an HTML page for a model's counterexample, if any, and return the result with the page's path."""
    if not result.behaviour:
        return result
    about = [
        f"{result.distinct_states:,} distinct states in {result.seconds:.1f} s",
        *(line for release in scope.tlc for line in release.lines()),
        *result.notes,
    ]
    behaviour = counterexample.parse(result.behaviour)
    problem = result.problem or result.error or ""
    page = as_html(result.model, problem, behaviour, about, is_refuted=not result.error)
    file = folder / f"{result.model}.html"
    try:
        folder.mkdir(parents=True, exist_ok=True)
        replace_file(file, page.encode())
    except OSError as error:  # the result matters more
        return msgspec.structs.replace(result, notes=[*result.notes, f"no report was written ({error}); see --reports"])
    return msgspec.structs.replace(result, report=str(file))


def _line(result: ModelResult | SpecMutantResult, width: int) -> str:
    if isinstance(result, ModelResult):
        name, well = f"model {result.model}", "ok"
    else:
        name, well = f"spec mutant {result.mutant}", f"refuted by {result.breaks} in {result.model}"
    outcome = "could not check" if result.error is not None else "FAILED" if result.problem is not None else well
    return f"{name:{width}}  {result.distinct_states:>10,}  {result.seconds:>7.1f}  {outcome}"


def _summarize(console: Console, report: SuiteResult, *, is_standalone: bool) -> None:
    for model in report.models:
        if problem := model.error or model.problem:
            about = f" ({model.description})" if model.description else ""
            console.print(f"\nmodel {model.model}{about}: {problem}")
            for state in model.behaviour[-BEHAVIOUR_STATES:]:
                console.print(state)
        if model.report:
            console.print(f"report: {model.report}")
        for note in model.notes:
            console.print(f"note on {model.model}: {note}")
    for mutant in report.mutants:
        if problem := mutant.error or mutant.problem:
            console.print(f"\nspec mutant {mutant.mutant}: {problem}")
    for check_name in report.unbroken:
        console.print(f"\n{check_name}: no spec mutant breaks it, so it may hold vacuously: add one")
    console.print("", *(line for release in report.scope.tlc for line in release.lines()), sep="\n")
    if is_standalone and report.exit_code == 0:
        console.print(*(line for each in report.scope.specs for line in each.lines()), sep="\n")
    elif skipped := [each.name for each in report.scope.specs if tlc.DEADLOCK in each.not_checked]:
        console.print(f"not checked: deadlock (switched off) in {', '.join(skipped)}")
    states = sum(model.distinct_states for model in report.models)
    totals = [f"models: {_passed(report.models)} passed, with {states:,} states"] if report.models else []
    if report.mutants:
        totals.append(f"spec mutants: {_passed(report.mutants)} refuted")
    if report.unbroken:
        totals.append(f"invariants and properties without a spec mutant: {len(report.unbroken)}")
    console.print(f"\n{'; '.join(totals)}")


def _passed(results: Sequence[ModelResult | SpecMutantResult]) -> str:
    return f"{sum(result.problem is None and result.error is None for result in results)} of {len(results)}"
