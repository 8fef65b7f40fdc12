"""`checker history`: checks history files, or the histories of kept runs, against a consistency model."""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise, repeat
from operator import attrgetter
from pathlib import Path
from typing import Annotated, Final

import typer
from msgspec.structs import replace

from checker.cli.options import AsJson, Verbose
from checker.errors import CannotCheck
from checker.history import Model, TracedRun, check_history
from checker.history.catalog import FILE_SUFFIXES, find_model, included_names, model_names
from checker.history.deadline import each_within, within
from checker.history.formats import read_any
from checker.operations import History, Operation, read_history
from checker.report import REPORT_FILE, echo_verdict, folder_for, rechecked_folder, write_reports
from checker.report.summary import result
from checker.run.provenance.choice import current_manifest
from checker.run.run_file import RunFile, require_known_formats
from checker.support.progress import Progress
from checker.support.terminal import echo, echo_json
from checker.support.untrusted import require_regular_files
from checker.trace import manifest as manifests
from checker.trace.behaviours import read_traces
from checker.verdict import (
    ACCEPTED,
    HISTORY,
    REFUSED,
    UNCHECKED,
    VERDICT_FILE,
    Check,
    Status,
    Verdict,
    recorded_verdict,
)
from checker.verdict.scope import counted

QUICK_SHARE: Final = 0.1
"""The fraction of the deadline that one of several files may use before it gets a process of its own."""


def history_command(
    runs: Annotated[
        list[Path],
        typer.Argument(metavar="RUN_OR_FILE", help="The history files to check, or the directories of their runs."),
    ],
    model_name: Annotated[
        str | None,
        typer.Option(
            "--model",
            metavar="MODEL",
            help="Check against this model: a Python file, the manifest of a TLA+ spec, an installed model, or one of "
            f"{', '.join(included_names())}.",
            show_default="that of the run's verdict or manifest",
        ),
    ] = None,
    deadline_s: Annotated[
        float,
        typer.Option(
            "--deadline", min=0, metavar="SECONDS", help="Spend at most this long on reading and checking each history."
        ),
    ] = 60.0,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out",
            metavar="DIR",
            help="Write verdict.json, junit.xml and report.html here. Several histories get a folder each.",
            show_default="RUN/rechecked; for a file, nowhere",
        ),
    ] = None,
    as_json: AsJson = False,
    is_verbose: Verbose = False,
) -> None:
    """Check what clients saw against a consistency model.

    This command needs no spec. It reads Amberio's format and Jepsen's EDN, JSON and logs, which includes Porcupine's
    test data. A refusal names the anomaly and the few operations that show it. If the deadline passes, the verdict
    reports what was found until then.

    Several histories get one line each, and the exit code is that of the worst verdict. A refusal is worse than no
    verdict.

    Example: checker history runs/etcd --model cas-register --deadline 30
             checker history store/*/history.edn --model append:snapshot-isolation
    """
    statuses, is_brief = Counter[Status](), len(runs) > 1 and not (as_json or out)
    quick: Iterator[Verdict | None] = repeat(None)
    if reason := _split_history(runs, deadline_s):
        quick = repeat(Verdict(checks=[Check(HISTORY, reasons=[reason])]))
    elif is_brief:
        quick = _quick_verdicts(runs, model_name, QUICK_SHARE * deadline_s)
    for number, (run, known) in enumerate(zip(runs, quick, strict=False), 1):
        own_out = out / f"{number}-{run.resolve().name}" if out and runs[1:] else out
        verdict, history, folder = (
            (known, None, None) if known else _checked(run, model_name, deadline_s, own_out, is_brief)
        )
        statuses[verdict.status] += 1
        if as_json:
            echo_json(replace(verdict, run=str(run)) if runs[1:] else verdict)
        elif runs[1:]:
            echo(f"{run}: {'; '.join((result(verdict.check(HISTORY)), *verdict.reasons[:1]))}")
            if folder:
                echo(f"report: {folder / REPORT_FILE}")
        else:
            echo_verdict(verdict, history, report=folder / REPORT_FILE if folder else None, is_verbose=is_verbose)
    if runs[1:] and not as_json:
        hint = "; name one alone to see why" if statuses["refused"] and not out else ""
        echo(f"{len(runs):,} histories: {', '.join(f'{count:,} {name}' for name, count in statuses.items())}{hint}")
    raise typer.Exit(REFUSED if statuses["refused"] else UNCHECKED if statuses["unchecked"] else ACCEPTED)


