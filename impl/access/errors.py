"""The errors of access control, in AWS's words: the sender cannot be authenticated, or lacks a permission.

All S3 errors have the same form, so their base class is here; the others are in `impl/api/s3/wire/errors.py`.
"""

from typing import ClassVar

from impl.errors import AmberioError

Pairs = tuple[tuple[str, str], ...]


class S3Error(AmberioError):
    """Base of the errors that only S3 clients see.

    `message` is the default for `text`. `details` become elements of the answer's XML, in the order given (`None` is
    left out); `headers` are added to the answer. For `docs/reference/errors.md`, `message` is the cause of an error
    that has no docstring.
    """

    message: ClassVar[str] = "We encountered an internal error. Please try again."

    def __init__(self, text: str | None = None, *, headers: Pairs = (), **details: str | int | None) -> None:
        super().__init__(text or self.message)
        self.headers = headers
        self.details: Pairs = tuple((name, str(value)) for name, value in details.items() if value is not None)


class AccessDenied(S3Error):
    """The key, the policy of the bucket or the ACL of the object does not allow this."""

    code, status, message = "AccessDenied", 403, "Access Denied"
    remedy = "Give the reference in the answer to the owner, who can [look up why](iam.md#why-was-this-denied)."


class AuthorizationHeaderMalformed(S3Error):
    code, status = "AuthorizationHeaderMalformed", 400
    message = "The authorization header that you provided is not valid."
    remedy = "Check the header `Authorization`; its region must be the `s3.region` of the cluster."


class AuthorizationQueryParametersError(S3Error):
    code, status = "AuthorizationQueryParametersError", 400
    message = "The authorization query parameters that you provided are not valid."
    remedy = "Presign the URL again; it can be valid for up to 7 days."


class ExpiredToken(S3Error):
    code, status, message = "ExpiredToken", 400, "The provided token has expired."
    remedy = "Get a new session from STS."


class InvalidAccessKeyId(S3Error):
    code, status = "InvalidAccessKeyId", 403
    message = "The access key ID that you provided does not exist in our records."
    remedy = "Check that the key is in `s3.credentials_file`, or active in [IAM](iam.md)."


class InvalidArgument(S3Error):
    code, status, message = "InvalidArgument", 400, "An argument of the request is not valid."
    remedy = "Correct the argument that the message names."


class InvalidRequest(S3Error):
    code, status, message = "InvalidRequest", 400, "The request is not valid."
    remedy = "Correct what the message names."


class InvalidToken(S3Error):
    code, status, message = "InvalidToken", 400, "The provided token is malformed or otherwise not valid."
    remedy = "Send a session's token with its key and no other; if the session was revoked, get a new one."


class MalformedPolicy(S3Error):
    code, status, message = "MalformedPolicy", 400, "This policy contains invalid Json"
    remedy = "Correct the place in the policy that the message names."


class MissingSecurityHeader(S3Error):
    code, status, message = "MissingSecurityHeader", 400, "Your request is missing a required header."
    remedy = "Send the header that the message names."


class NoSuchBucket(S3Error):
    code, status, message = "NoSuchBucket", 404, "The specified bucket does not exist"
    remedy = "Check the name of the bucket, or create it."


class RequestExpired(S3Error):
    code, status, message = "AccessDenied", 403, "Request has expired"
    remedy = "Sign the request, or presign the URL, again."


class RequestTimeTooSkewed(S3Error):
    code, status = "RequestTimeTooSkewed", 403
    message = "The difference between the request time and the current time is too large."
    remedy = "Set the clocks of client and node; they may differ by 15 minutes."


class SignatureDoesNotMatch(S3Error):
    code, status = "SignatureDoesNotMatch", 403
    message = (
        "The request signature we calculated does not match the signature you provided. Check your key and signing "
        "method."
    )
    remedy = "Check the secret, and that no proxy changes the host, the path or signed headers."


class XAmzContentSHA256Mismatch(S3Error):
    code, status = "XAmzContentSHA256Mismatch", 400
    message = "The provided 'x-amz-content-sha256' header does not match what was computed."
    remedy = "Send the request again; if it fails again, check how the client hashes bodies."
