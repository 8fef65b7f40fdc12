"""The response headers that report a version's object lock, expiration, replication and restore status."""

from urllib.parse import quote

from impl.api.http.exchange import HeaderPairs
from impl.api.s3.call import S3Call, http_time
from impl.api.s3.wire import lock_headers
from impl.base.model import Attributes, Head
from impl.protocol.retention import lock_of
from impl.protocol.tiering import EVICT_AFTER
from impl.services.rules.elements import Subject
from impl.services.rules.lifecycle import Schedule
from impl.services.rules.replication import STATUS


def of_read(call: S3Call, version: Head) -> dict[str, str]:
    """Return the lock, expiration, replication and restore headers for a response to GetObject or HeadObject."""
    rules = call.found.documents
    headers = _of_lock(call, version) if rules.object_lock else {}
    if rules.lifecycle and "versionId" not in call.arguments:
        subject = Subject(call.key, version.size_bytes, version.attributes)
        headers.update(_of_expiration(Schedule(rules.lifecycle.rule), subject, version.updated_at_ms))
    for name, value in version.attributes:
        if name == STATUS:
            headers["x-amz-replication-status"] = value
        elif name == EVICT_AFTER and int(value) > call.node.quorum_time().earliest_ms:
            headers["x-amz-restore"] = f'ongoing-request="false", expiry-date="{http_time(int(value))}"'
    return headers


def of_write(call: S3Call, size_bytes: int, attributes: Attributes) -> HeaderPairs:
    """Return the x-amz-expiration header for a version just written, or () if no lifecycle rule expires it."""
    if (lifecycle := call.found.documents.lifecycle) is None:
        return ()
    subject = Subject(call.key, size_bytes, attributes)
    return _of_expiration(Schedule(lifecycle.rule), subject, call.node.quorum_time().latest_ms)


def of_upload(call: S3Call, begun_ms: int) -> HeaderPairs:
    """Return the headers that say when a lifecycle rule will abort an unfinished upload, or () if none will."""
    lifecycle = call.found.documents.lifecycle
    if lifecycle is None or (step := Schedule(lifecycle.rule).abort(call.key, begun_ms)) is None:
        return ()
    return ("x-amz-abort-date", http_time(step.due_ms)), ("x-amz-abort-rule-id", quote(step.rule))


def _of_expiration(schedule: Schedule, subject: Subject, written_ms: int) -> HeaderPairs:
    if (step := schedule.expiration(subject, written_ms)) is None:
        return ()
    return (("x-amz-expiration", f'expiry-date="{http_time(step.due_ms)}", rule-id="{quote(step.rule)}"'),)


def _of_lock(call: S3Call, version: Head) -> dict[str, str]:
    """Return the headers of a version's retention and legal hold, each only if the requester may read it."""
    lock = lock_of(version.attributes)
    headers = lock_headers.of_retention(lock) if call.may("s3:GetObjectRetention", call.key) else {}
    if lock.hold is not None and call.may("s3:GetObjectLegalHold", call.key):
        headers[lock_headers.HOLD] = lock.hold
    return headers
