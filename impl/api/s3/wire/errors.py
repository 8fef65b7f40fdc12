"""S3's errors: one class for each code, with its HTTP status, S3's message, and what to do about it.

Details go into the message, or into a separate element (`NoSuchKey(Key="a")`). The only other modules that define S3
errors are `auth_errors.py`, for forms and chunked bodies, and `impl/access/errors.py`, for access control.
`error_responses.py` makes answers of them.
"""

from impl.access.errors import (
    AccessDenied as AccessDenied,
)
from impl.access.errors import (
    AuthorizationHeaderMalformed as AuthorizationHeaderMalformed,
)
from impl.access.errors import (
    AuthorizationQueryParametersError as AuthorizationQueryParametersError,
)
from impl.access.errors import (
    InvalidAccessKeyId as InvalidAccessKeyId,
)
from impl.access.errors import (
    InvalidArgument as InvalidArgument,
)
from impl.access.errors import (
    InvalidRequest as InvalidRequest,
)
from impl.access.errors import (
    InvalidToken as InvalidToken,
)
from impl.access.errors import (
    MalformedPolicy as MalformedPolicy,
)
from impl.access.errors import (
    MissingSecurityHeader as MissingSecurityHeader,
)
from impl.access.errors import (
    NoSuchBucket as NoSuchBucket,
)
from impl.access.errors import (
    Pairs as Pairs,
)
from impl.access.errors import (
    RequestExpired as RequestExpired,
)
from impl.access.errors import (
    RequestTimeTooSkewed as RequestTimeTooSkewed,
)
from impl.access.errors import (
    S3Error as S3Error,
)
from impl.access.errors import (
    SignatureDoesNotMatch as SignatureDoesNotMatch,
)
from impl.access.errors import (
    XAmzContentSHA256Mismatch as XAmzContentSHA256Mismatch,
)


class AccessControlListNotSupported(S3Error):
    code, status = "AccessControlListNotSupported", 400
    message = "The bucket does not allow ACLs"
    remedy = "Use a bucket policy ([access](access.md))."


class BadDigest(S3Error):
    code, status = "BadDigest", 400
    message = "The Content-MD5 or checksum value that you specified did not match what the server received."
    remedy = "Send the request again."


class BadRequest(S3Error):
    code, status, message = "BadRequest", 400, "The request is not one that S3 has."
    remedy = "Correct what the message names."


class BucketAlreadyExists(S3Error):
    code, status = "BucketAlreadyExists", 409
    message = "The requested bucket name is not available. Select a different name and try again."
    remedy = "Choose another name."


class BucketAlreadyOwnedByYou(S3Error):
    code, status = "BucketAlreadyOwnedByYou", 409
    message = "Your previous request to create the named bucket succeeded and you already own it."
    remedy = "Go on: the bucket exists, and is yours."


class BucketNotEmpty(S3Error):
    code, status, message = "BucketNotEmpty", 409, "The bucket that you tried to delete is not empty."
    remedy = "Delete its objects, with all versions, and its unfinished uploads first."


class ConditionalRequestConflict(S3Error):
    code, status = "ConditionalRequestConflict", 409
    message = "A conflicting operation happened during a conditional write. Try the request again."
    remedy = "Read the object again, then retry."


class CorsForbidden(S3Error):
    code, status = "AccessForbidden", 403
    message = "CORSResponse: This CORS request is not allowed."
    remedy = "Allow the origin and method in the CORS configuration of the bucket."


class EntityTooLarge(S3Error):
    code, status = "EntityTooLarge", 400
    message = "Your proposed upload exceeds the maximum allowed object size."
    remedy = "Send less, or raise `limits.object_bytes_max`."


class EntityTooSmall(S3Error):
    code, status = "EntityTooSmall", 400
    message = "Your proposed upload is smaller than the minimum allowed object size."
    remedy = "Use larger parts; only the last may be smaller than `s3.part_bytes_min`."


class IllegalLocationConstraintException(S3Error):
    code, status = "IllegalLocationConstraintException", 400
    message = "The specified location constraint is not the region of this cluster."
    remedy = "Name the `s3.region` of the cluster, or none."


class IllegalVersioningConfigurationException(S3Error):
    code, status = "IllegalVersioningConfigurationException", 400
    message = "The versioning configuration specified in the request is invalid."
    remedy = "Set the status to `Enabled` or `Suspended`."


class IncompleteBody(S3Error):
    code, status = "IncompleteBody", 400
    message = "You did not provide the number of bytes specified by the Content-Length HTTP header."
    remedy = "Send the request again, with all bytes."


class InvalidBucketAclWithObjectOwnership(S3Error):
    code, status = "InvalidBucketAclWithObjectOwnership", 400
    message = "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
    remedy = "Make the bucket's ACL private first."


class InvalidBucketName(S3Error):
    code, status, message = "InvalidBucketName", 400, "The specified bucket is not valid."
    remedy = "Use 3 to 63 lower-case letters, digits, dots and hyphens."


