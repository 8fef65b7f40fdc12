"""The errors that AWS defines for access control, buckets and objects: one class for each code.

Every API reports denials with these codes, and services raise those about buckets. Details go into the message, or
into a named field (`NoSuchKey(Key="a")`). No message contains a secret, a signing key or the correct signature.
"""

from typing import ClassVar

from impl.base.errors import AmberioError

Pairs = tuple[tuple[str, str], ...]


class S3Error(AmberioError):
    """The base class of the errors that have AWS's error codes.

    If a subclass has no docstring, `docs/reference/errors.md` shows its `message` as the cause.

    Args:
        text: The message for the client. The default is the class's `message`.
        headers: Additional headers of the response.
        **details: Additional elements of the response's XML, in order. Values that are None are left out.
    """

    message: ClassVar[str] = "We encountered an internal error. Please try again."

    def __init_subclass__(cls, status: int | None = None, code: str = "") -> None:
        """Give a subclass that is declared with a `status` its own error code, which by default is its name."""
        if status is not None:
            cls.code, cls.status = code or cls.__name__, status

    def __init__(self, text: str | None = None, *, headers: Pairs = (), **details: str | int | None) -> None:
        super().__init__(text or self.message)
        self.headers = headers
        self.details: Pairs = tuple((name, str(value)) for name, value in details.items() if value is not None)


class AccessControlListNotSupported(S3Error, status=400):
    message = "The bucket does not allow ACLs"
    remedy = "Use a bucket policy ([access](../operate/security.md#accounts-and-keys))."


class AccessDenied(S3Error, status=403):
    """The permissions of the access key, the bucket's policy or the object's ACL do not allow this request."""

    message = "Access Denied"
    remedy = "Give the reference in the answer to the owner, who can [look up why](../operate/security.md)."


class AuthorizationHeaderMalformed(S3Error, status=400):
    message = "The authorization header that you provided is not valid."
    remedy = "Check the header `Authorization`; its region must be the `s3.region` of the cluster."


class AuthorizationQueryParametersError(S3Error, status=400):
    message = "The authorization query parameters that you provided are not valid."
    remedy = "Presign the URL again; it can be valid for up to 7 days."


class BadDigest(S3Error, status=400):
    message = "The Content-MD5 or checksum value that you specified did not match what the server received."
    remedy = "Send the request again."


class BadRequest(S3Error, status=400):
    message = "The request is not one that S3 has."
    remedy = "Correct what the message names."


class BucketAlreadyExists(S3Error, status=409):
    message = "The requested bucket name is not available. Select a different name and try again."
    remedy = "Choose another name."


class BucketAlreadyOwnedByYou(S3Error, status=409):
    message = "Your previous request to create the named bucket succeeded and you already own it."
    remedy = "Nothing: the bucket exists, and is yours."


class BucketNotEmpty(S3Error, status=409):
    message = "The bucket that you tried to delete is not empty."
    remedy = "Delete its objects, with all versions, and its unfinished uploads first."


class ConditionalRequestConflict(S3Error, status=409):
    message = "A conflicting operation happened during a conditional write. Try the request again."
    remedy = "Read the object again, then retry."


class CorsForbidden(S3Error, status=403, code="AccessForbidden"):
    message = "CORSResponse: This CORS request is not allowed."
    remedy = "Allow the origin and method in the CORS configuration of the bucket."


class EntityTooLarge(S3Error, status=400):
    message = "Your proposed upload exceeds the maximum allowed object size."
    remedy = "Send less, or raise `limits.object_bytes_max`."


class EntityTooSmall(S3Error, status=400):
    message = "Your proposed upload is smaller than the minimum allowed object size."
    remedy = "Use larger parts; only the last may be smaller than `s3.part_bytes_min`."


class ExpiredToken(S3Error, status=400):
    message = "The provided token has expired."
    remedy = "Get a new session from STS."


class IllegalLocationConstraintException(S3Error, status=400):
    message = "The specified location constraint is not the region of this cluster."
    remedy = "Name the `s3.region` of the cluster, or none."


