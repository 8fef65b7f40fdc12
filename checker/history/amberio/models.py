"""History models: what clients' histories are judged against. A manifest's `history` names one.

It is `generations`, `blocks`, a model of `checker.history`, or `FILE.py:FUNCTION`: a function from a `Recorded` run
to a `Judgement`, which can compare the history with the traces.
"""

import runpy
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from checker import history as consistency
from checker.errors import CannotCheck
from checker.history import amberio, blocks
from checker.history.amberio import archive
from checker.history.catalog import model_names
from checker.operations import HISTORY, read_history, read_operations
from checker.run_file import RunFile, contradictions
from checker.trace.load import Traces
from checker.trace.manifest import Manifest
from checker.verdict import HistoryFault


@dataclass(frozen=True, slots=True)
class Recorded:
    """A run as a model gets it. The model reads the history from `directory`, in whatever format it has."""

    directory: Path
    manifest: Manifest
    traces: Traces
    run: RunFile


@dataclass(frozen=True, slots=True)
class Judgement:
    """`faults` of the history and `problems` of the run's records refuse the run; `notes` say what was not judged."""

    faults: Sequence[HistoryFault] = ()
    problems: Sequence[str] = ()
    notes: Sequence[str] = ()


def generations(recorded: Recorded) -> Judgement:
    """A bucket of objects with conditions, versions, copies and lists, whose answers carry generations."""
    operations, responses = read_operations(recorded.directory), recorded.manifest.answers
    problems = list(contradictions(recorded.run, recorded.traces, operations))
    notes = list(amberio.unjudged(operations, responses))
    if recorded.run.archive is not None:
        problems += archive.check(recorded.directory, recorded.run.archive)
    elif "Ship" in {recorded.traces.kinds[number] for number in set(recorded.traces.kind)}:
        notes.append("run.json names no record of the archive, so what nodes say that they sent there was not checked")
    return Judgement(amberio.check(recorded.directory, responses, operations, recorded.run), problems, notes)


def black_box(name: str, recorded: Recorded) -> Judgement:
    """Judge by a model of `checker.history`. Raises CannotCheck if it leaves the history undecided."""
    verdict = consistency.judge(consistency.find_model(name), consistency.read_history(recorded.directory))
    if verdict.status == "undecided":
        raise CannotCheck(f"{recorded.directory / HISTORY}: {'; '.join(verdict.reasons)}")
    faults = []
    for anomaly in verdict.anomalies:
        text = "\n".join([anomaly.explanation, *map(str, anomaly.witness)])
        faults.append(HistoryFault(key=anomaly.key, rule=anomaly.name, text=text))
    return Judgement(faults, notes=verdict.reasons)


def judge(name: str, recorded: Recorded) -> Judgement:
    """Judge a run by the model of this name. Raises CannotCheck if there is none, or if it fails."""
    if name == "generations":
        return generations(recorded)
    if name == "blocks":
        return Judgement(blocks.judge(read_history(recorded.directory, blocks.Request), blocks.OF_VOLUMES))
    if name in model_names():
        return black_box(name, recorded)
    if name.endswith(".py"):
        return black_box(str(recorded.manifest.path.parent / name), recorded)
    where = f"{recorded.manifest.path}: history is {name!r}"
    file, _, function = name.rpartition(":")
    if not file.endswith(".py"):
        raise CannotCheck(f"{where}; use generations, {', '.join(model_names())}, FILE.py or FILE.py:FUNCTION")
    try:
        judgement = runpy.run_path(str(recorded.manifest.path.parent / file))[function](recorded)
    except CannotCheck:
        raise
    except (Exception, SystemExit) as error:  # otherwise our exit code would look like a verdict
        raise CannotCheck(f"{where}, which failed: {type(error).__name__}: {error}") from error
    if not isinstance(judgement, Judgement):
        raise CannotCheck(f"{where}, which returned {type(judgement).__name__}; return a Judgement")
    return judgement
