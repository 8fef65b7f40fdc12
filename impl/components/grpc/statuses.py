"""The mapping from S3 error codes and HTTP statuses to gRPC status codes."""

from typing import Final

from grpc import StatusCode

BY_CODE: Final = {
    "BucketAlreadyExists": StatusCode.ALREADY_EXISTS,
    "BucketNotEmpty": StatusCode.FAILED_PRECONDITION,
    "EntityTooLarge": StatusCode.RESOURCE_EXHAUSTED,
    "ExpiredToken": StatusCode.PERMISSION_DENIED,
    "InvalidToken": StatusCode.PERMISSION_DENIED,
    "QuotaExceeded": StatusCode.RESOURCE_EXHAUSTED,
    "RequestTimeout": StatusCode.DEADLINE_EXCEEDED,
    "SlowDown": StatusCode.RESOURCE_EXHAUSTED,
}
BY_STATUS: Final = {
    400: StatusCode.INVALID_ARGUMENT,
    403: StatusCode.PERMISSION_DENIED,
    404: StatusCode.NOT_FOUND,
    405: StatusCode.FAILED_PRECONDITION,  # the version is a delete marker
    409: StatusCode.ABORTED,
    412: StatusCode.FAILED_PRECONDITION,
    416: StatusCode.OUT_OF_RANGE,
    424: StatusCode.UNKNOWN,  # written, but the origin refuses it
    501: StatusCode.UNIMPLEMENTED,
    503: StatusCode.UNAVAILABLE,
    507: StatusCode.RESOURCE_EXHAUSTED,
}


class Refused(Exception):
    """An error response of the S3 API, with its HTTP status, S3 error code and headers (named in lower case)."""

    def __init__(self, status: int, code: str, message: str, headers: dict[str, str]) -> None:
        super().__init__(f"{code}: {message}")
        self.status = status
        self.code = code
        self.headers = headers

    def status_code(self, has_credentials: bool) -> StatusCode:
        """Return the gRPC status code for this error.

        PERMISSION_DENIED becomes UNAUTHENTICATED if the call had no credentials.
        """
        code = BY_CODE.get(self.code) or BY_STATUS.get(self.status, StatusCode.INTERNAL)
        return StatusCode.UNAUTHENTICATED if code is StatusCode.PERMISSION_DENIED and not has_credentials else code
