"""The checks of one trial that need no specification. No I/O."""

from typing import Final

import msgspec
from msgspec.structs import replace

from checker.history import Fault, History, Operation, check_history
from checker.operations import brief
from checker.verdict import Anomaly, Check
from tracegen.systems.application.description import Description
from tracegen.systems.application.models import ApplicationModel
from tracegen.systems.application.schedule import SET_UP
from tracegen.systems.application.trial import RECOVER, CallRecord, Trial

READABLE: Final = "readable"
NEXT_WRITER: Final = "next-writer"
MAINTENANCE: Final = "maintenance"
PROGRESS: Final = "progress"
VIEWS: Final = "views"
LIVENESS: Final = (READABLE, NEXT_WRITER, MAINTENANCE, PROGRESS)
"""The checks that fail on an error or a delay. A busy machine can cause either, so one failure is no finding."""
_ENDS: Final = "Every call ends once the faults have ended."
_PROCEEDS: Final = "The next writer can proceed, at the latest after the description's `lease_s`."
_MAINTAINS: Final = "The maintenance can run again, at the latest after the description's `lease_s`."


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


def faults_of(trial: Trial) -> list[Fault]:
    """Return a record for each fault that has taken effect in a trial, at the time of its first event."""
    times_us = {event.fault: event.time_us for event in reversed(trial.log.events) if event.fault}
    return [Fault(name=name, start_us=time_us, end_us=time_us) for name, time_us in times_us.items()]


def check_trial(trial: Trial, description: Description) -> list[Check]:
    """Check a trial's history, whether its calls ended, and whether the application worked after the faults."""
    model, operations = description.model, operations_of(trial, description.model)

    def witness(*records: CallRecord) -> tuple[Operation, ...]:
        return tuple(operations[trial.calls.index(each)] for each in records)

    def all_succeed(name: str, anomaly: str, promise: str, records: list[CallRecord]) -> Check:
        text = "After all faults had ended, `{0.call.function}` failed in a new client: {0.reply.error}"
        anomalies = [Anomaly(anomaly, text.format(each), witness(each)) for each in records if not each.is_ok]
        return Check(name, anomalies, [], promise, len(records))

    stuck = [
        Anomaly("stuck-call", f"`{each.call.function}` never ends: it was {each.reply.error}.", witness(each))
        for each in trial.calls
        if each.is_stuck and (each in trial.under_faults or each.call.function in (SET_UP, RECOVER))
    ]
    progress = Check(PROGRESS, stuck, [], _ENDS, len(trial.under_faults))
    if not (trial.next_write or trial.inspections):
        return [progress]
    history = check_history(model.checker, History(history_of(trial, model)), trusts_workload=True)
    checks = [replace(history, promise=model.promise), progress]
    if model.has_read:
        reads = [each for inspection in trial.inspections for each in inspection]
        checks.append(all_succeed(READABLE, "unreadable", "The state can always be read.", reads))
    if trial.next_write:
        checks.append(all_succeed(NEXT_WRITER, "blocked-writer", _PROCEEDS, [trial.next_write]))
    if trial.maintenance:
        checks.append(all_succeed(MAINTENANCE, "blocked-maintenance", _MAINTAINS, [trial.maintenance]))
    if description.views:
        pairs = [(read, view) for read, *views in trial.inspections for view in views if view.is_ok]
        anomalies = [
            Anomaly("views-disagree", f"{_result(read)}, but {_result(view)}.", witness(read, view))
            for read, view in pairs
            if not model.agree(read.reply.result, view.reply.result)
        ]
        checks.append(Check(VIEWS, anomalies, [], "Every view agrees with `read`.", len(pairs)))
    return checks


def _result(record: CallRecord) -> str:
    return f"`{record.call.function}` returned {brief(record.reply.result)}"