class InvalidBucketState(S3Error):
    code, status, message = "InvalidBucketState", 409, "The request is not valid for the current state of the bucket."
    remedy = "Enable versioning first, and keep it enabled: object lock and replication need it."


class InvalidDigest(S3Error):
    code, status = "InvalidDigest", 400
    message = "The Content-MD5 or checksum value that you specified is not valid."
    remedy = "Send the digest in base64, with the length of its algorithm."


class InvalidEncryptionAlgorithm(S3Error):
    code, status = "InvalidEncryptionAlgorithmError", 400
    message = "The Encryption request you specified is not valid. Supported value: AES256."
    remedy = "Name AES256 as the algorithm of your key."


class InvalidObjectState(S3Error):
    code, status = "InvalidObjectState", 403
    message = "Restore is not allowed for the object's current storage class"
    remedy = "Just read the object: no [lifecycle](lifecycle.md) rule has moved it."


class InvalidPart(S3Error):
    code, status = "InvalidPart", 400
    message = (
        "One or more of the specified parts could not be found. The part might not have been uploaded, or the "
        "specified entity tag might not have matched the part's entity tag."
    )
    remedy = "Complete the upload with the ETags that the parts were answered with."


class InvalidPartNumber(S3Error):
    code, status, message = "InvalidPartNumber", 416, "The requested partnumber is not satisfiable"
    remedy = "Ask for a part that the object has."


class InvalidPartOrder(S3Error):
    code, status = "InvalidPartOrder", 400
    message = "The list of parts was not in ascending order. The parts list must be specified in order by part number."
    remedy = "List the parts in ascending order."


class InvalidPolicyDocument(S3Error):
    code, status = "InvalidPolicyDocument", 400
    message = "The content of the form does not meet the conditions specified in the policy document."
    remedy = "Make the fields of the form fit its policy, or change the policy."


class InvalidQuery(S3Error):
    code, status = "InvalidQuery", 400
    message = "The SQL expression is not valid, does not fit the object, or exceeds a limit."
    remedy = "Correct what the message names ([queries](select.md))."


class InvalidRange(S3Error):
    code, status, message = "InvalidRange", 416, "The requested range is not satisfiable"
    remedy = "Ask for bytes that the object has."


class InvalidRetentionPeriod(S3Error):
    code, status = "InvalidRetentionPeriod", 400
    message = "The default retention period must be between one day and 100 years."
    remedy = "Correct `Days` or `Years`."


class InvalidStorageClass(S3Error):
    code, status, message = "InvalidStorageClass", 400, "The storage class you specified is not valid"
    remedy = "Leave out the header `x-amz-storage-class`."


class InvalidTag(S3Error):
    code, status = "InvalidTag", 400
    message = "The tag provided was not a valid tag."
    remedy = "Correct the tag that the message names."


class InvalidTargetBucketForLogging(S3Error):
    code, status = "InvalidTargetBucketForLogging", 400
    message = "The target bucket for logging does not exist, has another owner, or has a default retention."
    remedy = "Create a bucket for the logs, with the same account."


class InvalidURI(S3Error):
    code, status, message = "InvalidURI", 400, "Couldn't parse the specified URI."
    remedy = "Percent-encode the key in UTF-8."


class KeyTooLongError(S3Error):
    code, status, message = "KeyTooLongError", 400, "Your key is too long"
    remedy = "Use a shorter key."


class MalformedACLError(S3Error):
    code, status = "MalformedACLError", 400
    message = "The XML you provided was not well-formed or did not validate against our published schema"
    remedy = "Correct the XML, or use the header `x-amz-acl`."


class MalformedPOSTRequest(S3Error):
    code, status = "MalformedPOSTRequest", 400
    message = "The body of your POST request is not well-formed multipart/form-data."
    remedy = "Send the form as browsers do."


class MalformedXML(S3Error):
    code, status = "MalformedXML", 400
    message = "The XML you provided was not well-formed or did not validate against our published schema"
    remedy = "Correct the XML where the message says."


class MaxMessageLengthExceeded(S3Error):
    code, status, message = "MaxMessageLengthExceeded", 400, "Your request was too large."
    remedy = "Send less at a time, such as fewer keys to delete."


class MaxPostPreDataLengthExceeded(S3Error):
    code, status = "MaxPostPreDataLengthExceededError", 400
    message = "Your POST request fields preceding the upload file were too large."
    remedy = "Send shorter fields."


class MetadataTooLarge(S3Error):
    code, status = "MetadataTooLarge", 400
    message = "Your metadata headers exceed the maximum allowed metadata size"
    remedy = "Store less metadata with the object."


class MethodNotAllowed(S3Error):
    code, status = "MethodNotAllowed", 405
    message = "The specified method is not allowed against this resource."
    remedy = "Use another method; [S3 operations](s3.md) lists them."


