"""The retention and the legal hold of a version ("Locking objects with Object Lock", Amazon S3 User Guide).

These operations only ask for a lock. Whether it may replace the present one is decided in `impl/protocol/retention.py`.
"""

from typing import Final

from msgspec.structs import replace

from impl.api.http.exchange import Response
from impl.api.s3 import documents, policy_parameters
from impl.api.s3.call import Call, xml_response
from impl.api.s3.input_policy import EVENT_RETENTION
from impl.api.s3.object.amendments import Amendments
from impl.api.s3.object.objects import Objects
from impl.api.s3.wire import lock_headers, xml_structs
from impl.api.s3.wire.text import iso_time
from impl.model import Attributes
from impl.protocol.retention import Lock, lock_of, with_lock
from impl.s3_errors import InvalidArgument, InvalidRequest, MalformedXML, NoSuchObjectLockConfiguration
from impl.services.rules.object_lock import LegalHold, Retention

DOCUMENT_BYTES_MAX: Final = 4096
"""A lock is read before its request is authorised, so anybody can send one."""
IN_DOCUMENT: Final = frozenset({"PutObjectRetention", "PutObjectLegalHold"})
"""The operations that have the lock in their body. They are admitted and served after `with_document`."""


class Locks:
    """The operations on the lock of a version."""

    def __init__(self, objects: Objects, amendments: Amendments) -> None:
        self._objects = objects
        self._amendments = amendments

    async def retention(self, call: Call) -> Response:
        """GetObjectRetention."""
        lock = await self._lock(call)
        if lock.mode is None:
            raise NoSuchObjectLockConfiguration()
        return xml_response(xml_structs.write(retention_of(lock)))

    async def legal_hold(self, call: Call) -> Response:
        """GetObjectLegalHold."""
        lock = await self._lock(call)
        if lock.hold is None:
            raise NoSuchObjectLockConfiguration()
        return xml_response(xml_structs.write(LegalHold(lock.hold)))

    async def put(self, call: Call) -> Response:
        """PutObjectRetention and PutObjectLegalHold: each leaves the other half of the lock as it is."""
        _check_enabled(call)
        wanted = lock_headers.requested(call.headers)

        def relocked(attributes: Attributes) -> Attributes:
            old = lock_of(attributes)
            new = replace(old, hold=wanted.hold) if wanted.hold else replace(wanted, hold=old.hold)
            return with_lock(attributes, new)

        return Response(200, await self._amendments.amended(call, wanted, relocked))

    async def _lock(self, call: Call) -> Lock:
        _check_enabled(call)
        return lock_of((await self._objects.head(call)).attributes)


def retention_of(lock: Lock) -> Retention:
    """A lock's retention as a document."""
    return Retention(lock.mode, xml_structs.moment_of(iso_time(lock.until_ms)) if lock.mode else None)


async def with_document(call: Call) -> Call:
    """The call with the lock in its body as headers, and as condition keys. Raises MalformedXML."""
    call = replace(call, read_ahead=await call.body().read_all(DOCUMENT_BYTES_MAX))
    if "legal-hold" in call.arguments:
        hold = await documents.read_as(call, LegalHold)
        return _with_headers(call, {lock_headers.HOLD: hold.status})
    retention = await documents.read_as(call, Retention, EVENT_RETENTION)
    until = retention.retain_until_date
    if (retention.mode is None) != (until is None):
        raise MalformedXML("A retention has both Mode and RetainUntilDate, or neither.")
    lock = Lock(retention.mode, xml_structs.epoch_ms(until) if until else 0)
    return _with_headers(call, lock_headers.of_retention(lock))


def _with_headers(call: Call, headers: dict[str, str]) -> Call:
    properties = call.properties.with_parameters(policy_parameters.of_headers(headers, honoured=headers))
    return replace(call, headers=call.headers | headers, properties=properties)


def check_requested(call: Call, now_ms: int) -> None:
    """Raises AccessDenied, InvalidRequest or InvalidArgument unless the lock in the headers may be asked for."""
    lock = lock_headers.requested(call.headers)
    if lock.hold is not None:
        call.require("s3:PutObjectLegalHold", call.key)
    if lock.mode is not None:
        call.require("s3:PutObjectRetention", call.key)
    _check_enabled(call)
    if lock.mode is not None and lock.until_ms <= now_ms:
        raise InvalidArgument("The retain until date must be in the future!", ArgumentValue=iso_time(lock.until_ms))


def _check_enabled(call: Call) -> None:
    if call.found.documents.object_lock is None:
        raise InvalidRequest("Bucket is missing Object Lock Configuration")
