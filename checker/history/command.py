"""`checker history`: judges a recorded history, or a kept run again."""

import time
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from checker.errors import CannotCheck
from checker.history.catalog import find_model, model_names
from checker.history.history import History, read_history
from checker.history.judging import judge
from checker.history.models import BUILT_IN
from checker.history.reports import REPORT_FILE, VERDICT_FILE, as_text, write_reports
from checker.history.verdict import Verdict
from checker.progress import Progress
from checker.terminal import echo, echo_json
from checker.untrusted import require_regular_files


def history_command(
    run: Annotated[Path, typer.Argument(metavar="RUN_OR_FILE", help="A history, or a directory with history.ndjson.")],
    model_name: Annotated[
        str | None,
        typer.Option(
            "--model",
            help=f"A Python file, an installed model, or one of {', '.join(BUILT_IN)}.",
            show_default="that of the run's last verdict",
        ),
    ] = None,
    deadline_s: Annotated[float, typer.Option("--deadline", min=0, help="Seconds to read and judge, at most.")] = 60.0,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out",
            help="Where to write verdict.json, junit.xml and report.html.",
            show_default="RUN/rejudged; for a file, nowhere",
        ),
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object and nothing else.")] = False,
) -> None:
    """Judge what clients saw by a consistency model. It needs no spec.

    A refusal names the anomaly and the few operations that show it.
    At the deadline, the verdict has what was found until then.

    \b
    Example: checker history runs/etcd --model cas-register --deadline 30
    """
    end = time.monotonic() + deadline_s
    try:
        require_regular_files(run)
        folder = out or _report_folder(run)
        with Progress("history", "reading"):
            history = read_history(run, deadline_s)
        _require_whole(run, history)
        model = find_model(model_name or _last_model(run))
        with Progress("history", f"judging {len(history.operations):,} operations, for {deadline_s:g} s at most"):
            verdict = judge(model, history, end - time.monotonic())
        if folder:
            write_reports(verdict, history, folder)
    except (CannotCheck, OSError) as error:
        echo(f"could not check: {error}", err=True)
        if as_json:
            echo_json(Verdict(status="undecided", model=model_name or "", reasons=[str(error)]))
        raise typer.Exit(2) from None
    if as_json:
        echo_json(verdict)
    else:
        echo(as_text(verdict, history.faults) + (f"\nreport: {folder / REPORT_FILE}" if folder else ""))
    raise typer.Exit(verdict.exit_code)


def _report_folder(run: Path) -> Path | None:
    folder = run / "rejudged"
    if folder.is_symlink():
        raise CannotCheck(f"{folder}: is a link, so reports would be written elsewhere; name a folder with --out")
    return folder if run.is_dir() else None


def _last_verdict(run: Path) -> Verdict:
    try:
        return msgspec.json.decode((run / VERDICT_FILE).read_bytes(), type=Verdict)
    except (OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return Verdict(status="undecided", model="")


def _require_whole(run: Path, history: History) -> None:
    counted = sum(_last_verdict(run).outcomes.values())
    if counted > len(history.operations):
        raise CannotCheck(
            f"{run / VERDICT_FILE} counts {counted:,} operations, but the history has {len(history.operations):,}; "
            "to judge what is left, name the history's file"
        )


def _last_model(run: Path) -> str:
    """Never a Python file: a run may come from someone else, and must not choose code to execute."""
    name = _last_verdict(run).model
    if name not in model_names():
        raise CannotCheck(f"choose a --model for {run}: a Python file, or one of {', '.join(model_names())}")
    return name
