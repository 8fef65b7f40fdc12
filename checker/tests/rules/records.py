"""Tiny runs, written by hand, and what the checker's own rules say of them. No trace is replayed."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from checker import history
from checker.history.amberio import models
from checker.history.amberio.archive import RECORD, Arrival
from checker.operations import HISTORY, Operation
from checker.run_file import RunFile
from checker.tests.test_history import REGISTER
from checker.trace.load import TraceFile, Traces

Line = dict[str, Any]
Judge = Callable[[], list[str]]
"""Returns the objections to one run, by the rules as they are at the time of the call."""


@dataclass(frozen=True)
class Records:
    """A history, the trace of n1, the traces of other nodes, run.json, and what arrived at the archive."""

    operations: Sequence[Operation]
    trace: Sequence[Line] = ()
    others: Mapping[str, Sequence[Line]] = field(default_factory=dict)
    run: RunFile = field(default_factory=RunFile)
    arrivals: Sequence[Arrival] = ()

    def judge_in(self, folder: Path) -> Judge:
        """Write the records to this folder."""
        (folder / "traces").mkdir(parents=True)
        traces = Traces(REGISTER, ())
        for node, lines in {"n1": self.trace, **self.others}.items():
            if lines:
                file = folder / "traces" / f"{node}.1.ndjson"
                numbered = [{"seq": seq} | line for seq, line in enumerate(lines, start=1)]
                file.write_bytes(msgspec.json.Encoder().encode_lines(numbered))
                traces.files.append(TraceFile(file, node, 1, 0, has_stop=lines[-1]["event"] == REGISTER.stop))
        (folder / HISTORY).write_bytes(msgspec.json.Encoder().encode_lines(self.operations))
        (folder / RECORD).write_bytes(msgspec.json.Encoder().encode_lines(self.arrivals))
        return partial(_objections, "generations", models.Recorded(folder, REGISTER, traces, self.run))


@dataclass(frozen=True)
class RegisterRecords:
    """A history for the model `register`, which needs no other record."""

    operations: Sequence[history.Operation]

    def judge_in(self, folder: Path) -> Judge:
        """Write the history to this folder."""
        folder.mkdir()
        (folder / HISTORY).write_bytes(msgspec.json.Encoder().encode_lines(self.operations))
        recorded = models.Recorded(folder, REGISTER, Traces(REGISTER, ()), RunFile())
        return partial(_objections, "register", recorded)


def _objections(model: str, recorded: models.Recorded) -> list[str]:
    judgement = models.judge(model, recorded)
    return [*judgement.problems, *(fault.text for fault in judgement.faults)]
