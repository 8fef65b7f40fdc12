"""How S3 answers with an error: the table that maps the node's errors to S3's codes, and the XML format."""

from typing import Final, NamedTuple

from impl import errors as node
from impl.api.s3.wire import xml
from impl.errors import AmberioError
from impl.s3_errors import Pairs, S3Error


class Row(NamedTuple):
    code: str
    status: int


NODE_ERRORS: Final[dict[type[AmberioError], Row]] = {
    AmberioError: Row("InternalError", 500),
    node.InvalidArgument: Row("InvalidArgument", 400),
    node.InvalidPath: Row("InvalidURI", 400),
    node.KeyTooLong: Row("KeyTooLongError", 400),
    node.BodyCutShort: Row("IncompleteBody", 400),
    node.DigestMismatch: Row("BadDigest", 400),
    node.MalformedRequest: Row("BadRequest", 400),
    node.Unauthorised: Row("AccessDenied", 403),
    node.Locked: Row("AccessDenied", 403),
    node.NeverWritten: Row("NoSuchKey", 404),
    node.NoSuchRoute: Row("InvalidURI", 400),
    node.MethodNotAllowed: Row("MethodNotAllowed", 405),
    node.RequestTimeout: Row("RequestTimeout", 400),  # as in S3: clients retry on this code, but not on 408
    node.Conflict: Row("ConditionalRequestConflict", 409),
    node.Deleted: Row("NoSuchKey", 404),
    node.PreconditionFailed: Row("PreconditionFailed", 412),
    node.TooLarge: Row("EntityTooLarge", 400),
    node.QuotaExceeded: Row("QuotaExceeded", 403),  # as in Ceph; AWS has no quotas
    node.RangeNotSatisfiable: Row("InvalidRange", 416),
    node.HeaderTooLarge: Row("RequestHeaderSectionTooLarge", 400),
    node.NotYetBuilt: Row("NotImplemented", 501),
    node.Overloaded: Row("SlowDown", 503),
    node.NotReady: Row("ServiceUnavailable", 503),
    node.NoQuorum: Row("ServiceUnavailable", 503),
    node.ReplacedMeanwhile: Row("ServiceUnavailable", 503),
    node.OutcomeUnknown: Row("ServiceUnavailable", 503),
    node.NotArchived: Row("NotArchived", 424),
    node.PeerError: Row("ServiceUnavailable", 503),
    node.NoSuchMasterKey: Row("KMS.NotFoundException", 400),
    node.KeyUnavailable: Row("ServiceUnavailable", 503),
    # no client retries a 507 by itself, nor should it: only an operator can free space
    node.DiskFull: Row("InsufficientStorage", 507),
    node.DiskFailed: Row("ServiceUnavailable", 503),
    node.ArchiveUnavailable: Row("ServiceUnavailable", 503),
    node.ArchiveThrottled: Row("SlowDown", 503),
    node.ArchiveChanged: Row("OperationAborted", 409),
}
"""The nearest base class applies, so a new subclass of one of these errors has a code at once."""


class Response(NamedTuple):
    """An error as the client sees it. `headers` have lower-case names."""

    code: str
    status: int
    message: str
    details: Pairs
    headers: Pairs


def answer(error: Exception) -> Response:
    """The client's view of any error. An unexpected exception is reported as InternalError, without details."""
    if not isinstance(error, AmberioError):
        return Response("InternalError", 500, S3Error.message, (), ())
    details: Pairs = ()
    headers: Pairs = ()
    if isinstance(error, S3Error):
        row, details, headers = Row(error.code, error.status), error.details, error.headers
    else:
        row = next(NODE_ERRORS[base] for base in type(error).__mro__ if base in NODE_ERRORS)
    if isinstance(error, node.MethodNotAllowed):
        headers += (("allow", ", ".join(error.allowed)),)
    if error.retry_after_s is not None:
        headers += (("retry-after", str(error.retry_after_s)),)
    if error.outcome is not None:
        headers += (("x-amberio-outcome", error.outcome),)
    message = S3Error.message if row == NODE_ERRORS[AmberioError] else str(error)
    return Response(row.code, row.status, message, details, headers)


def error_xml(error: Exception, resource: str, request_id: str, host_id: str = "") -> bytes:
    """The body of an error answer. `resource` is the decoded path of the request."""
    reply = answer(error)
    elements = (
        ("Code", reply.code),
        ("Message", reply.message),
        *reply.details,
        ("Resource", resource),
        ("RequestId", request_id),
        ("HostId", host_id),
    )
    return xml.document_of("Error", "".join(xml.element(*each) for each in elements), namespace="")
