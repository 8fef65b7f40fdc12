"""The retention and the legal hold of a version ("Locking objects with Object Lock", Amazon S3 User Guide).

These operations only ask for a lock. Whether it may replace the current one is decided in `impl/protocol/retention.py`.
"""

from typing import Final

from msgspec.structs import replace

from impl.api.http.exchange import Response
from impl.api.s3 import policy_parameters
from impl.api.s3.call import S3Call, xml_response
from impl.api.s3.object import objects
from impl.api.s3.object.amendments import amended
from impl.api.s3.wire import lock_headers
from impl.api.s3.wire.text import epoch_ms, iso_time, moment_of
from impl.base.model import Attributes
from impl.base.s3_errors import InvalidArgument, InvalidRequest, MalformedXML, NoSuchObjectLockConfiguration
from impl.protocol.retention import ObjectLock, lock_of, with_lock
from impl.services.rules.object_lock import LegalHold, Retention

DOCUMENT_BYTES_MAX: Final = 4096
"""The maximum size of a retention or legal hold document. It is small because it is read before authorisation."""
IN_DOCUMENT: Final = frozenset({"PutObjectRetention", "PutObjectLegalHold"})
"""The operations that have the lock in their body. They are admitted and served after `with_document`."""


async def get_retention(call: S3Call) -> Response:
    """Serve GetObjectRetention. Raise NoSuchObjectLockConfiguration if the version has no retention."""
    lock = await _lock(call)
    if lock.mode is None:
        raise NoSuchObjectLockConfiguration()
    return xml_response(retention_of(lock))


async def get_legal_hold(call: S3Call) -> Response:
    """Serve GetObjectLegalHold. Raise NoSuchObjectLockConfiguration if the version's hold was never set."""
    lock = await _lock(call)
    if lock.hold is None:
        raise NoSuchObjectLockConfiguration()
    return xml_response(LegalHold(lock.hold))


async def put(call: S3Call) -> Response:
    """Serve PutObjectRetention or PutObjectLegalHold. Setting the retention keeps the legal hold, and vice versa.

    The call must have passed through `with_document`.
    """
    _check_enabled(call)
    wanted = lock_headers.requested(call.headers)

    def relocked(attributes: Attributes) -> Attributes:
        old = lock_of(attributes)
        new = replace(old, hold=wanted.hold) if wanted.hold else replace(wanted, hold=old.hold)
        return with_lock(attributes, new)

    return Response(200, await amended(call, wanted, relocked))


async def _lock(call: S3Call) -> ObjectLock:
    _check_enabled(call)
    return lock_of((await objects.requested_version(call)).attributes)


def retention_of(lock: ObjectLock) -> Retention:
    """Return the mode and end date of an object lock as a Retention document, which is empty if it has no mode."""
    return Retention(lock.mode, moment_of(iso_time(lock.until_ms)) if lock.mode else None)


async def with_document(call: S3Call) -> S3Call:
    """Parse the retention or legal hold in a call's body, and return the call with it as headers.

    The values are also added as condition keys, so that policies can test them.

    Raises:
        MalformedXML: The document is invalid, or has only one of the mode and the date.
    """
    call = replace(call, read_ahead=await call.body().read_all(DOCUMENT_BYTES_MAX))
    if "legal-hold" in call.arguments:
        hold = await call.read(LegalHold)
        return _with_headers(call, {lock_headers.HOLD: hold.status})
    retention = await call.read(Retention)
    until = retention.retain_until_date
    if (retention.mode is None) != (until is None):
        raise MalformedXML("A retention has both Mode and RetainUntilDate, or neither.")
    lock = ObjectLock(retention.mode, epoch_ms(until) if until else 0)
    return _with_headers(call, lock_headers.of_retention(lock))


def _with_headers(call: S3Call, headers: dict[str, str]) -> S3Call:
    properties = call.properties.with_parameters(policy_parameters.of_headers(headers, honoured=headers))
    return replace(call, headers=call.headers | headers, properties=properties)


def check_requested(call: S3Call, now_ms: int) -> None:
    """Check that the caller may set the retention and the legal hold in the request's headers.

    Raises:
        AccessDenied: The caller lacks s3:PutObjectRetention or s3:PutObjectLegalHold.
        InvalidRequest: The bucket does not have object lock enabled.
        InvalidArgument: A header is malformed, or the retention does not end after `now_ms`.
    """
    lock = lock_headers.requested(call.headers)
    if lock.hold is not None:
        call.require("s3:PutObjectLegalHold", call.key)
    if lock.mode is not None:
        call.require("s3:PutObjectRetention", call.key)
    _check_enabled(call)
    if lock.mode is not None and lock.until_ms <= now_ms:
        raise InvalidArgument("The retain until date must be in the future!", ArgumentValue=iso_time(lock.until_ms))


def _check_enabled(call: S3Call) -> None:
    if call.found.documents.object_lock is None and not call.found.is_shared:
        raise InvalidRequest("Bucket is missing Object Lock Configuration")
