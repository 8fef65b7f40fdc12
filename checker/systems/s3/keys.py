"""Presents the history of one S3 key as a register: the value that each call found, and the value that it left.

A value is the digest of a body, or ABSENT. Each body is written once, so a value names its write.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from checker.errors import CannotCheck
from checker.systems.s3.calls import DELETES, PUTS, READS, WRITES, S3Exchange, body_digest, grouped

ABSENT: Final = ""


class ObservedValue(NamedTuple):
    """A reply's evidence about a key: that it had `value` or, if `is_equal` is false, any other value.

    A value is the digest of a body, or `ABSENT` for no object.
    """

    value: str
    is_equal: bool = True

    def admits(self, value: str) -> bool:
        return (value == self.value) == self.is_equal


NOTHING: Final = ObservedValue(ABSENT)
SOMETHING: Final = ObservedValue(ABSENT, is_equal=False)


class KeyStep(NamedTuple):
    """An S3 call as an atomic step on one key, which takes effect between its invocation and `latest_us`.

    Attributes:
        found: The value that the step must find, or None if any value will do.
        leaves: The value that the step writes, or None if it writes nothing.
        is_optional: Whether the step may never have taken effect.
    """

    call: S3Exchange
    latest_us: float
    found: ObservedValue | None
    leaves: str | None = None
    is_optional: bool = False


class KeyHistory:
    """The S3 calls on one key, classified as steps that write, read, or were refused for their condition.

    The calls must be sorted by invocation, and the key must not exist before the first. Deleting a version can restore
    an older value, so reads and conditions count only until the first such delete (`end_us`). versions.py checks the
    rest.

    Raises:
        CannotCheck: A body is written twice.
    """

    def __init__(self, calls: Sequence[S3Exchange]) -> None:
        self.calls = calls
        removals = (call for call in calls if call.request.action in DELETES and call.request.version)
        self.end_us = min((call.invoke_us for call in removals), default=math.inf)
        puts = [call for call in calls if call.request.action in PUTS and call.outcome != "failed"]
        self.puts = {body_digest(call.request.body): call for call in puts}
        if len(self.puts) < len(puts):
            raise CannotCheck(f"{puts[0].request.key}: a body is written twice; give each write a label of its own")
        self.by_etag = grouped((call for call in puts if call.is_ok and call.reply.etag), lambda call: call.reply.etag)
        current = [call for call in calls if not call.request.version]
        attempts = [call for call in current if call.request.action in WRITES]
        self.writes = [self._write(call, attempts) for call in attempts if call.outcome != "failed"]
        in_time = [call for call in current if call.return_us < self.end_us]
        self.reads = [KeyStep(call, call.return_us, found) for call in in_time if (found := self._read(call))]
        self.refusals = [KeyStep(call, call.return_us, found) for call in in_time if (found := self._refusal(call))]

    def with_etag(self, etag: str) -> ObservedValue:
        """Return the value that a reply with this ETag has observed.

        Unless exactly one acknowledged write has the ETag, the result is `SOMETHING`: some object exists.
        """
        owners = self.by_etag.get(etag, ())
        return ObservedValue(body_digest(owners[0].request.body)) if len(owners) == 1 else SOMETHING

    def last_write(self, call: S3Exchange) -> S3Exchange | None:
        """Return the last write to be sent among those that certainly took effect before the call, or None."""
        earlier = (step for step in reversed(self.writes) if step.latest_us < call.invoke_us)
        return next((step.call for step in earlier if not step.is_optional), None)

    def may_find(self, call: S3Exchange, found: ObservedValue) -> bool:
        """Return whether a value that matches `found` can have been current during the call (`Fresh` in S3Promises)."""
        last = self.last_write(call)
        if call.return_us >= self.end_us or (last is None and found.admits(ABSENT)):
            return True
        since_us = -math.inf if last is None else last.invoke_us
        return any(
            step.call is not call and found.admits(step.leaves or ABSENT)
            for step in self.writes
            if step.latest_us >= since_us and step.call.invoke_us <= call.return_us
        )

    def witness(self, call: S3Exchange, found: ObservedValue) -> list[S3Exchange]:
        """Return the calls that show why `may_find` is false: the write found, the last write, and the call itself."""
        return [each for each in (self.puts.get(found.value), self.last_write(call), call) if each is not None]

    def rivals(self, call: S3Exchange, among: Sequence[S3Exchange]) -> list[S3Exchange]:
        """Return the other writes in `among` that may have been concurrent with this call.

        The completion of a multipart upload is taken to last from the creation of the upload.
        """
        upload = call.request.upload
        first = next((each for each in self.calls if each.reply.upload == upload), call) if upload else call
        writes = (each for each in among if each.request.action in WRITES and each is not call)
        return [each for each in writes if not each.precedes(first) and not call.precedes(each)]

    def _write(self, call: S3Exchange, attempts: Sequence[S3Exchange]) -> KeyStep:
        request = call.request
        leaves = ABSENT if request.action in DELETES else body_digest(request.body)
        # Spec: `superseded` in CompleteMultipartUpload.
        may_be_superseded = bool(request.upload and not request.is_conditional and self.rivals(call, attempts))
        return KeyStep(call, call.latest_us, self._condition(call), leaves, not call.is_ok or may_be_superseded)

    def _condition(self, call: S3Exchange) -> ObservedValue | None:
        if not call.request.is_conditional or call.return_us >= self.end_us:
            return None
        return NOTHING if call.request.if_none_match else self.with_etag(call.request.if_match)

    def _read(self, call: S3Exchange) -> ObservedValue | None:
        if call.request.action not in READS:
            return None
        if not call.is_ok:
            return NOTHING if call.is_missing else None
        if call.request.action == "HeadObject" or call.request.range:
            return self.with_etag(call.reply.etag)
        return ObservedValue(call.reply.digest) if call.reply.digest in self.puts else None

    def _refusal(self, call: S3Exchange) -> ObservedValue | None:
        if not call.is_condition_false or (call.is_missing and call.request.action in READS):
            return None
        wanted = self._condition(call)
        return None if wanted is None or wanted == SOMETHING else ObservedValue(wanted.value, is_equal=False)


def key_histories(calls: Sequence[S3Exchange]) -> dict[str, KeyHistory]:
    """Split calls, which must be sorted by invocation, into a history for each key. Lists are left out.

    Raises:
        CannotCheck: A body is written twice to one key.
    """
    by_key: dict[str, list[S3Exchange]] = defaultdict(list)
    for call in calls:
        if not call.request.action.startswith("List"):
            for key in call.request.keys or (call.request.key,):
                by_key[key].append(call)
    return {key: KeyHistory(own) for key, own in by_key.items()}
