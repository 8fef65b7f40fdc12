"""Checks which value of a key each read and each condition found. Spec: FreshReads to JustifiedRefusals.

The direct checks name what is wrong. The search for an order then finds whatever they cannot see.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from checker.systems.s3.calls import NOT_SENT, READS, S3Exchange, grouped
from checker.systems.s3.keys import ABSENT, NOTHING, KeyHistory, KeyStep
from checker.systems.s3.order import contradiction, has_order
from checker.systems.s3.promises import Findings

SHRUNK_MAX: Final = 5
"""The number of violations of one promise whose witnesses are reduced to a few calls."""


def check_freshness(key: KeyHistory, findings: Findings, states_max: int) -> None:
    """Record in `findings` whether the reads and conditional writes of a key saw current, linearizable values.

    A search for an order gives up after `states_max` states, and leaves its promise undecided.
    """
    _check_reads(key, findings)
    _check_monotonic(key, findings)
    _check_winners(key, findings)
    _check_losers(key, findings)
    unconditional = [step._replace(found=None) for step in key.writes]
    reads_agree = _check_order("linearizable-reads", key, [*unconditional, *key.reads], findings, states_max)
    refusals = [step for step in key.refusals if step.call.request.action not in READS]
    if refusals or any(step.found for step in key.writes):
        steps = [*key.writes, *refusals, *(key.reads if reads_agree else ())]
        _check_order("linearizable-conditions", key, steps, findings, states_max)


def condition_promise(*calls: S3Exchange) -> str:
    """Return the name of the promise, such as "one-creator", that these competing conditional writes test."""
    if any(call.request.upload for call in calls):
        return "one-completion"
    if any(call.request.delivery == "slow" for call in calls):
        return "slow-bodies"
    return "one-creator" if calls[0].request.if_none_match else "one-successor"


def _check_reads(key: KeyHistory, findings: Findings) -> None:
    damaged = [call for call in key.calls if call.request.delivery in ("cut", "damaged") and call.outcome == "failed"]
    for step in key.reads:
        assert step.found is not None
        promise, causes = _read_promise(key, step.call, damaged)
        if not key.may_find(step.call, step.found):
            what = "does not find the object" if step.found == NOTHING else "finds an object that is not current"
            findings.violate(promise, f"the read {what}", *causes, *key.witness(step.call, step.found))
        elif causes or key.last_write(step.call):
            findings.held[promise] += 1


def _read_promise(key: KeyHistory, read: S3Exchange, damaged: Sequence[S3Exchange]) -> tuple[str, list[S3Exchange]]:
    """Return the name of the promise that a read tests, and any further call that its witness needs.

    The promise depends on the last call before the read. That call is returned if it was a broken request or the upload
    of a part, and not an effective write.
    """
    last = key.last_write(read)
    if read.request.after_faults:
        return "durable-writes", []
    for call in damaged:
        if call.reply.code != NOT_SENT and call.precedes(read) and (last is None or last.precedes(call)):
            return "broken-connections" if call.request.delivery == "cut" else "refused-without-effect", [call]
    if last is None:
        parts = [call for call in key.calls if call.request.part and call.is_ok and call.precedes(read)]
        return ("atomic-uploads", parts[-1:]) if parts else ("read-after-write", [])
    by_action = {"DeleteObject": "read-after-delete", "DeleteObjects": "bulk-deletes"}
    return by_action.get(last.request.action, "read-after-write"), []


def _check_monotonic(key: KeyHistory, findings: Findings) -> None:
    reads = [(step.call, key.puts[step.found.value]) for step in key.reads if step.found and step.found.value]
    unfinished = sorted(reads, key=lambda pair: -pair[0].return_us)
    newest: tuple[S3Exchange, S3Exchange] | None = None
    for read, put in reads:
        while unfinished and unfinished[-1][0].precedes(read):
            finished = unfinished.pop()
            if newest is None or finished[1].invoke_us > newest[1].invoke_us:
                newest = finished
        if newest is not None:
            reason = "the later read returns the older object"
            findings.check("monotonic-reads", not put.precedes(newest[1]), reason, *newest, put, read)


def _check_winners(key: KeyHistory, findings: Findings) -> None:
    winners = {step.call: step.found for step in key.writes if step.found and step.call.is_ok}
    for call, found in winners.items():
        if not key.may_find(call, found):
            reason = "the write succeeds although its condition is false"
            findings.violate(condition_promise(call), reason, *key.witness(call, found))
    deletes = [step.call for step in key.writes if step.leaves == ABSENT]
    exact = (call for call, found in winners.items() if found.is_equal)
    for value, rivals in grouped(exact, lambda call: winners[call].value).items():
        for pair in pairwise(rivals):
            if not pair[0].overlaps(pair[1]):
                continue  # checked above
            if value != ABSENT or not any(_may_separate(delete, pair) for delete in deletes):
                origin = [key.puts[value]] if value != ABSENT else []
                findings.violate(condition_promise(*pair), "two writes succeed on the same condition", *origin, *pair)


def _may_separate(call: S3Exchange, pair: Sequence[S3Exchange]) -> bool:
    return not all(call.precedes(each) for each in pair) and not all(each.precedes(call) for each in pair)


def _check_losers(key: KeyHistory, findings: Findings) -> None:
    for step in key.refusals:
        assert step.found is not None
        call, is_read = step.call, step.call.request.action in READS
        promise = "conditional-reads" if is_read else "justified-refusals"
        reason = f"the reply is {call.reply.status} although the condition is true"
        is_justified = findings.check(promise, key.may_find(call, step.found), reason, *key.witness(call, step.found))
        if is_justified and not is_read and _has_winner(key, call):
            findings.held[condition_promise(call)] += 1
    for call in key.calls:
        if call.is_conflict:
            reason = "the reply is 409 although no other write of the key is in flight"
            if findings.check("justified-refusals", bool(key.rivals(call, key.calls)), reason, call):
                findings.held[condition_promise(call)] += _has_winner(key, call)


def _has_winner(key: KeyHistory, loser: S3Exchange) -> bool:
    """Return whether some write succeeded with the same condition as this refused write.

    A store that refuses every conditional write has not shown that it lets just one through.
    """
    return any(
        step.found and step.call.is_ok and step.call.request.if_match == loser.request.if_match for step in key.writes
    )


def _check_order(promise: str, key: KeyHistory, steps: Sequence[KeyStep], findings: Findings, states_max: int) -> bool:
    exists = has_order(steps, states_max)
    if exists:
        findings.held[promise] += sum(step.found is not None and not step.is_optional for step in steps)
    elif exists is None:
        findings.undecided[promise] = f"{key.calls[0].request.key} has too many possible orders to search"
    else:
        core = contradiction(steps) if findings.broken[promise] < SHRUNK_MAX else steps
        origins = [key.puts[step.found.value] for step in core if step.found and step.found.value]
        reason = "no order of these requests explains their replies"
        findings.violate(promise, reason, *origins, *(step.call for step in core))
    return bool(exists)
