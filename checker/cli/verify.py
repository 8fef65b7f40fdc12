"""`checker verify`: checks one run, prints the verdict, and writes the reports."""

from pathlib import Path
from typing import Annotated

import typer
from msgspec.structs import replace

from checker.cli.options import (
    AsJson,
    FirstPath,
    KnownFile,
    Libraries,
    ManifestFile,
    ModuleConfig,
    Position,
    SetAside,
    Strict,
    Timeout,
    TlcJar,
    TraceModuleFile,
    Verbose,
    refuse_options,
)
from checker.errors import CannotCheck
from checker.history import HISTORY_FILE, read_history
from checker.known import read_known, tolerating
from checker.progress import Progress
from checker.report import REPORT_FILE, as_junit, echo_verdict, rechecked_folder, write_reports
from checker.terminal import echo, echo_json
from checker.trace.load import is_trace_folder
from checker.trace_module.check import ModuleOptions, verify_logs
from checker.untrusted import require_no_link
from checker.verdict import recorded_verdict
from checker.verify import Options, verify


def verify_command(
    directories: Annotated[
        list[Path], typer.Argument(metavar="PATH", help="A run directory, the trace folders of all nodes, or logs.")
    ],
    manifest: ManifestFile = None,
    trace_module: TraceModuleFile = None,
    config: ModuleConfig = None,
    set_aside: SetAside = None,
    first_path: FirstPath = False,
    position: Position = None,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out",
            metavar="DIR",
            help="Write verdict.json, junit.xml and report.html into this directory.",
            show_default="the run's directory",
        ),
    ] = None,
    required_actions: Annotated[
        list[str] | None,
        typer.Option(
            "--require-action",
            metavar="NAME",
            help="Give no verdict unless the run has taken this action of the spec. May be repeated.",
        ),
    ] = None,
    known: KnownFile = None,
    as_json: AsJson = False,
    is_verbose: Verbose = False,
    junit: Annotated[
        Path | None, typer.Option("--junit", metavar="FILE", help="Also write the JUnit report to this file.")
    ] = None,
    tlc_jar: TlcJar = None,
    is_strict: Strict = False,
    libraries: Libraries = None,
    seed_order: Annotated[
        int | None,
        typer.Option(
            "--seed-order", metavar="SEED", help="Replay concurrent events in a random order, drawn with this seed."
        ),
    ] = None,
    jvms: Annotated[
        int | None,
        typer.Option(
            min=1, metavar="N", help="Run at most this many TLC processes at a time.", show_default="one for each core"
        ),
    ] = None,
    cluster: Annotated[
        str | None,
        typer.Option(metavar="ADDRESS", help="Run TLC on the Dask cluster of this scheduler."),
    ] = None,
    timeout_s: Timeout = 900.0,
    since_ms: Annotated[
        int | None,
        typer.Option(
            metavar="TIME_MS", help="Replay only the keys that have an event with this time_ms or a later one."
        ),
    ] = None,
    checkpoint: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", help="Treat the run as a piece of a longer one, and save its final state here for --resume."
        ),
    ] = None,
    resume: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Continue from the state that --checkpoint saved for the previous piece."),
    ] = None,
) -> None:
    """Check a run's traces and history against a spec.

    TLC checks that the spec allows every event that the nodes recorded, and a consistency model checks the responses
    that clients received.

    The run's verdict.json is not replaced by a better verdict, nor by an equal one with fewer checks. Such reports go
    to RUN/rechecked.

    Trace folders have no history of clients, so only their traces are checked. Nothing is written into them; give --out
    for a report.

    With --trace-module, the arguments are JSON logs, and an existing module that reads such a log runs unchanged.

    With --cluster, a big trace is divided among the workers of a Dask cluster. Start `dask scheduler`, and `dask worker
    ADDRESS` on each machine, all with the same Amberio and with `distributed` installed. Each thread of a worker runs
    one JVM, which needs a gigabyte or more. If a worker dies, another repeats its work, and the verdict is the same.

    Example: checker verify runs/latest
             checker verify n1/traces n2/traces n3/traces --out report
             checker verify --trace-module Trace.tla a.ndjson b.ndjson
             checker verify runs/big --cluster tcp://10.0.0.5:8786
    """
    run, more_dirs, search_path = directories[0], tuple(directories[1:]), tuple(libraries or ())
    options = Options(
        manifest, tlc_jar, jvms, timeout_s, seed_order, cluster, search_path, since_ms, resume, checkpoint, more_dirs
    )
    if trace_module:
        of_runs = {"manifest": manifest, "seed-order": seed_order, "cluster": cluster, "since-ms": since_ms}
        refuse_options({**of_runs, "checkpoint": checkpoint, "resume": resume}, "does not apply to --trace-module")
    else:
        refuse_options({"set-aside": set_aside or None, "first-path": first_path or None}, "needs --trace-module")
        refuse_options({"config": config, "position": position}, "needs --trace-module")
    entries = read_known(known)
    with Progress("verify") as progress:
        if trace_module:
            wanted = ModuleOptions(trace_module, config, position, None, set_aside or (), first_path)
            verdict = verify_logs(directories, wanted, options, progress.notify)
        else:
            verdict = verify(run, options, progress.notify)
    faults = read_history(run).faults if entries and (run / HISTORY_FILE).is_file() else ()
    verdict = tolerating(verdict.requiring(required_actions or ()), entries, faults)
    earlier = recorded_verdict(run)
    is_partial = since_ms is not None and bool(earlier.checks) and verdict.status == "accepted"
    if is_partial or not verdict.may_replace(earlier):
        verdict = replace(verdict, recorded_status=earlier.status)
    exit_code, evidence = verdict.exit_code, None
    try:
        if verdict.recorded_status and (out is None or out.resolve() == run.resolve()):
            out = rechecked_folder(run)
        if junit is not None:
            require_no_link(junit)
            junit.parent.mkdir(parents=True, exist_ok=True)
            junit.write_bytes(as_junit(verdict))
        if out is not None or (run.is_dir() and not (more_dirs or trace_module or is_trace_folder(run))):
            evidence = write_reports(verdict, run, out, more_dirs=more_dirs)
    except (CannotCheck, OSError) as error:
        echo(f"could not write the reports: {error}", err=True)
        exit_code = exit_code or 2
    if as_json:
        echo_json(verdict)
    elif evidence:
        echo_verdict(verdict, evidence.history, evidence.run, (out or run) / REPORT_FILE, is_verbose=is_verbose)
    else:
        echo_verdict(verdict, is_verbose=is_verbose)
    raise typer.Exit(verdict.scope.exit_code(exit_code, is_strict))
