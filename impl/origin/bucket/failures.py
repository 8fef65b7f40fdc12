"""Maps failures of S3, botocore and the file system to `impl.base.errors`, with one table for each.

ObjectRefused concerns a single object. ArchiveRefused may concern one object or all (a denied access looks the same
either way): `impl/origin/exclusive/refusals.py` finds out which. Sources: the list of error codes in the S3 API
reference, MinIO's cmd/api-errors.go; botocore.exceptions.
"""

import errno
from collections.abc import Mapping
from typing import Any, Final

from botocore.exceptions import (
    BotoCoreError,
    ChecksumError,
    ClientError,
    ConnectionError,
    CredentialRetrievalError,
    FlexibleChecksumError,
    HTTPClientError,
    IncompleteReadError,
    MetadataRetrievalError,
    TokenRetrievalError,
)

from impl.base.errors import (
    AmberioError,
    ArchiveChanged,
    ArchiveCorrupted,
    ArchiveDenied,
    ArchiveError,
    ArchiveRefused,
    ArchiveThrottled,
    ArchiveUnavailable,
    NotInArchive,
    ObjectRefused,
    RangeNotSatisfiable,
)

BY_CODE: Final[Mapping[str, type[AmberioError]]] = {
    # nothing was done, and a retry may succeed
    "SlowDown": ArchiveThrottled,
    "Throttling": ArchiveThrottled,
    "ThrottlingException": ArchiveThrottled,
    "RequestLimitExceeded": ArchiveThrottled,
    "TooManyRequests": ArchiveThrottled,
    "BandwidthLimitExceeded": ArchiveThrottled,
    "OperationAborted": ArchiveThrottled,
    "ConditionalRequestConflict": ArchiveThrottled,
    # S3 gave up on a request without reporting how far it got
    "InternalError": ArchiveUnavailable,
    "ServiceUnavailable": ArchiveUnavailable,
    "RequestTimeout": ArchiveUnavailable,
    # about the object
    "NoSuchKey": NotInArchive,
    "NoSuchUpload": NotInArchive,
    "PreconditionFailed": ArchiveChanged,
    "InvalidRange": RangeNotSatisfiable,
    "BadDigest": ArchiveCorrupted,
    "InvalidDigest": ArchiveCorrupted,
    "XAmzContentSHA256Mismatch": ArchiveCorrupted,
    "XAmzContentChecksumMismatch": ArchiveCorrupted,
    "IncompleteBody": ArchiveCorrupted,
    # the archive is fine, but will never accept this object
    "KeyTooLongError": ObjectRefused,
    "KeyTooLong": ObjectRefused,
    "EntityTooLarge": ObjectRefused,
    "MetadataTooLarge": ObjectRefused,
    "InvalidURI": ObjectRefused,
    "InvalidObjectName": ObjectRefused,
    "XMinioInvalidObjectName": ObjectRefused,
    "XMinioInvalidResourceName": ObjectRefused,
    "XMinioObjectExistsAsDirectory": ObjectRefused,
    "XMinioParentIsObject": ObjectRefused,
    # a 403 that is not about permissions
    "RequestTimeTooSkewed": ArchiveRefused,
    # a 404 that is not about the object
    "NoSuchBucket": ArchiveRefused,
}
BY_STATUS: Final[Mapping[int, type[AmberioError]]] = {
    403: ArchiveDenied,
    404: NotInArchive,
    408: ArchiveUnavailable,
    412: ArchiveChanged,
    416: RangeNotSatisfiable,
    429: ArchiveThrottled,
    501: ArchiveRefused,
}
"""For responses without a code, such as those to HEAD, and for codes missing from the table."""
TRANSIENT: Final = (
    ConnectionError,
    HTTPClientError,
    IncompleteReadError,
    CredentialRetrievalError,
    MetadataRetrievalError,
    TokenRetrievalError,
)
"""What botocore raises when there is no response; its other errors are configuration errors."""

BY_ERRNO: Final[Mapping[int, type[ArchiveError]]] = {
    **dict.fromkeys((errno.ENAMETOOLONG, errno.EILSEQ, errno.EINVAL, errno.EFBIG, errno.EISDIR), ObjectRefused),
    **dict.fromkeys(
        (errno.ENOSPC, errno.EDQUOT, errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOTDIR), ArchiveRefused
    ),
}
"""For a directory. Any other error may be transient, such as those of a network file system."""


def of_directory(error: OSError, what: str) -> ArchiveError:
    """Convert an OSError from the archive's directory; `what` names the operation in the message."""
    kind = BY_ERRNO.get(error.errno or 0, ArchiveUnavailable)
    return kind(f"the archive's directory, {what}: {error.strerror}")


def as_archive_error(error: ClientError | BotoCoreError, what: str) -> AmberioError:
    """Convert an error from boto3; `what` names the request in the message."""
    if isinstance(error, ClientError):
        return _of_response(error.response, what, error.operation_name)
    if isinstance(error, (FlexibleChecksumError, ChecksumError)):
        return ArchiveCorrupted(f"{what}: {error}")
    if isinstance(error, TRANSIENT):
        return ArchiveUnavailable(f"{what}: {error}")
    return ArchiveRefused(f"{what}: {error}; check the archive's settings")


def _of_response(response: Mapping[str, Any], what: str, operation: str) -> AmberioError:
    error_body, metadata = response.get("Error", {}), response.get("ResponseMetadata", {})
    code, status = str(error_body.get("Code", "")), int(metadata.get("HTTPStatusCode", 500))
    kind = BY_CODE.get(code) or BY_STATUS.get(status) or (ArchiveUnavailable if status >= 500 else ArchiveRefused)
    if (operation, code) == ("CompleteMultipartUpload", "NoSuchKey"):
        kind = ArchiveChanged  # If-Match has found no object; a missing upload is NoSuchUpload
    if status == 503 and operation.startswith("Head"):
        kind = ArchiveThrottled  # without a body there is no code, and nearly every 503 of S3 is SlowDown
    text = f"{what}: {status} {code} {error_body.get('Message', '')}".rstrip()
    if kind is ArchiveThrottled:
        after = metadata.get("HTTPHeaders", {}).get("retry-after", "")
        return ArchiveThrottled(text, float(after) if after.isdecimal() else None)
    if kind is ObjectRefused:
        return ObjectRefused(f"{text}; the archive accepts other objects")
    if issubclass(kind, ArchiveRefused):
        return kind(f"{text}; check the archive's settings, and its keys' permissions")
    return kind(text)
