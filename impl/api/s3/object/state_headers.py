"""The headers that report what the rules of a bucket have made of a version, or will. Pure."""

from impl.api.s3.call import Call
from impl.api.s3.wire import lock_headers
from impl.model import Head
from impl.protocol.retention import lock_of


def of_read(call: Call, version: Head) -> dict[str, str]:
    """For GetObject and HeadObject."""
    return _of_lock(call, version) if call.found.documents.object_lock else {}


def _of_lock(call: Call, version: Head) -> dict[str, str]:
    """Each half of the lock is shown only to those who may read it."""
    lock = lock_of(version.attributes)
    headers = lock_headers.of_retention(lock) if call.may("s3:GetObjectRetention", call.key) else {}
    if lock.hold is not None and call.may("s3:GetObjectLegalHold", call.key):
        headers[lock_headers.HOLD] = lock.hold
    return headers
