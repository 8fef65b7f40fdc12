"""History models: what clients' histories are judged against. A manifest's `history` names one.

A model is a function from a `Recorded` run to a `Judgement`. Two are built in; `FILE.py:FUNCTION` names any other.
"""

import math
import runpy
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

import msgspec

from checker import history
from checker.consistency.register import Access, contradiction
from checker.errors import CannotCheck
from checker.load import Traces
from checker.manifest import Manifest
from checker.operations import HISTORY, read_history, read_operations
from checker.run_file import RunFile, contradictions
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


class RegisterOperation(msgspec.Struct, frozen=True):
    """A line of a register's history. `value` is None if a read found nothing, `return_us` if there was no answer."""

    key: str
    kind: Literal["read", "write"]
    value: str | int | None
    invoke_us: int
    return_us: int | None

    def __post_init__(self) -> None:
        if self.return_us is not None and self.return_us < self.invoke_us:
            raise ValueError("it returned before it was invoked")


def generations(recorded: Recorded) -> Judgement:
    """A bucket of objects with conditions, versions, copies and lists, whose answers carry generations."""
    operations, answers = read_operations(recorded.directory), recorded.manifest.answers
    return Judgement(
        faults=history.check(recorded.directory, answers, operations),
        problems=list(contradictions(recorded.run, recorded.traces, operations)),
        notes=list(history.unjudged(operations, answers)),
    )


def register(recorded: Recorded) -> Judgement:
    """A linearizable register for each key, whose answers carry only values."""
    file = recorded.directory / HISTORY
    by_key: defaultdict[str, list[Access]] = defaultdict(list)
    written: set[tuple[str, object]] = set()
    for number, operation in enumerate(read_history(recorded.directory, RegisterOperation), 1):
        key, value, is_write = operation.key, operation.value, operation.kind == "write"
        if is_write:
            if value is None or (key, value) in written:
                raise CannotCheck(f"{file}:{number}: writes {value!r} to {key}; give each write a value of its own")
            written.add((key, value))
        elif operation.return_us is None:
            continue
        ended = math.inf if operation.return_us is None else operation.return_us
        about = f"the {operation.kind} of {value!r} in line {number}"
        by_key[key].append(Access(is_write, value, operation.invoke_us, ended, about))
    if not by_key:
        raise CannotCheck(f"{file} has no operation to judge")
    faults = []
    for key, accesses in sorted(by_key.items()):
        if found := contradiction(accesses):
            named = ", ".join(str(access.about or "the empty register at the start") for access in found)
            faults.append(HistoryFault(key=key, rule="linearizable", text=f"no order explains {named}"))
    return Judgement(faults)


BUILT_IN: Final[dict[str, Callable[[Recorded], Judgement]]] = {"generations": generations, "register": register}


def judge(name: str, recorded: Recorded) -> Judgement:
    """Judge a run by the model of this name. Raises CannotCheck if there is none, or if it fails."""
    if name in BUILT_IN:
        return BUILT_IN[name](recorded)
    where = f"{recorded.manifest.path}: history is {name!r}"
    file, _, function = name.rpartition(":")
    if not file.endswith(".py"):
        raise CannotCheck(f"{where}; use {', '.join(BUILT_IN)} or FILE.py:FUNCTION")
    try:
        judgement = runpy.run_path(str(recorded.manifest.path.parent / file))[function](recorded)
    except CannotCheck:
        raise
    except (Exception, SystemExit) as error:  # otherwise our exit code would look like a verdict
        raise CannotCheck(f"{where}, which failed: {type(error).__name__}: {error}") from error
    if not isinstance(judgement, Judgement):
        raise CannotCheck(f"{where}, which returned {type(judgement).__name__}; return a Judgement")
    return judgement