class IllegalVersioningConfigurationException(S3Error, status=400):
    message = "The versioning configuration specified in the request is invalid."
    remedy = "Set the status to `Enabled` or `Suspended`."


class IncompleteBody(S3Error, status=400):
    message = "You did not provide the number of bytes specified by the Content-Length HTTP header."
    remedy = "Send the request again, with all bytes."


class IncorrectNumberOfFilesInPostRequest(S3Error, status=400):
    message = "POST requires exactly one file upload per request."
    remedy = "Send one file in each form."


class InvalidAccessKeyId(S3Error, status=403):
    message = "The access key ID that you provided does not exist in our records."
    remedy = "Check that the key is in `s3.credentials_file`, or active in [IAM](../operate/security.md)."


class InvalidArgument(S3Error, status=400):
    message = "An argument of the request is not valid."
    remedy = "Correct the argument that the message names."


class InvalidBucketAclWithBlockPublicAccessError(S3Error, status=400):
    message = "Bucket cannot have public ACLs set with BlockPublicAccess enabled"
    remedy = "Create the bucket without the ACL, and then call DeletePublicAccessBlock and PutBucketAcl."


class InvalidBucketAclWithObjectOwnership(S3Error, status=400):
    message = "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
    remedy = "Make the bucket's ACL private first."


class InvalidBucketName(S3Error, status=400):
    message = "The specified bucket is not valid."
    remedy = "Use 3 to 63 lower-case letters, digits, dots and hyphens."


class InvalidBucketState(S3Error, status=409):
    message = "The request is not valid for the current state of the bucket."
    remedy = "Enable versioning first, and keep it enabled: object lock and replication need it."


class InvalidChunkSizeError(S3Error, status=403):
    """A chunk of the upload is below 8 KiB and is not the last, or a signed chunk is above 16 MiB."""

    message = "The chunk has a size that is not allowed."
    remedy = "Send chunks of between 8 KiB and 16 MiB."


class InvalidDigest(S3Error, status=400):
    message = "The Content-MD5 or checksum value that you specified is not valid."
    remedy = "Send the digest in base64, with the length of its algorithm."


class InvalidEncryptionAlgorithm(S3Error, status=400, code="InvalidEncryptionAlgorithmError"):
    message = "The Encryption request you specified is not valid. Supported value: AES256."
    remedy = "Name AES256 as the algorithm of your key."


class InvalidObjectState(S3Error, status=403):
    message = "Restore is not allowed for the object's current storage class"
    remedy = "Just read the object: no [lifecycle](../use/buckets.md#lifecycle-rules) rule has moved it."


class InvalidPart(S3Error, status=400):
    message = (
        "One or more of the specified parts could not be found. The part might not have been uploaded, or the "
        "specified entity tag might not have matched the part's entity tag."
    )
    remedy = "Complete the upload with the ETags that UploadPart returned."


class InvalidPartNumber(S3Error, status=416):
    message = "The requested partnumber is not satisfiable"
    remedy = "Ask for a part that the object has."


class InvalidPartOrder(S3Error, status=400):
    message = "The list of parts was not in ascending order. The parts list must be specified in order by part number."
    remedy = "List the parts in ascending order."


class InvalidPolicyDocument(S3Error, status=400):
    message = "The content of the form does not meet the conditions specified in the policy document."
    remedy = "Make the fields of the form fit its policy, or change the policy."


class InvalidQuery(S3Error, status=400):
    message = "The SQL expression is not valid, does not fit the object, or exceeds a limit."
    remedy = "Correct what the message names ([queries](../use/buckets.md#s3-select))."


class InvalidRange(S3Error, status=416):
    message = "The requested range is not satisfiable"
    remedy = "Ask for bytes that the object has."


class InvalidRequest(S3Error, status=400):
    message = "The request is not valid."
    remedy = "Correct what the message names."


class InvalidRetentionPeriod(S3Error, status=400):
    message = "The default retention period must be between one day and 100 years."
    remedy = "Correct `Days` or `Years`."


class InvalidStorageClass(S3Error, status=400):
    message = "The storage class you specified is not valid"
    remedy = "Leave out the header `x-amz-storage-class`."


