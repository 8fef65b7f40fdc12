"""Pure conversions between a version's object lock and the x-amz-object-lock-* headers."""

from collections.abc import Mapping
from typing import Final, cast, get_args

from impl.api.s3.wire.text import epoch_ms, iso_time, moment_of
from impl.base.model import Attributes
from impl.base.s3_errors import InvalidArgument
from impl.protocol.retention import Hold, Mode, ObjectLock, with_lock

MODE: Final = "x-amz-object-lock-mode"
UNTIL: Final = "x-amz-object-lock-retain-until-date"
HOLD: Final = "x-amz-object-lock-legal-hold"
BYPASS: Final = "x-amz-bypass-governance-retention"


def are_in(headers: Mapping[str, str]) -> bool:
    """Return whether the headers ask for an object lock, by a retention mode, a retention date or a legal hold."""
    return MODE in headers or UNTIL in headers or HOLD in headers


def requested(headers: Mapping[str, str]) -> ObjectLock:
    """Return the retention and the legal hold in a request's headers. The lock is empty if there are none.

    Raises:
        InvalidArgument: A value is malformed, or only one of the mode and the date is given.
    """
    mode, until, hold = headers.get(MODE), headers.get(UNTIL), headers.get(HOLD)
    if (mode is None) != (until is None):
        raise InvalidArgument(f"{UNTIL} and {MODE} must both be supplied", ArgumentName=UNTIL if mode else MODE)
    for name, value, allowed in ((MODE, mode, get_args(Mode)), (HOLD, hold, get_args(Hold))):
        if value is not None and value not in allowed:
            raise InvalidArgument(f"{name} is {value[:80]!r}; use {' or '.join(allowed)}", ArgumentName=name)
    moment = moment_of(until) if until and "T" in until else None  # a policy would take 20300131 for seconds
    if until is not None and moment is None:
        raise InvalidArgument(f"{UNTIL} is {until[:80]!r}; use ISO 8601: 2030-01-31T00:00:00Z", ArgumentName=UNTIL)
    return ObjectLock(cast(Mode | None, mode), epoch_ms(moment) if moment else 0, cast(Hold | None, hold))


def of_request(headers: Mapping[str, str]) -> Attributes:
    """Return the attributes that store the object lock in a request's headers, or () if there is none.

    Raises:
        InvalidArgument: The lock headers are invalid.
    """
    return with_lock((), requested(headers)) if are_in(headers) else ()


def of_upload(headers: Mapping[str, str]) -> Attributes:
    """Return the attributes in which a multipart upload remembers the requested lock without being locked itself."""
    return tuple((name, headers[name]) for name in (MODE, UNTIL, HOLD) if name in headers)


def completed(upload: Attributes) -> Attributes:
    """Return a multipart upload's attributes for the completed object, with the remembered lock put into effect."""
    return (*(pair for pair in upload if pair[0] not in (MODE, UNTIL, HOLD)), *of_request(dict(upload)))


def of_retention(lock: ObjectLock) -> dict[str, str]:
    """Return the headers with the mode and the end date of a lock's retention, or {} if it has no retention."""
    return {MODE: lock.mode, UNTIL: iso_time(lock.until_ms)} if lock.mode else {}
