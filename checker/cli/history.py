"""`checker history`: checks a recorded history, or a kept run again."""

import time
from pathlib import Path
from typing import Annotated

import typer

from checker.cli.options import AsJson
from checker.errors import CannotCheck
from checker.history import Model, TracedRun, check_history
from checker.history.catalog import BUILT_IN, find_model, model_names
from checker.history.deadline import within
from checker.operations import History, read_history
from checker.progress import Progress
from checker.report import REPORT_FILE, echo_verdict, write_reports
from checker.run_file import RunFile, manifest_of
from checker.terminal import echo, echo_json
from checker.trace import manifest as manifests
from checker.trace.behaviours import read_traces
from checker.untrusted import require_regular_files
from checker.verdict import HISTORY, VERDICT_FILE, Check, Verdict, read_verdict
from checker.verify import check_traced_history


def history_command(
    run: Annotated[Path, typer.Argument(metavar="RUN_OR_FILE", help="A history, or a directory with history.ndjson.")],
    model_name: Annotated[
        str | None,
        typer.Option(
            "--model",
            help=f"A Python file, an installed model, or one of {', '.join(BUILT_IN)}.",
            show_default="that of the run's verdict or manifest",
        ),
    ] = None,
    deadline_s: Annotated[float, typer.Option("--deadline", min=0, help="Seconds to read and check, at most.")] = 60.0,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out",
            help="Where to write verdict.json, junit.xml and report.html.",
            show_default="RUN/rechecked; for a file, nowhere",
        ),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Check what clients saw against a consistency model.

    It needs no spec. A refusal names the anomaly and the few operations that show it.
    At the deadline, the verdict has what was found until then.

    Example: checker history runs/etcd --model cas-register --deadline 30
    """
    began_s = time.monotonic()
    history = folder = None
    try:
        require_regular_files(run)
        folder = out or _report_folder(run)
        with Progress("history", "reading"):
            history = read_history(run, deadline_s)
        _require_whole(run, history)
        model = find_model(model_name or _recorded_model(run))
        with Progress("history", f"checking {len(history.operations):,} operations, for {deadline_s:g} s at most"):
            checks = _check_history(run, history, model, began_s + deadline_s - time.monotonic())
        verdict = Verdict(run=run.resolve().name, checks=checks, stages={"total": round(time.monotonic() - began_s, 3)})
        if folder:
            write_reports(verdict, run, folder, history)
    except (CannotCheck, OSError) as error:
        verdict, folder = Verdict(run=run.resolve().name, checks=[Check(HISTORY, reasons=[str(error)])]), None
    if as_json:
        echo_json(verdict)
    else:
        echo_verdict(verdict, history)
        if folder:
            echo(f"report: {folder / REPORT_FILE}")
    raise typer.Exit(verdict.exit_code)


def _check_history(run: Path, history: History, model: Model, deadline_s: float) -> list[Check]:
    if not (model.uses_traces and (run / "traces").is_dir()):
        return [check_history(model, history, deadline_s)]
    manifest = manifests.read(manifest_of(run))
    traced = TracedRun(run, manifest, read_traces(run, manifest))
    return list(within(deadline_s, [lambda: check_traced_history(traced, model.name)]))


def _report_folder(run: Path) -> Path | None:
    folder = run / "rechecked"
    if folder.is_symlink():
        raise CannotCheck(f"{folder}: is a link, so reports would be written elsewhere; name a folder with --out")
    return folder if run.is_dir() else None


def _last_verdict(run: Path) -> Verdict:
    try:
        return read_verdict(run / VERDICT_FILE)
    except CannotCheck:
        return Verdict(checks=[])


def _require_whole(run: Path, history: History) -> None:
    counted = sum(_last_verdict(run).check(HISTORY).outcomes.values())
    if counted > len(history.operations):
        raise CannotCheck(
            f"{run / VERDICT_FILE} counts {counted:,} operations, but the history has {len(history.operations):,}; "
            "to check what is left, name the history's file"
        )


def _recorded_model(run: Path) -> str:
    """Never a Python file: a run may come from someone else, and must not choose code to execute."""
    name = _last_verdict(run).model
    if not name and RunFile.read(run).manifest:
        name = manifests.read(manifest_of(run)).history or ""
    if not name or name.endswith(".py"):
        raise CannotCheck(f"choose a --model for {run}: a Python file, or one of {', '.join(model_names())}")
    return name
