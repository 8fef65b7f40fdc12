"""Runs every check on a history of S3 calls, for `tracegen s3` and as the model `s3` of `checker history`."""

import math
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import ClassVar, Final, get_args

from checker.errors import CannotCheck
from checker.history.model import Model, Signature
from checker.operations import Operation
from checker.systems.s3.calls import LISTS, PIECE_BYTES_MAX, PUTS, READS, Action, S3Exchange, grouped
from checker.systems.s3.contents import check_contents
from checker.systems.s3.freshness import check_freshness, condition_promise
from checker.systems.s3.keys import key_histories
from checker.systems.s3.listings import check_listings
from checker.systems.s3.order import STATES_MAX
from checker.systems.s3.promises import Findings
from checker.systems.s3.uploads import check_uploads
from checker.systems.s3.versions import check_versions
from checker.verdict import Anomaly

ROUNDS: Final = (500, STATES_MAX)
"""The maximum number of states that a search may visit, for each round of checking.

The quick first round reports its anomalies before hard keys use up the deadline.
"""

_NEEDED_FOR: Final = {
    "DeleteObjects": ("bulk-deletes",),
    "CopyObject": ("whole-copies",),
    "UploadPartCopy": ("part-copies",),
    "CreateMultipartUpload": ("atomic-uploads", "aborted-uploads", "listed-uploads", "one-completion", "part-copies"),
    "AbortMultipartUpload": ("aborted-uploads",),
    "ListMultipartUploads": ("listed-uploads",),
    "ListObjects": ("paged-lists-v1",),
    "ListObjectsV2": ("paged-lists",),
    "ListObjectVersions": ("version-order", "delete-markers"),
    "PutBucketVersioning": ("version-order", "delete-markers"),
}


def folders_of(calls: Sequence[S3Exchange]) -> dict[str, list[S3Exchange]]:
    """Group calls by their `folder`, each group sorted by invocation.

    If any 404 seems to come from a proxy or an outage, all HEAD requests that got a 404 are dropped as unreliable.
    """
    # A reply to HEAD has no error code. If a proxy or a starting store has sent a 404, those to HEAD may be such, too.
    if any(call.reply.status == 404 and call.outcome == "unknown" and not call.is_missing for call in calls):
        calls = [call for call in calls if not (call.request.action == "HeadObject" and call.is_missing)]
    return grouped(sorted(calls, key=lambda call: call.invoke_us), lambda call: call.folder)


def check_calls(
    calls: Sequence[S3Exchange], findings: Findings, states_max: int = STATES_MAX, until_s: float = math.inf
) -> None:
    """Check S3 calls against every promise, and add the results to `findings`.

    Args:
        calls: All calls of one or more folders. No folder may be incomplete.
        states_max: The number of states after which a search for an order gives up.
        until_s: A time on the monotonic clock. After it, every rule is still applied, but searches get only `ROUNDS[0]`
            states.

    Raises:
        CannotCheck: A body is written twice to one key.
    """
    for own in folders_of(calls).values():
        keys = key_histories(own)
        for key in keys.values():
            check_contents(key, keys, findings)
            check_freshness(key, findings, states_max if time.monotonic() < until_s else ROUNDS[0])
        check_uploads(own, findings)
        check_versions(own, keys, findings)
        check_listings(own, keys, findings)
        for call in own:
            if call.is_unsupported:
                reason = f"the reply to {call.request.action} is {call.reply.status} {call.reply.code}"
                findings.not_offered.update(dict.fromkeys(_needed_for(call), reason))


def _needed_for(call: S3Exchange) -> tuple[str, ...]:
    """Return the names of the promises that a store cannot keep without supporting this request."""
    request = call.request
    if request.is_conditional:
        return (condition_promise(call) if request.action in PUTS else "conditional-reads",)
    if request.checksum:
        return ("content-md5" if request.checksum == "md5" else "checksums",)
    return ("exact-ranges",) if request.range else _NEEDED_FOR.get(request.action, ())


class S3Bucket(Model):
    """The model that checks a history of S3 requests against the promises in promises.py.

    Each broken promise is reported as one anomaly, with the smallest witness that was found.
    """

    name = "s3"
    promise = "A bucket keeps the promises of Amazon S3 about reads, lists, conditional writes, uploads and versions."
    functions: ClassVar[Mapping[str, Signature]] = dict.fromkeys(get_args(Action), Signature())
    per_key = False

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        by_id = {operation.id: operation for operation in operations}
        calls = [_checked_call(operation) for operation in operations]
        _require_separate_folders(calls)
        reported: set[str] = set()
        for states_max in ROUNDS:
            findings = Findings()
            check_calls(calls, findings, states_max)
            for promise, violation in findings.smallest.items():
                if promise not in reported:
                    yield Anomaly(promise, violation.reason, tuple(by_id[call.id] for call in violation.calls))
            reported.update(findings.smallest)
            if not findings.undecided:
                return
        raise CannotCheck("; ".join(findings.undecided.values()))

    def describe(self, operation: Operation) -> str:
        return str(S3Exchange.of(operation))

    def is_evidence(self, operation: Operation) -> bool:
        return operation.function in READS or (
            operation.function in LISTS and bool(S3Exchange.of(operation).reply.entries)
        )


MODEL: Final = S3Bucket()


def _checked_call(operation: Operation) -> S3Exchange:
    call = S3Exchange.of(operation)
    if sum(piece.size_bytes for piece in call.request.body) > PIECE_BYTES_MAX:
        raise CannotCheck(f"operation {operation.id}: its body has more than {PIECE_BYTES_MAX:,} bytes")
    return call


def _require_separate_folders(calls: Sequence[S3Exchange]) -> None:
    for call in calls:
        names = call.request.keys or (call.request.key,)
        is_inside = all(name.count("/") >= 2 and name.startswith(f"{call.folder}/") for name in names)
        if "Bucket" not in call.request.action and not is_inside:
            raise CannotCheck(f"operation {call.id}: {', '.join(names)!r} must be within one folder, such as run/1/")
