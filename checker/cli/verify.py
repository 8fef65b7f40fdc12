"""`checker verify`: checks one run, prints the verdict, and writes the reports."""

import dataclasses
from contextlib import suppress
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
    Timeout,
    TlcJar,
    TraceModuleFile,
    Verbose,
    refuse_options,
)
from checker.errors import CannotCheck, Incompatible
from checker.history import HISTORY_FILE, read_history
from checker.report import JUNIT_FILE, REPORT_FILE, as_junit, echo_verdict, folder_for, rechecked_folder, write_reports
from checker.run.provenance.choice import WhichSpecs, record_specs
from checker.support.progress import Progress
from checker.support.terminal import echo, echo_json
from checker.support.untrusted import require_no_link, require_regular_files
from checker.trace.load import is_trace_folder
from checker.verdict import VERDICT_FILE, Verdict, recorded_verdict
from checker.verdict.known import read_known, tolerating
from checker.verify import Options, verify


def verify_command(
    directories: Annotated[
        list[Path], typer.Argument(metavar="PATH", help="A run directory, the trace folders of all nodes, or logs.")
    ],
    manifest: ManifestFile = None,
    specs: Annotated[
        WhichSpecs | None,
        typer.Option(
            metavar="WHICH",
            help="Use the `current` specs, or the copies that the run has `recorded`. The copies can run code.",
            show_default="the current ones, if they equal the recorded ones",
        ),
    ] = None,
    records: Annotated[
        bool, typer.Option("--record", help="First record this release and the specs in a run that has not done so.")
    ] = False,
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
            help="Give no verdict unless the run has taken this action of the spec.",
        ),
    ] = None,
    known: KnownFile = None,
    as_json: AsJson = False,
    is_verbose: Verbose = False,
    junit: Annotated[
        Path | None, typer.Option("--junit", metavar="FILE", help="Also write the JUnit report to this file.")
    ] = None,
    tlc_jar: TlcJar = None,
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
    is_watching: Annotated[
        bool,
        typer.Option("--watch", help="Check again whenever the spec, the manifest or a log changes, until Ctrl-C."),
    ] = False,
    is_for_harness: Annotated[bool, typer.Option("--for-harness", hidden=True)] = False,
) -> None:
    """Check a run's traces and history against a spec.

    TLC checks that the spec allows every event that the nodes recorded, and a consistency model checks the responses
    that clients received.

    The run's verdict.json is not replaced by a better verdict, by an equal one with fewer checks, or if no verdict is
    reached. Such reports go to RUN/rechecked.

    A run that was recorded against other specs, or by a release with other traces, gets no verdict and is left
    unchanged. The output says how to check it.

    Trace folders have no history of clients, so only their traces are checked. Nothing is written into them; give --out
    for a report.

    With --trace-module, the arguments are JSON logs, and an existing module that reads such a log runs unchanged.

    With --cluster, a big trace is divided among the workers of a Dask cluster. Start `dask scheduler`, and `dask worker
    ADDRESS` on each machine, all with the same Amberio and with `distributed` installed. Each thread of a worker runs
    one JVM, which needs a gigabyte or more. If a worker dies, another repeats its work, and the verdict is the same.

    Example: checker verify runs/latest
             checker verify n1/traces n2/traces n3/traces --out report
             checker verify --trace-module Trace.tla a.ndjson b.ndjson
             checker verify runs/latest --manifest spec/manifest.toml --watch
             checker verify runs/big --cluster tcp://10.0.0.5:8786
    """
    run, more_dirs, search_path = directories[0], tuple(directories[1:]), tuple(libraries or ())
    options = Options(
        manifest, tlc_jar, jvms, timeout_s, seed_order, cluster, search_path, since_ms, resume, checkpoint, more_dirs
    )
    options = dataclasses.replace(options, specs=specs, is_for_harness=is_for_harness)
    if trace_module:
        refuse_options({"specs": specs, "record": records or None}, "does not apply to --trace-module")
        of_runs = {"manifest": manifest, "seed-order": seed_order, "cluster": cluster, "since-ms": since_ms}
        refuse_options({**of_runs, "checkpoint": checkpoint, "resume": resume}, "does not apply to --trace-module")
    else:
        refuse_options({"set-aside": set_aside or None, "first-path": first_path or None}, "needs --trace-module")
        refuse_options({"config": config, "position": position}, "needs --trace-module")
    if is_watching:
        refuse_options({"cluster": cluster, "checkpoint": checkpoint}, "does not apply to --watch")
    if records:
        read_known(known)  # a mistake in that file leaves the run unchanged
        refuse_options({"library": libraries or None}, "cannot be recorded; list the libraries in the manifest")
        require_regular_files(run)
        with suppress(Incompatible):  # the verdict reports it
            record_specs(run, manifest)

    def check() -> Verdict:
        entries = read_known(known)
        with Progress("verify") as progress:
            if trace_module:
                from checker.trace_module.check import ModuleOptions, verify_logs  # lazy import: a quicker start

                wanted = ModuleOptions(trace_module, config, position, None, set_aside or (), first_path)
                verdict = verify_logs(directories, wanted, options, progress.notify)
            else:
                verdict = verify(run, options, progress.notify)
        faults = read_history(run).faults if entries and verdict.anomalies and (run / HISTORY_FILE).is_file() else ()
        return tolerating(verdict.requiring(required_actions or ()), entries, faults)

    def show(verdict: Verdict) -> int:
        verdict = _beside_saved(verdict, run, is_partial=since_ms is not None)
        exit_code, evidence, folder = verdict.exit_code, None, out
        try:
            is_into_run = out is None or out.resolve() == run.resolve()
            is_written = out is not None or (run.is_dir() and not (more_dirs or trace_module or is_trace_folder(run)))
            if is_into_run and verdict.is_incompatible:
                is_written = False
            elif is_into_run and is_written and verdict.recorded_status:
                folder = rechecked_folder(run)
            elif out is not None:
                folder = folder_for(verdict, out)
            if junit is not None:
                require_no_link(junit)
                junit.parent.mkdir(parents=True, exist_ok=True)
                junit.write_bytes(as_junit(verdict))
            if is_written:
                evidence = write_reports(verdict, run, folder, more_dirs=more_dirs)
        except (CannotCheck, OSError) as error:
            echo(f"could not write the reports: {error}", err=True)
            exit_code = exit_code or 2
        if as_json:
            echo_json(verdict)
        elif evidence:
            echo_verdict(verdict, evidence.history, evidence.run, (folder or run) / REPORT_FILE, is_verbose=is_verbose)
        else:
            echo_verdict(verdict, is_verbose=is_verbose)
        return exit_code

    if is_watching:
        from checker.cli.watch import watch  # lazy import: a quicker start

        others = [each for each in (manifest, trace_module, config, known, tlc_jar, *search_path) if each]
        watch(check, show, directories, others, [*_report_paths(run), *_report_paths(out), *filter(None, [junit])])
    raise typer.Exit(show(check()))


def _report_paths(folder: Path | None) -> list[Path]:
    """Return the paths that reports for this folder may take."""
    return [folder / name for name in (VERDICT_FILE, JUNIT_FILE, REPORT_FILE, "rechecked")] if folder else []


def _beside_saved(verdict: Verdict, run: Path, *, is_partial: bool) -> Verdict:
    """Return the verdict, with `recorded_status` set if the run has a verdict.json that it may not replace.

    A file that cannot be read is kept too, because another release may have written it.
    """
    earlier = recorded_verdict(run)
    if not (run / VERDICT_FILE).is_file():
        return verdict
    if earlier.checks and verdict.may_replace(earlier) and not (is_partial and verdict.status == "accepted"):
        return verdict
    return replace(verdict, recorded_status=earlier.status)
