"""Has TLC check that a bucket did only what S3 may do, by replaying its logs against spec/s3/S3LogTrace.tla.

A log that S3 does not allow is an error of the store or of the harness. It says nothing about the application.
"""

import re
import shutil
import tempfile
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.systems.bucket.calls import describe_reply, describe_request
from checker.systems.bucket.log import BucketLog, Execute, Invoke, Reply, Request
from checker.systems.bucket.translation import Translation
from checker.systems.s3.replay import HEAP_MB, SPEC
from checker.tla import tlc
from checker.tla.literals import literal
from checker.verdict import Check, Status
from checker.verdict.scope import counted

S3: Final = "s3"
PROMISE: Final = "The bucket did only what the specification of S3 allows."
TLC_TIMEOUT_S: Final = 900
_CONFIG: Final = "INIT TraceInit NEXT TraceNext CONSTANTS Key = {} Id = {} Call = {} AnyRequest = {}\n"
_CANARY: Final = BucketLog("canary", {"k": "e"}, [Invoke(1, "c", Request("GetObject", "k")), Execute(1, Reply(404))])
"""A log in which a read misses an object. Each run of TLC must refuse it."""


class LogResult(msgspec.Struct, frozen=True):
    """The result of checking one log against the specification of S3.

    Attributes:
        reason: The reason why the log is not accepted.
        unspecified: The number of requests that the specification leaves out, by kind.
    """

    status: Status
    reason: str = ""
    unspecified: dict[str, int] = {}


def check_logs(logs: Sequence[BucketLog], tool: tlc.Replayer, timeout_s: float | None) -> list[LogResult]:
    """Replay logs against the specification of S3, and return a result for each, in the same order.

    One run of TLC checks all logs. If it refuses any, a second run finds the events at which they stop. All logs are
    "unchecked" if one is malformed, or if TLC fails or exceeds `timeout_s`.
    """
    try:
        translations = [Translation(log) for log in logs]
        taken = _steps_taken(translations, tool, timeout_s, prints_each_step=False)
        refused = [each for each in translations if taken[each] < len(each.steps)]
        taken |= _steps_taken(refused, tool, timeout_s, prints_each_step=True)
    except CannotCheck as error:
        return [LogResult("unchecked", str(error))] * len(logs)
    return [_result(each, taken[each]) for each in translations]


def s3_check(logs: Sequence[BucketLog], results: Sequence[LogResult]) -> Check:
    """Return the check that sums up the results of `check_logs`. It is unchecked unless every log is accepted."""
    failed = [(log, result) for log, result in zip(logs, results, strict=True) if result.status != "accepted"]
    requests = sum(isinstance(event, Invoke) for log in logs for event in log.events)
    reasons = [
        f"TLC did not accept the bucket's log in {counted(len(failed), 'schedule')}, such as {log.name}: {first.reason}"
        for log, first in failed[:1]
    ]
    unspecified = sum((Counter(result.unspecified) for result in results), Counter[str]())
    kinds = ", ".join(f"{count:,} {kind}" for kind, count in unspecified.most_common())
    return Check(
        S3,
        reasons=reasons if requests else ["the bucket received no request"],
        promise=PROMISE,
        observations=requests - unspecified.total(),
        notes=[f"the store's replies to these requests were not checked against S3's spec: {kinds}"] if kinds else [],
    )


def _steps_taken(
    logs: Sequence[Translation], tool: tlc.Replayer, timeout_s: float | None, *, prints_each_step: bool
) -> dict[Translation, int]:
    """Run TLC, and return the greatest number of steps that it has reported for each log, or -1 for no report."""
    if not logs:
        return {}
    canary = Translation(_CANARY)
    logs = [*logs, canary]
    with tempfile.TemporaryDirectory(prefix="bucket-replay-") as scratch:
        Path(scratch, "S3Logs.tla").write_text(_module(logs, prints_each_step))
        Path(scratch, "S3LogTrace.cfg").write_text(_CONFIG)
        outcome = tool.replay(Path(shutil.copy(SPEC / "S3LogTrace.tla", scratch)), [SPEC], HEAP_MB, timeout_s)
    if outcome.timed_out or outcome.error or outcome.violated:
        raise CannotCheck(f"TLC could not replay the bucket's logs: {outcome.error or outcome.violated or 'timeout'}")
    taken = dict.fromkeys(logs, -1)
    for number, steps in re.findall(r'"taken", (\d+), (\d+)', "\n".join(outcome.printed)):
        log = logs[int(number) - 1]
        taken[log] = max(taken[log], int(steps))
    if taken.pop(canary) == len(canary.steps):
        raise CannotCheck("TLC accepted a log that was corrupted on purpose, so its replay proves nothing")
    return taken


def _module(logs: Sequence[Translation], prints_each_step: bool) -> str:
    steps: dict[str, int] = {}
    records = []
    for log in logs:
        positions = ",".join(str(steps.setdefault(step.text, len(steps) + 1)) for step in log.steps)
        records.append(f"[state |-> {literal(log.state)}, objects |-> {log.objects}, steps |-> <<{positions}>>]")
    lines = ",\n ".join
    return (
        f"---- MODULE S3Logs ----\nEXTENDS Integers, S3Requests\nSteps == <<{lines(steps)}>>\n"
        f"Logs == <<{lines(records)}>>\nPrintsEachStep == {str(prints_each_step).upper()}\n====\n"
    )


def _result(log: Translation, taken: int) -> LogResult:
    if taken == len(log.steps):
        return LogResult("accepted", unspecified=log.unspecified)
    event = log.steps[taken].event
    call = log.calls[event.call]
    reply = None if isinstance(event, Invoke) else event.reply
    what = f'the reply "{describe_reply(call.request, reply)}" to' if reply else "this end of"
    reason = f"S3 does not allow {what} {call.invoke.client}'s {describe_request(call.request)} (call {event.call})"
    return LogResult("refused", reason, log.unspecified)
