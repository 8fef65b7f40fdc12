"""`checker audit`: reports what a manifest or a trace module does not check."""

from pathlib import Path
from typing import Annotated

import typer

from checker.audit.manifests import audit_runs
from checker.audit.trace_modules import audit_logs
from checker.cli.options import (
    AsJson,
    FirstPath,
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
from checker.errors import CannotCheck
from checker.replay.variation.gaps import read_waivers
from checker.report import echo_verdict, folder_for, write_reports
from checker.run.provenance.choice import WhichSpecs
from checker.support.progress import Progress
from checker.support.terminal import echo_json
from checker.trace_module.check import ModuleOptions
from checker.verdict import recorded_verdict
from checker.verify import Options


def audit_command(
    paths: Annotated[
        list[Path], typer.Argument(metavar="PATH", help="Accepted runs or logs, or a search that has kept its runs.")
    ],
    manifest: ManifestFile = None,
    trace_module: TraceModuleFile = None,
    waivers: Annotated[
        list[Path] | None, typer.Option(metavar="FILE", help="Accept the gaps that this TOML file lists.")
    ] = None,
    config: ModuleConfig = None,
    set_aside: SetAside = None,
    first_path: FirstPath = False,
    position: Position = None,
    next_name: Annotated[
        str | None,
        typer.Option(
            "--next",
            metavar="NAME",
            help="Compare the trace module's steps with this relation.",
            show_default="that of Spec, or Next",
        ),
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option("--out", metavar="DIR", help="Write verdict.json, junit.xml and report.html into this directory."),
    ] = None,
    as_json: AsJson = False,
    is_verbose: Verbose = False,
    tlc_jar: TlcJar = None,
    libraries: Libraries = None,
    timeout_s: Timeout = 900.0,
) -> None:
    """Find what a manifest or trace module never checks.

    The audit alters accepted traces, and reports each wrong field and each missing, repeated or reordered event that
    goes unnoticed. It also reports the events, actions and guards that the traces never exercise.

    Example: checker audit runs/first runs/second --waivers waivers.toml
             checker audit a.ndjson b.ndjson --trace-module Trace.tla
    """
    options = Options(
        manifest, tlc_jar, timeout_s=timeout_s, libraries=tuple(libraries or ()), specs=WhichSpecs.CURRENT
    )
    waived = read_waivers(waivers or ())
    with Progress("audit") as progress:
        if trace_module:
            refuse_options({"manifest": manifest}, "does not apply to --trace-module")
            wanted = ModuleOptions(trace_module, config, position, next_name, set_aside or (), first_path)
            verdict = audit_logs(paths, wanted, waived, options, progress.notify)
        else:
            refuse_options(
                {
                    "config": config,
                    "position": position,
                    "next": next_name,
                    "set-aside": set_aside or None,
                    "first-path": first_path or None,
                },
                "needs --trace-module",
            )
            paths = [run for path in paths for run in _runs_in(path)]
            verdict = audit_runs(paths, waived, options, progress.notify)
    if out is not None:
        write_reports(verdict, paths[0], folder_for(verdict, out))
    if as_json:
        echo_json(verdict)
    else:
        echo_verdict(verdict, is_verbose=is_verbose)
    raise typer.Exit(verdict.exit_code)


def _runs_in(path: Path) -> list[Path]:
    """Return the accepted runs in the directory of a search, or else `path` itself."""
    if not (path / "search.json").is_file():
        return [path]
    verdicts = {run: recorded_verdict(run) for run in sorted(path.iterdir())}
    if accepted := [run for run, verdict in verdicts.items() if verdict.status == "accepted" and not verdict.known]:
        return accepted
    raise CannotCheck(f"{path}: this search has kept no accepted run; give --keep to `tracegen search`")
