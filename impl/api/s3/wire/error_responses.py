"""S3's error responses: the table that maps the node's errors to S3's codes, and the XML format."""

from http import HTTPStatus
from typing import Final, NamedTuple

from impl.api.s3.wire import xml
from impl.base import errors as node
from impl.base.errors import AmberioError
from impl.base.s3_errors import Pairs, S3Error


class ErrorCode(NamedTuple):
    code: str
    status: int


NODE_ERRORS: Final[dict[type[AmberioError], ErrorCode]] = {
    AmberioError: ErrorCode("InternalError", 500),
    node.InvalidArgument: ErrorCode("InvalidArgument", 400),
    node.InvalidPath: ErrorCode("InvalidURI", 400),
    node.KeyTooLong: ErrorCode("KeyTooLongError", 400),
    node.BodyCutShort: ErrorCode("IncompleteBody", 400),
    node.DigestMismatch: ErrorCode("BadDigest", 400),
    node.MalformedRequest: ErrorCode("BadRequest", 400),
    node.Unauthorised: ErrorCode("AccessDenied", 403),
    node.Locked: ErrorCode("AccessDenied", 403),
    node.NeverWritten: ErrorCode("NoSuchKey", 404),
    node.NoSuchRoute: ErrorCode("InvalidURI", 400),
    node.MethodNotAllowed: ErrorCode("MethodNotAllowed", 405),
    node.RequestTimeout: ErrorCode("RequestTimeout", 400),  # as in S3: clients retry on this code, but not on 408
    node.Conflict: ErrorCode("ConditionalRequestConflict", 409),
    node.Deleted: ErrorCode("NoSuchKey", 404),
    node.PreconditionFailed: ErrorCode("PreconditionFailed", 412),
    node.TooLarge: ErrorCode("EntityTooLarge", 400),
    node.QuotaExceeded: ErrorCode("QuotaExceeded", 403),  # as in Ceph; AWS has no quotas
    node.RangeNotSatisfiable: ErrorCode("InvalidRange", 416),
    node.HeaderTooLarge: ErrorCode("RequestHeaderSectionTooLarge", 400),
    node.NotYetBuilt: ErrorCode("NotImplemented", 501),
    node.Overloaded: ErrorCode("SlowDown", 503),
    node.NotReady: ErrorCode("ServiceUnavailable", 503),
    node.NoQuorum: ErrorCode("ServiceUnavailable", 503),
    node.ReplacedMeanwhile: ErrorCode("ServiceUnavailable", 503),
    node.OutcomeUnknown: ErrorCode("ServiceUnavailable", 503),
    node.NotShipped: ErrorCode("NotShipped", 424),
    node.NotSaved: ErrorCode("NotSaved", 424),
    node.OriginReadOnly: ErrorCode("AccessDenied", 403),
    node.ForeignObject: ErrorCode("ForeignObject", 409),
    node.PeerError: ErrorCode("ServiceUnavailable", 503),
    node.NoSuchMasterKey: ErrorCode("KMS.NotFoundException", 400),
    node.KeyUnavailable: ErrorCode("ServiceUnavailable", 503),
    # no client retries a 507 by itself, nor should it: only an operator can free space
    node.DiskFull: ErrorCode("InsufficientStorage", 507),
    node.DiskFailed: ErrorCode("ServiceUnavailable", 503),
    node.AttachmentConflict: ErrorCode("InvalidBucketState", 409),
    node.OriginUnavailable: ErrorCode("ServiceUnavailable", 503),
    node.OriginUnusable: ErrorCode("ServiceUnavailable", 503),
    node.OriginThrottled: ErrorCode("SlowDown", 503),
    node.OriginChanged: ErrorCode("OperationAborted", 409),
    node.OriginRefused: ErrorCode("OriginRefused", 502),
    node.Fenced: ErrorCode("Fenced", 409),
    node.OriginCorrupted: ErrorCode("OriginCorrupted", 502),
    node.BadEnvelope: ErrorCode("BadEnvelope", 502),
    node.NewerFormat: ErrorCode("NewerFormat", 502),
    node.OriginDenied: ErrorCode("AccessDenied", 403),
    node.ObjectArchived: ErrorCode("InvalidObjectState", 403),
    node.NotAtOrigin: ErrorCode("NoSuchKey", 404),
    node.OriginConflict: ErrorCode("OriginConflict", 409),
}
"""The S3 error code and HTTP status for each error of the node.

The nearest base class applies, so a new subclass of one of these errors needs no entry.
"""


class ErrorDescription(NamedTuple):
    """An error as the client sees it. `headers` have lower-case names."""

    code: str
    status: int
    message: str
    details: Pairs
    headers: Pairs


def describe(error: Exception) -> ErrorDescription:
    """Return the S3 code, status, message and headers with which an exception is reported to the client.

    An unexpected exception is reported as InternalError, without details.
    """
    if not isinstance(error, AmberioError):
        return ErrorDescription("InternalError", 500, S3Error.message, (), ())
    details: Pairs = ()
    headers: Pairs = ()
    if isinstance(error, S3Error):
        row, details, headers = ErrorCode(error.code, error.status), error.details, error.headers
    elif isinstance(error, node.OriginError) and error.reply.is_relayed:
        row, headers = _relayed(error)
    else:
        row = next(NODE_ERRORS[base] for base in type(error).__mro__ if base in NODE_ERRORS)
    if isinstance(error, node.MethodNotAllowed):
        headers += (("allow", ", ".join(error.allowed)),)
    if error.retry_after_s is not None and "retry-after" not in dict(headers):
        headers += (("retry-after", str(error.retry_after_s)),)
    if error.outcome is not None:
        headers += (("x-amberio-outcome", error.outcome),)
    message = S3Error.message if row == NODE_ERRORS[AmberioError] else str(error)
    return ErrorDescription(row.code, row.status, message, details, headers)


def error_xml(error: Exception, resource: str, request_id: str, host_id: str = "") -> bytes:
    """Return the XML body of the S3 error response for an exception. `resource` is the request's decoded path."""
    reply = describe(error)
    elements = (
        ("Code", reply.code),
        ("Message", reply.message),
        *reply.details,
        ("Resource", resource),
        ("RequestId", request_id),
        ("HostId", host_id),
    )
    return xml.document_of("Error", "".join(xml.element(*each) for each in elements), namespace="")


def _relayed(error: node.OriginError) -> tuple[ErrorCode, Pairs]:
    """Return the code and headers for a client of a shared bucket, whose request has failed at the origin."""
    status, code = error.reply.status, error.reply.code
    headers = tuple(pair for pair in error.reply.headers if pair[0] != "date")
    if isinstance(error, node.OriginUnavailable | node.OriginUnusable):
        return NODE_ERRORS[node.OriginUnavailable], () if error.outcome else (("x-amberio-outcome", "failed"),)
    if isinstance(error, node.OriginThrottled) and status != 409:
        return NODE_ERRORS[node.OriginThrottled], headers
    if isinstance(error, node.OriginDenied) or status == 403:
        # a code about the cluster's account or region would make the client doubt its own
        return ErrorCode(code if code == "InvalidObjectState" else "AccessDenied", 403), headers
    return ErrorCode(code, status if status in set(HTTPStatus) else 400), headers
