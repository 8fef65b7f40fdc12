"""The checks of one trial that need no specification. No I/O."""

from typing import Final

import msgspec
from msgspec.structs import replace

from checker.history import History, Operation, check_history
from checker.operations import brief
from checker.verdict import Anomaly, Check
from tracegen.systems.application.description import Description
from tracegen.systems.application.models import ApplicationModel
from tracegen.systems.application.trial import CallRecord, Trial

READABLE: Final = "readable"
NEXT_WRITER: Final = "next-writer"
VIEWS: Final = "views"
_PROCEEDS: Final = "The next writer can proceed, at the latest after the description's `lease_s`."


def operations_of(trial: Trial, model: ApplicationModel) -> list[Operation]:
    """Return a record for each of a trial's calls, in the same order, including those that the model ignores."""
    return [
        model.operation(number, *each[:5])
        or Operation(
            id=number,
            client=each.client,
            function=each.call.function,
            invoke_us=each.invoke_us,
            return_us=each.return_us,
            **msgspec.structs.asdict(each.reply),
        )
        for number, each in enumerate(trial.calls, 1)
    ]


def history_of(trial: Trial, model: ApplicationModel) -> list[Operation]:
    """Return the operations of a trial that its consistency model checks."""
    return [each for each in operations_of(trial, model) if each.function in model.checker.functions]


def check_trial(trial: Trial, description: Description) -> list[Check]:
    """Check a trial's history, and whether its state could be read and written after the faults."""
    model, operations = description.model, operations_of(trial, description.model)

    def witness(*records: CallRecord) -> tuple[Operation, ...]:
        return tuple(operations[trial.calls.index(each)] for each in records)

    def all_succeed(name: str, anomaly: str, promise: str, records: list[CallRecord]) -> Check:
        anomalies, reasons = [], []
        for each in records:
            function, error = each.call.function, each.reply.error
            if each.is_slow:
                reasons.append(f"`{function}` was {error}; if that is normal, raise the description's `timeout_s`")
            elif each.reply.outcome != "ok":
                text = f"After all faults had ended, `{function}` failed in a new client: {error}"
                anomalies.append(Anomaly(anomaly, text, witness(each)))
        return Check(name, anomalies, reasons, promise, len(records))

    assert trial.next_write is not None
    checks = [replace(check_history(model.checker, History(history_of(trial, model))), promise=model.promise)]
    if model.has_read:
        reads = [each for inspection in trial.inspections for each in inspection]
        checks.append(all_succeed(READABLE, "unreadable", "The state can always be read.", reads))
    checks.append(all_succeed(NEXT_WRITER, "blocked-writer", _PROCEEDS, [trial.next_write]))
    if description.views:
        pairs = [(read, view) for read, *views in trial.inspections for view in views if view.reply.outcome == "ok"]
        anomalies = [
            Anomaly("views-disagree", f"{_result(read)}, but {_result(view)}.", witness(read, view))
            for read, view in pairs
            if not model.agree(read.reply.result, view.reply.result)
        ]
        checks.append(Check(VIEWS, anomalies, [], "Every view agrees with `read`.", len(pairs)))
    return checks


def _result(record: CallRecord) -> str:
    return f"`{record.call.function}` returned {brief(record.reply.result)}"
