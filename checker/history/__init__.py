"""Judges what clients saw of any system against a consistency model. It needs no spec and no trace.

See docs/verify/histories.md.

    history = read_history(run)
    verdict = judge(find_model("register"), history, deadline_s=60)
    write_reports(verdict, history, run)
    print(as_text(verdict))

history.py has the format, model.py what a model provides, models/ the built-in ones, and judging.py keeps the deadline.
"""

from checker.history.catalog import find_model
from checker.history.history import (
    HISTORY_FILE,
    Fault,
    History,
    Operation,
    Outcome,
    encode_line,
    read_history,
    write_history,
)
from checker.history.judging import judge
from checker.history.model import Model, Signature
from checker.history.sequential import SequentialModel
from checker.history.verdict import Anomaly, Verdict

__all__ = [
    "HISTORY_FILE",
    "Anomaly",
    "Fault",
    "History",
    "Model",
    "Operation",
    "Outcome",
    "SequentialModel",
    "Signature",
    "Verdict",
    "encode_line",
    "find_model",
    "judge",
    "read_history",
    "write_history",
]
