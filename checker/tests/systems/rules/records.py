"""Tiny constructed runs, for testing the checker's Python rules without replaying a trace."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from checker import history
from checker.systems.amberio.claims import RESPONSES, LoggedResponse
from checker.systems.amberio.model import ClusterRunFile
from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.origin import RECORD, Arrival
from checker.tests.access import write_operations
from checker.tests.systems.amberio.test_history import REGISTER
from checker.trace.load import TraceFile, Traces

Line = dict[str, Any]
RunChecker = Callable[[], list[str]]
"""Returns the objections to one run, by the rules as they are at the time of the call."""


@dataclass(frozen=True)
class Records:
    """A history, the trace of n1, the traces of other nodes, run.json, and what the origin received and answered."""

    operations: Sequence[ObjectOperation]
    trace: Sequence[Line] = ()
    others: Mapping[str, Sequence[Line]] = field(default_factory=dict)
    run: ClusterRunFile = field(default_factory=ClusterRunFile)
    arrivals: Sequence[Arrival] = ()
    responses: Sequence[LoggedResponse] = ()

    def checker_in(self, folder: Path) -> RunChecker:
        """Write the records to a folder, and return a function that checks them and returns its objections."""
        (folder / "traces").mkdir(parents=True)
        traces = Traces(REGISTER, ())
        for node, lines in {"n1": self.trace, **self.others}.items():
            if lines:
                file = folder / "traces" / f"{node}.1.ndjson"
                numbered = [
                    {"node": node, "incarnation": 1, "seq": seq} | line for seq, line in enumerate(lines, start=1)
                ]
                file.write_bytes(msgspec.json.Encoder().encode_lines(numbered))
                traces.files.append(TraceFile(file, node, 1, 0, has_stop=lines[-1]["event"] == REGISTER.stop))
        write_operations(folder, self.operations)
        (folder / "run.json").write_bytes(msgspec.json.encode(self.run))
        (folder / RECORD).write_bytes(msgspec.json.Encoder().encode_lines(self.arrivals))
        if self.responses:
            (folder / RESPONSES).write_bytes(msgspec.json.Encoder().encode_lines(self.responses))
        return partial(_objections, "generations", history.TracedRun(folder, REGISTER, traces))


@dataclass(frozen=True)
class RegisterRecords:
    """A history for the model `register`, which needs no other record."""

    operations: Sequence[history.Operation]

    def checker_in(self, folder: Path) -> RunChecker:
        """Write the history to a folder, and return a function that checks it and returns its objections."""
        folder.mkdir()
        (folder / history.HISTORY_FILE).write_bytes(msgspec.json.Encoder().encode_lines(self.operations))
        recorded = history.TracedRun(folder, REGISTER, Traces(REGISTER, ()))
        return partial(_objections, "register", recorded)


def _objections(model: str, recorded: history.TracedRun) -> list[str]:
    checks = history.find_model(model).check_run(recorded)
    return [anomaly.explanation for check in checks for anomaly in check.anomalies]