class InvalidTag(S3Error, status=400):
    message = "The tag provided was not a valid tag."
    remedy = "Correct the tag that the message names."


class InvalidTargetBucketForLogging(S3Error, status=400):
    message = "The bucket for logging does not exist, or has another owner, a default retention or a shared origin."
    remedy = "Create a bucket for the logs, with the same account."


class InvalidToken(S3Error, status=400):
    message = "The provided token is malformed or otherwise not valid."
    remedy = "Send a session's token with its key and no other; if the session was revoked, get a new one."


class InvalidURI(S3Error, status=400):
    message = "Couldn't parse the specified URI."
    remedy = "Percent-encode the key in UTF-8."


class KeyTooLongError(S3Error, status=400):
    message = "Your key is too long"
    remedy = "Use a shorter key."


class MalformedACLError(S3Error, status=400):
    message = "The XML you provided was not well-formed or did not validate against our published schema"
    remedy = "Correct the XML, or use the header `x-amz-acl`."


class MalformedPOSTRequest(S3Error, status=400):
    message = "The body of your POST request is not well-formed multipart/form-data."
    remedy = "Encode the form as `multipart/form-data`."


class MalformedPolicy(S3Error, status=400):
    message = "This policy contains invalid Json"
    remedy = "Correct the place in the policy that the message names."


class MalformedTrailerError(S3Error, status=400):
    """The trailing headers are malformed, or differ from those announced in `x-amz-trailer`. Nothing was written."""

    message = "The request contained trailing data that was not well-formed or did not conform to our published schema."
    remedy = "Send the trailing headers that `x-amz-trailer` announces."


class MalformedXML(S3Error, status=400):
    message = "The XML you provided was not well-formed or did not validate against our published schema"
    remedy = "Correct the XML where the message says."


class MaxMessageLengthExceeded(S3Error, status=400):
    message = "Your request was too large."
    remedy = "Send less at a time, such as fewer keys to delete."


class MaxPostPreDataLengthExceeded(S3Error, status=400, code="MaxPostPreDataLengthExceededError"):
    message = "Your POST request fields preceding the upload file were too large."
    remedy = "Send shorter fields."


class MetadataTooLarge(S3Error, status=400):
    message = "Your metadata headers exceed the maximum allowed metadata size"
    remedy = "Store less metadata with the object."


class MethodNotAllowed(S3Error, status=405):
    message = "The specified method is not allowed against this resource."
    remedy = "Use another method; [S3 operations](s3.md) lists them."


class MissingContentLength(S3Error, status=411):
    message = "You must provide the Content-Length HTTP header."
    remedy = "Send the header `Content-Length`, or `x-amz-decoded-content-length`."


class MissingRequestBody(S3Error, status=400, code="MissingRequestBodyError"):
    message = "Request Body is empty"
    remedy = "Send the document that the operation takes."


class MissingSecurityHeader(S3Error, status=400):
    message = "Your request is missing a required header."
    remedy = "Send the header that the message names."


class NoSuchBucket(S3Error, status=404):
    message = "The specified bucket does not exist"
    remedy = "Check the name of the bucket, or create it."


class NoSuchBucketPolicy(S3Error, status=404):
    message = "The bucket policy does not exist"
    remedy = "Nothing: the bucket has no policy."


class NoSuchCORSConfiguration(S3Error, status=404):
    message = "The CORS configuration does not exist"
    remedy = "Nothing: the bucket allows no other origins."


class NoSuchConfiguration(S3Error, status=404):
    message = "The specified configuration does not exist."
    remedy = "Nothing: no bucket has analytics, inventories, request metrics or intelligent tiering here."


class NoSuchKey(S3Error, status=404):
    message = "The specified key does not exist."
    remedy = "Check the key; it may have been deleted."


class NoSuchLifecycleConfiguration(S3Error, status=404):
    message = "The lifecycle configuration does not exist"
    remedy = "Nothing: the bucket has no such rules."


class NoSuchObjectLockConfiguration(S3Error, status=404):
    message = "The specified object does not have a ObjectLock configuration"
    remedy = "Nothing: the version has no retention, or never had a legal hold."


