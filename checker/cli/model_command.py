"""`checker model`: checks a spec's bounded models and twins; prints a table for people or JSON for machines."""

import os
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console

from checker import resources
from checker.errors import CannotCheck
from checker.modelcheck.model import (
    Model,
    ModelResult,
    Report,
    SpecMutant,
    SpecMutantResult,
    Suite,
    check,
    read_standalone,
    read_suite,
)
from checker.modelcheck.results import Recorder
from checker.progress import Progress
from checker.terminal import Terminal, echo, echo_json
from checker.tla import tlc

SPECS = resources.specs()
BEHAVIOUR_STATES = 12  # how many of a counterexample's last states are printed


def model_command(
    module: Annotated[Path | None, typer.Argument(help="A .tla file to check, instead of --spec.")] = None,
    config: Annotated[
        Path | None, typer.Option(help="The TLC configuration of MODULE.", show_default="MODULE.cfg")
    ] = None,
    library: Annotated[
        list[Path] | None, typer.Option(help="A folder or jar with modules that MODULE extends; may be repeated.")
    ] = None,
    deep: Annotated[bool, typer.Option("--deep", help="Check the deep models too: minutes.")] = False,
    spec: Annotated[str, typer.Option(help="Which spec: as in tla/ and twins/.")] = "register",
    specs: Annotated[Path, typer.Option(help="The directory with tla/ and twins/.", show_default="spec")] = SPECS,
    only: Annotated[
        list[str] | None, typer.Option("--only", help="Check only the model or twin of this name (repeatable).")
    ] = None,
    workers: Annotated[int | None, typer.Option(min=1, help="TLC's workers.", show_default="one a core")] = None,
    timeout_s: Annotated[float, typer.Option("--timeout", min=1, help="Time limit for each, in seconds.")] = 900.0,
    record: Annotated[
        bool, typer.Option("--record", help="Record each long model that holds in long-runs.csv and RESULTS.md.")
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
    tlc_jar: Annotated[Path | None, typer.Option("--tlc-jar", help="The tla2tools.jar to use.")] = None,
) -> None:
    """Model-check one module, or every bounded model and broken twin of a spec.

    \b
    Example: checker model Lock.tla --config Lock.cfg
    Example: checker model --deep
    """
    console = Terminal(stderr=as_json)
    try:
        if module is None and (config or library):
            raise CannotCheck("--config and --library need a module: checker model Lock.tla --config Lock.cfg")
        if module is not None and record:
            raise CannotCheck(f"--record is for the models of --spec; leave it out to check {module}")
        suite = read_standalone(module, config, library or ()) if module else read_suite(spec, specs)
        models, twins = _chosen(suite, only, deep)
        run = partial(
            check,
            tlc.locate(tlc_jar),
            suite,
            models,
            twins,
            workers=workers or os.cpu_count() or 1,
            timeout_s=timeout_s,
        )
        names = [*(f"model {model.name}" for model in models), *(f"twin {twin.name}" for twin in twins)]
        report = _show(console, names, run, Recorder(specs, spec, suite) if record else None)
    except CannotCheck as error:
        echo(f"could not check: {error}", err=True)
        raise typer.Exit(2) from None
    if as_json:
        echo_json(report)
    else:
        _summarize(console, report, is_standalone=module is not None)
    raise typer.Exit(report.exit_code)


def _chosen(suite: Suite, only: list[str] | None, deep: bool) -> tuple[list[Model], list[SpecMutant]]:
    models = [model for model in suite.models if (model.name in only if only else deep or not model.is_deep)]
    twins = [twin for twin in suite.twins if not only or twin.name in only]
    if not models and not twins:
        names = ", ".join([*(model.name for model in suite.models), *(twin.name for twin in suite.twins)])
        raise CannotCheck(f"--only {' '.join(only or [])}: there is no such model or twin; there are {names}")
    return models, twins


def _show(
    console: Console,
    names: Sequence[str],
    run: Callable[..., Report],
    recorder: Recorder | None,
) -> Report:
    """Run the check, and print a line for each result as it comes; `names` has what is checked, in order."""
    width = max(map(len, names))
    console.print(f"{'':{width}}  {'states':>10}  {'seconds':>7}")
    with Progress("checking", names[0]) as progress:
        left = iter(names[1:])

        def seen(result: ModelResult | SpecMutantResult) -> None:
            console.print(_line(result, width), markup=False)
            if recorder is not None and isinstance(result, ModelResult):
                recorder.record(result)
            progress.notify(next(left, "done"))

        return run(seen=seen)


def _line(result: ModelResult | SpecMutantResult, width: int) -> str:
    if isinstance(result, ModelResult):
        name, well = f"model {result.model}", "ok"
    else:
        name, well = f"twin {result.twin}", f"refuted by {result.breaks} in {result.model}"
    outcome = "could not check" if result.cannot is not None else "FAULT" if result.fault is not None else well
    return f"{name:{width}}  {result.distinct_states:>10,}  {result.seconds:>7.1f}  {outcome}"


def _summarize(console: Console, report: Report, *, is_standalone: bool) -> None:
    for model in report.models:
        if trouble := model.cannot or model.fault:
            about = f" ({model.says})" if model.says else ""
            console.print(f"\nmodel {model.model}{about}: {trouble}", markup=False)
            for state in model.behaviour[-BEHAVIOUR_STATES:]:
                console.print(state, markup=False)
    for twin in report.twins:
        if trouble := twin.cannot or twin.fault:
            console.print(f"\ntwin {twin.twin}: {trouble}", markup=False)
    for check_name in report.unbroken:
        console.print(f"\n{check_name}: no twin breaks it, so that it holds is no evidence: add one", markup=False)
    console.print("", *(line for release in report.scope.tlc for line in release.lines()), sep="\n", markup=False)
    if is_standalone and report.exit_code == 0:
        console.print(*report.scope.specs[0].lines(), sep="\n", markup=False)
    elif skipped := [each.name for each in report.scope.specs if tlc.DEADLOCK in each.not_checked]:
        console.print(f"not checked: deadlock (switched off) in {', '.join(skipped)}", markup=False)
    states = sum(model.distinct_states for model in report.models)
    totals = [f"models: {_passed(report.models)} passed, with {states:,} states"] if report.models else []
    if report.twins:
        totals.append(f"twins: {_passed(report.twins)} refuted")
    if report.unbroken:
        totals.append(f"invariants and properties without a twin: {len(report.unbroken)}")
    console.print(f"\n{'; '.join(totals)}", markup=False)


def _passed(results: Sequence[ModelResult | SpecMutantResult]) -> str:
    return f"{sum(result.fault is None and result.cannot is None for result in results)} of {len(results)}"
