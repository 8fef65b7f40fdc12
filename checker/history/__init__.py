"""Checks what clients saw of any system against a consistency model. It needs no spec and no trace.

    check = check_history(find_model("register"), read_history(run), deadline_s=60)

model.py has what a model provides, and catalog.py finds every model. The names below are all that a model of your own
needs; see docs/verify/histories.md.
"""

from checker.history.catalog import find_model
from checker.history.model import Model, Signature, TracedRun, check_history
from checker.history.sequential import SequentialModel
from checker.operations import (
    HISTORY_FILE,
    Fault,
    History,
    Operation,
    Outcome,
    encode_line,
    read_history,
    write_history,
)
from checker.verdict import Anomaly, Check

__all__ = [
    "HISTORY_FILE",
    "Anomaly",
    "Check",
    "Fault",
    "History",
    "Model",
    "Operation",
    "Outcome",
    "SequentialModel",
    "Signature",
    "TracedRun",
    "check_history",
    "encode_line",
    "find_model",
    "read_history",
    "write_history",
]