class MissingContentLength(S3Error):
    code, status = "MissingContentLength", 411
    message = "You must provide the Content-Length HTTP header."
    remedy = "Send the header `Content-Length`, or `x-amz-decoded-content-length`."


class MissingRequestBody(S3Error):
    code, status, message = "MissingRequestBodyError", 400, "Request Body is empty"
    remedy = "Send the document that the operation takes."


class NoSuchBucketPolicy(S3Error):
    code, status, message = "NoSuchBucketPolicy", 404, "The bucket policy does not exist"
    remedy = "None is needed: the bucket has no policy."


class NoSuchCORSConfiguration(S3Error):
    code, status = "NoSuchCORSConfiguration", 404
    message = "The CORS configuration does not exist"
    remedy = "None is needed: the bucket allows no other origins."


class NoSuchConfiguration(S3Error):
    code, status, message = "NoSuchConfiguration", 404, "The specified configuration does not exist."
    remedy = "None is needed: no bucket has analytics, inventories, request metrics or intelligent tiering here."


class NoSuchKey(S3Error):
    code, status, message = "NoSuchKey", 404, "The specified key does not exist."
    remedy = "Check the key; it may have been deleted."


class NoSuchObjectLockConfiguration(S3Error):
    code, status = "NoSuchObjectLockConfiguration", 404
    message = "The specified object does not have a ObjectLock configuration"
    remedy = "None is needed: the version has no retention, or never had a legal hold."


class NoSuchLifecycleConfiguration(S3Error):
    code, status = "NoSuchLifecycleConfiguration", 404
    message = "The lifecycle configuration does not exist"
    remedy = "None is needed: the bucket has no such rules."


class NoSuchPublicAccessBlockConfiguration(S3Error):
    code, status = "NoSuchPublicAccessBlockConfiguration", 404
    message = "The public access block configuration was not found"
    remedy = "Put one, if public access should be blocked."


class NoSuchTagSet(S3Error):
    code, status, message = "NoSuchTagSet", 404, "The TagSet does not exist"
    remedy = "None is needed: the bucket has no tags."


class NoSuchUpload(S3Error):
    code, status = "NoSuchUpload", 404
    message = (
        "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or "
        "completed."
    )
    remedy = "Look whether the object is there; otherwise, begin a new upload."


class NoSuchVersion(S3Error):
    code, status, message = "NoSuchVersion", 404, "The specified version does not exist."
    remedy = "Check the version id; the version may have been deleted."


class NoSuchWebsiteConfiguration(S3Error):
    code, status = "NoSuchWebsiteConfiguration", 404
    message = "The specified bucket does not have a website configuration"
    remedy = "Give the bucket one ([websites](website.md))."


class NotImplementedByS3(S3Error):
    """A feature of S3 that is not supported here, or an input that is unknown."""

    code, status = "NotImplemented", 501
    message = "A header or query you provided implies functionality that is not implemented."
    remedy = "Leave out what the message names; [S3 operations](s3.md) lists what is supported."


class ObjectLockConfigurationNotFound(S3Error):
    code, status = "ObjectLockConfigurationNotFoundError", 404
    message = "Object Lock configuration does not exist for this bucket"
    remedy = "Enable [object lock](object-lock.md) if you need it."


class OperationAborted(S3Error):
    code, status = "OperationAborted", 409
    message = "A conflicting conditional operation is currently in progress against this resource. Try again."
    remedy = "Try again."


class OwnershipControlsNotFound(S3Error):
    code, status = "OwnershipControlsNotFoundError", 404
    message = "The bucket ownership controls were not found"
    remedy = "None is needed: the bucket's owner then owns all objects, and ACLs count."


class PreconditionFailed(S3Error):
    code, status = "PreconditionFailed", 412
    message = "At least one of the pre-conditions you specified did not hold"
    remedy = "Read the object again, then decide anew."


class ReplicationConfigurationNotFound(S3Error):
    code, status = "ReplicationConfigurationNotFoundError", 404
    message = "The replication configuration was not found"
    remedy = "None is needed: the bucket has no such rules."


class ServerSideEncryptionConfigurationNotFound(S3Error):
    code, status = "ServerSideEncryptionConfigurationNotFoundError", 404
    message = "The server side encryption configuration was not found"
    remedy = "None is needed: the bucket encrypts only the objects whose requests ask for it."


class UnresolvableGrantByEmailAddress(S3Error):
    code, status = "UnresolvableGrantByEmailAddress", 400
    message = "Accounts have no e-mail addresses here."
    remedy = "Name the grantee by its canonical user id."


class UnexpectedContent(S3Error):
    code, status, message = "UnexpectedContent", 400, "This request does not support content"
    remedy = "Send the request without a body."


class UserKeyMustBeSpecified(S3Error):
    code, status = "UserKeyMustBeSpecified", 400
    message = (
        "The bucket POST must contain the specified field name. If it is specified, check the order of the fields."
    )
    remedy = "Add the field `key` before the file."