class NoSuchPublicAccessBlockConfiguration(S3Error, status=404):
    message = "The public access block configuration was not found"
    remedy = "Call PutPublicAccessBlock if public access should be blocked."


class NoSuchTagSet(S3Error, status=404):
    message = "The TagSet does not exist"
    remedy = "Nothing: the bucket has no tags."


class NoSuchUpload(S3Error, status=404):
    message = (
        "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or "
        "completed."
    )
    remedy = "Check whether the object exists. If it does not, begin a new upload."


class NoSuchVersion(S3Error, status=404):
    message = "The specified version does not exist."
    remedy = "Check the version id; the version may have been deleted."


class NoSuchWebsiteConfiguration(S3Error, status=404):
    message = "The specified bucket does not have a website configuration"
    remedy = "Give the bucket a [website configuration](../use/buckets.md#websites)."


class NotImplementedByS3(S3Error, status=501, code="NotImplemented"):
    """The request uses an S3 feature that Amberio does not support, or an input that it does not recognise."""

    message = "A header or query you provided implies functionality that is not implemented."
    remedy = "Leave out what the message names; [S3 operations](s3.md) lists what is supported."


class ObjectLockConfigurationNotFound(S3Error, status=404, code="ObjectLockConfigurationNotFoundError"):
    message = "Object Lock configuration does not exist for this bucket"
    remedy = "Enable [object lock](../use/buckets.md#object-lock) if you need it."


class OperationAborted(S3Error, status=409):
    message = "A conflicting conditional operation is currently in progress against this resource. Try again."
    remedy = "Try again."


class OwnershipControlsNotFound(S3Error, status=404, code="OwnershipControlsNotFoundError"):
    message = "The bucket ownership controls were not found"
    remedy = "Nothing: the bucket's owner then owns all objects, and ACLs count."


class PreconditionFailed(S3Error, status=412):
    message = "At least one of the pre-conditions you specified did not hold"
    remedy = "Read the object again, then decide whether to retry."


class ReplicationConfigurationNotFound(S3Error, status=404, code="ReplicationConfigurationNotFoundError"):
    message = "The replication configuration was not found"
    remedy = "Nothing: the bucket has no such rules."


class RequestExpired(S3Error, status=403, code="AccessDenied"):
    message = "Request has expired"
    remedy = "Sign the request, or presign the URL, again."


class RequestIsNotMultiPartContent(S3Error, status=400):
    message = "Bucket POST must be of the enclosure type multipart/form-data."
    remedy = "Set the enctype of the form to `multipart/form-data`."


class RequestTimeTooSkewed(S3Error, status=403):
    message = "The difference between the request time and the current time is too large."
    remedy = "Correct the clocks of the client and the node. They may differ by at most 15 minutes."


class ServerSideEncryptionConfigurationNotFound(
    S3Error, status=404, code="ServerSideEncryptionConfigurationNotFoundError"
):
    message = "The server side encryption configuration was not found"
    remedy = "Nothing: the bucket encrypts only the objects whose requests ask for it."


class SignatureDoesNotMatch(S3Error, status=403):
    message = (
        "The request signature we calculated does not match the signature you provided. Check your key and signing "
        "method."
    )
    remedy = "Check the secret, and that no proxy changes the host, the path or signed headers."


class UnexpectedContent(S3Error, status=400):
    message = "This request does not support content"
    remedy = "Send the request without a body."


class UnresolvableGrantByEmailAddress(S3Error, status=400):
    message = "Accounts have no e-mail addresses here."
    remedy = "Name the grantee by its canonical user id."


class UserKeyMustBeSpecified(S3Error, status=400):
    message = (
        "The bucket POST must contain the specified field name. If it is specified, check the order of the fields."
    )
    remedy = "Add the field `key` before the file."


class XAmzContentSHA256Mismatch(S3Error, status=400):
    message = "The provided 'x-amz-content-sha256' header does not match what was computed."
    remedy = "Send the request again; if it fails again, check how the client hashes bodies."