def _split_history(runs: Sequence[Path], deadline_s: float) -> str:
    """Return a reason for not checking if two successive files seem to be parts of one history, and otherwise "".

    Parts have a key in common. Either different clients wrote them at the same time, or their ids are one series.
    """

    def read(file: Path) -> Sequence[Operation]:
        with suppress(CannotCheck):  # the file is Jepsen's, or its own check reports the error
            return read_history(file, deadline_s).operations
        return ()

    def share(field: str, one: Sequence[Operation], other: Sequence[Operation]) -> bool:
        return not set(map(attrgetter(field), one)).isdisjoint(map(attrgetter(field), other))

    files = [run for run in runs if run.is_file()]
    for (first, one), (second, other) in pairwise((file, read(file)) for file in files if files[1:]):
        if not share("key", one, other):
            continue
        began_us = max(min(each.invoke_us for each in part) for part in (one, other))
        overlap = all(any((each.return_us or each.invoke_us) >= began_us for each in part) for part in (one, other))
        is_series = isinstance(one[0].id, int) and not share("id", one, other)
        if is_series or (overlap and not share("client", one, other)):
            return (
                f"{first} and {second} seem to be parts of one history, whose anomalies would not show in each alone; "
                "join the files, with unique ids, or check each with a command of its own if they are separate runs"
            )
    return ""


def _quick_verdicts(runs: Sequence[Path], model_name: str | None, limit_s: float) -> Iterator[Verdict | None]:
    """Yield the verdict on each file that can be checked within `limit_s`, and None for every other run.

    The files share a process, because a process for each small history would cost more than its check. The caller
    passes the remaining runs to `_checked`.
    """

    def verdict(file: Path, model: Model) -> Verdict:
        return Verdict(checks=[check_history(model, read_any(file, model)[0], stops_at_anomaly=True)])

    if model_name and all(run.is_file() and not run.is_symlink() for run in runs):
        with suppress(CannotCheck):
            model = find_model(model_name)
            return each_within(limit_s, [partial(verdict, run, model) for run in runs])
    return repeat(None)


def _checked(
    run: Path, model_name: str | None, deadline_s: float, out: Path | None, is_brief: bool
) -> tuple[Verdict, History | None, Path | None]:
    """Check one history, and write its reports if there is a folder for them.

    If `is_brief` is true and no report is written, the check stops at the first anomaly.

    Returns:
        The verdict, the history (None if unreadable), and the folder of the reports (None if none were written).
    """
    began_s, name, history = time.monotonic(), run.resolve().name, None
    try:
        require_regular_files(run)
        require_known_formats(run)
        folder = out or (rechecked_folder(run) if run.is_dir() else None)
        model = find_model(model_name or _recorded_model(run))
        with Progress("history", f"reading {run}") as progress:
            history, notes = read_any(run, model, deadline_s)
            _require_whole(run, history)
            progress.notify(f"checking {counted(len(history.operations), 'operation')}, for {deadline_s:g} s at most")
            left_s = began_s + deadline_s - time.monotonic()
            checks = _check_history(run, history, model, left_s, stops_at_anomaly=is_brief and not folder)
        verdict = Verdict(run=name, checks=checks, notes=notes, stages={"total": round(time.monotonic() - began_s, 3)})
        if folder:
            folder = folder_for(verdict, out) if out else folder
            write_reports(verdict, run, folder, history)
    except (CannotCheck, OSError) as error:
        return Verdict(run=name, checks=[Check(HISTORY, reasons=[str(error)])]), history, None
    return verdict, history, folder


def _check_history(
    run: Path, history: History, model: Model, deadline_s: float, *, stops_at_anomaly: bool
) -> list[Check]:
    if not (model.uses_traces and (run / "traces").is_dir()):
        return [check_history(model, history, deadline_s, stops_at_anomaly=stops_at_anomaly, trusts_copy=True)]
    from checker.verify import check_traced_history  # lazy import: it brings all of the replay

    manifest = manifests.read(current_manifest(run))
    traced = TracedRun(run, manifest, read_traces(run, manifest))
    return list(within(deadline_s, [lambda: check_traced_history(traced, model.name)]))


def _require_whole(run: Path, history: History) -> None:
    """Raise CannotCheck if the history has fewer operations than the run's last verdict counted."""
    recorded = sum(recorded_verdict(run).check(HISTORY).outcomes.values())
    if recorded > len(history.operations):
        raise CannotCheck(
            f"{run / VERDICT_FILE} counts {counted(recorded, 'operation')}, "
            f"but the history has {len(history.operations):,}; to check what is left, name the history's file"
        )


def _recorded_model(run: Path) -> str:
    """Return the name of the model in a run's verdict or manifest.

    Raises CannotCheck if there is none, or if the model is a file. A run may come from someone else, and must
    not choose code to execute.
    """
    name = recorded_verdict(run).model
    if not name and RunFile.read(run).manifest:
        name = manifests.read(current_manifest(run)).history or ""
    if not name or name.endswith(FILE_SUFFIXES):
        raise CannotCheck(f"choose a --model for {run}: a Python file, or one of {', '.join(model_names())}")
    return name
