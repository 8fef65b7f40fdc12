"""The commands that run one scenario (`tracegen run`) or create a plug-in (`new-system`)."""

import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Final, NoReturn

import typer

from checker.cli.options import KnownFile, Verbose
from checker.errors import CannotCheck, unexpected
from checker.history import read_history
from checker.report import echo_verdict
from checker.report.summary import summary_line
from checker.run.run_file import RunFile
from checker.support.progress import Notify, Progress
from checker.support.terminal import echo, echo_json
from checker.verdict import ACCEPTED, REFUSED, UNCHECKED, Verdict
from checker.verdict.known import KnownFinding, read_known
from tracegen.cli.options import (
    FILES_HELP,
    OVERLAP_HELP,
    RUNS,
    AsJson,
    Keep,
    Mutants,
    Options,
    Runs,
    Seed,
    SystemBackend,
    SystemName,
    parse_faults,
    parse_options,
)
from tracegen.core.calling import run_interruptibly
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import erasing_secrets, redacted, with_environment
from tracegen.core.run_paths import RunPaths, new_run
from tracegen.core.scenario import OVERLAP_MAX, Scenario
from tracegen.core.system import System
from tracegen.core.workload import Suite
from tracegen.faults.registry import PRESETS
from tracegen.runner.report import describe_record, describe_run, describe_times, read_report
from tracegen.runner.run import record, run
from tracegen.systems.loading import TOY, default_scenario, load, load_scenario

_ROTATION: Final = "Without a scenario"


def _rotation_option(metavar: str, text: str, default: str, **limits: Any) -> Any:
    return typer.Option(metavar=metavar, help=text, show_default=default, rich_help_panel=_ROTATION, **limits)


def run_command(
    scenario: Annotated[
        str | None, typer.Argument(help="A scenario's name (see `tracegen scenarios`), or its file.")
    ] = None,
    system: SystemName = None,
    options: Options = None,
    backend: SystemBackend = None,
    seed: Seed = None,
    out: Annotated[
        Path | None,
        typer.Option(
            metavar="DIR",
            help="Record the run in this directory, which must be new or empty.",
            show_default="RUNS/SCENARIO-SEED",
        ),
    ] = None,
    runs: Runs = RUNS,
    keep: Keep = False,
    mutant: Mutants = None,
    checks: Annotated[bool, typer.Option("--check/--no-check", help="Check the run, or only record it.")] = True,
    known: KnownFile = None,
    as_json: AsJson = False,
    is_verbose: Verbose = False,
    faults: Annotated[
        str | None,
        _rotation_option(
            "FAULT,...",
            f"Inject these faults: {', '.join(PRESETS)}, the plug-in's own, or none.",
            "those that the plug-in declares",
        ),
    ] = None,
    seconds: Annotated[
        float | None, _rotation_option("N", "Keep up the load for at least this many seconds.", "20", min=0)
    ] = None,
    fault_seconds: Annotated[
        float | None,
        _rotation_option("N", "Hold each fault this many seconds. Exceed the system's election timeout.", "2", min=0.1),
    ] = None,
    overlap: Annotated[int | None, _rotation_option("N", OVERLAP_HELP, "1", min=1, max=OVERLAP_MAX)] = None,
    when: Annotated[
        str | None,
        _rotation_option(
            "EVENT,...", "Follow faults up with others, at nodes that log these trace events, or any_event.", "none"
        ),
    ] = None,
    files: Annotated[str | None, _rotation_option("GLOB", FILES_HELP, "the plug-in's data_files")] = None,
    workload: Annotated[str | None, _rotation_option("NAME", "Run this workload of the plug-in.", "its first")] = None,
    model: Annotated[
        str | None, _rotation_option("NAME", "Check the history against this consistency model.", "the workload's")
    ] = None,
    clients: Annotated[
        int | None,
        _rotation_option("N", "Run this many clients at the same time.", "two for each node", min=1, max=500),
    ] = None,
    rate: Annotated[
        float | None, _rotation_option("N", "Send at most this many operations per second.", "200", min=1)
    ] = None,
    deadline: Annotated[
        float | None, _rotation_option("SECONDS", "Spend at most this long on checking the history.", "120", min=1)
    ] = None,
) -> None:
    """Break a system under load, and check what happened.

    Without a scenario, the faults that the system declares take turns. The run's directory gets the scenario, the
    history, the nodes' logs and traces, verdict.json, junit.xml and report.html.

    Example: tracegen run kill-one --seed 7 --out runs/kill-7
             tracegen run --system toy --set reads=cached
             tracegen run --system etcd --workload watch --faults kill,partition --overlap 2
    """
    rotation: dict[str, Any] = {"faults": parse_faults(faults), "duration_s": seconds, "fault_s": fault_seconds}
    rotation |= {
        "overlap": overlap,
        "when": parse_faults(when),
        "files": files,
        "workload": workload,
        "model": model,
        "count": clients,
        "rate_per_s": rate,
        "check_timeout_s": deadline,
    }
    rotation = {name: value for name, value in rotation.items() if value is not None}
    if scenario is not None and not rotation:
        loaded, found = load_scenario(scenario, system, parse_options(options, mutant))
    elif scenario is None and system is not None:
        loaded = load(system, parse_options(options, mutant))
        found = default_scenario(loaded, **rotation)
    else:
        raise HarnessError(f"give either a scenario, or --system with the options under '{_ROTATION}' in --help")
    found = found if seed is None else replace(found, seed=seed)
    if out is not None and out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise HarnessError(f"--out {out}: already exists; name a directory that does not exist")
    run_paths = RunPaths(out) if out else new_run(runs, f"{found.name}-{found.seed}")
    if checks:
        verdict = checked_run(loaded, found, run_paths, backend=backend, keep=keep, known=read_known(known))
        exit_with(verdict, as_json, is_verbose)
    with _running(loaded, found) as notify, erasing_secrets(run_paths, loaded.options):
        run_interruptibly(record(loaded, found, run_paths, backend=backend, keep=keep, notify=notify))
    report = read_report(run_paths)
    if as_json:
        echo_json(report)
    else:
        echo("\n".join([*describe_run(report), *describe_record(report, read_history(run_paths.root))]))
        if is_verbose:
            echo(describe_times(report.stages))
        echo(summary_line("run", str(run_paths.root)))
        echo(summary_line("verdict", "none: with --no-check, the history and the traces were only recorded"))
    raise typer.Exit(UNCHECKED if report.inadequate else REFUSED if report.problems else ACCEPTED)


def new_system_command(
    name: Annotated[str, typer.Argument(help="The name of the system and its folder: letters, digits, hyphens.")],
    toml: Annotated[
        bool,
        typer.Option("--toml", help="Write the plug-in in TOML, for a system with an HTTP or command-line client."),
    ] = False,
    is_application: Annotated[
        bool, typer.Option("--app", help="Describe an application that keeps its state in S3, for `tracegen app`.")
    ] = False,
) -> None:
    """Write a plug-in to start from.

    A plug-in tells tracegen how to start a system and how to call it. The new plug-in has comments, and runs at once on
    a toy server. Change it until it starts your system.

    Example: tracegen new-system mine && tracegen run --system mine
    """
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9_-]*", name):
        raise HarnessError(f"{name!r} is not a valid name; use a letter, and then letters, digits and hyphens")
    file = Path(name, "app" if is_application else "system").with_suffix(".toml" if toml else ".py")
    command = "tracegen app" if is_application else "tracegen run --system"
    text = re.sub("(--system|tracegen app) toy", rf"\1 {name}", (TOY / file.name).read_text(encoding="utf-8"))
    try:
        file.parent.mkdir()
        file.write_text(text.replace("Toy", re.sub("[-_]", "", name.title())), encoding="utf-8")
        if not is_application:
            shutil.copy(TOY / "server.py", file.parent)
    except OSError as error:
        raise HarnessError(f"cannot create {name}: {error.strerror}; choose another name") from None
    written = file if is_application else f"{file}, and a toy server next to it"
    echo(f"Wrote {written}. It runs as it is: {command} {name}")


def checked_run(
    system: System,
    scenario: Scenario,
    run_paths: RunPaths,
    *,
    suite: Suite | None = None,
    backend: str | None = None,
    keep: bool = False,
    known: Sequence[KnownFinding] = (),
) -> Verdict:
    """Run a scenario while showing progress, check the run, and return the verdict.

    `suite` replaces the system's own workloads and checkers. If `keep` is true, the nodes' disks stay in the run's
    directory. The findings in `known` do not refuse the run.

    Raises HarnessError if the run cannot be executed or a signal interrupts it.
    """
    with _running(system, scenario) as notify:
        return run_interruptibly(
            run(system, scenario, run_paths, suite=suite, backend=backend, keep=keep, notify=notify, known=known)
        )


def exit_with(verdict: Verdict, as_json: bool, is_verbose: bool) -> NoReturn:
    """Print the verdict of a run, and exit with its code."""
    if as_json:
        echo_json(verdict)
    else:
        run_paths = RunPaths(Path(verdict.run))
        if is_verbose:
            report = read_report(run_paths)
            echo("\n".join([*describe_run(report), describe_times(report.stages | {"check": verdict.stages["total"]})]))
        history, run_file = read_history(run_paths.root), RunFile.read(run_paths.root)
        echo_verdict(verdict, history, run_file, run_paths.html, is_verbose=is_verbose)
    raise typer.Exit(verdict.exit_code)


@contextmanager
def _running(system: System, scenario: Scenario) -> Iterator[Notify]:
    """Yield a function that shows progress, and re-raise any error as HarnessError without secrets."""
    try:
        with Progress(scenario.name) as progress:
            yield progress.notify
    except (Exception, SystemExit) as error:
        text = str(error) if isinstance(error, HarnessError | CannotCheck | OSError) else unexpected(error)
        text = "\n".join([text, *getattr(error, "__notes__", ())])
        raise HarnessError(redacted(text, with_environment(system.options))) from None
