"""Invalid S3 requests and their errors ("Error responses", S3 API Reference; docs/reference/s3.md).

The step `invalid:S3` has three parameters: `name` is the S3 operation, `valid` has the parameters of a valid request,
and `wrong` has invalid parameters that override them. Such a step never changes the state.
"""

from collections.abc import Mapping
from typing import Any, Final

from tracegen.amberio.model.principals import DENIED, principal_of
from tracegen.amberio.model.request import INVALID, Request, rule
from tracegen.amberio.model.steps import ANONYMOUS, Document, Moment, Step

_REQUEST, _XML, _REFUSED = "400 InvalidRequest", "400 MalformedXML", "501 NotImplemented"
_CRC: Final = "AAAAAA=="
_OTHER_CRCS: Final[list[Document]] = [{"ChecksumCRC32": "AQAAAA=="}, {"ChecksumCRC64NVME": "AQAAAAAAAAA="}]
"""Wrong checksums for CompleteMultipartUpload, whose error depends on the upload's checksum algorithm."""
_TAG: Final = {"Key": "a", "Value": "b"}


def _each(path: str, *values: Any) -> list[Document]:
    """Return one set of parameters for each value, with the value nested at a path such as `Tagging/TagSet`."""
    for name in reversed(path.split("/")):
        values = tuple({name: value} for value in values)
    return list(values)


def _lifecycle(path: str, *values: Any) -> list[Document]:
    valid = {"Status": "Enabled", "Filter": {}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
    return _each("LifecycleConfiguration/Rules", *([{**valid, **wrong}] for wrong in _each(path, *values)))


def _encryption(**default: str) -> list[Document]:
    return _each("ServerSideEncryptionConfiguration/Rules", [{"ApplyServerSideEncryptionByDefault": default}])


def _retention(**period: int) -> list[Document]:
    default = {"DefaultRetention": {"Mode": "GOVERNANCE", **period}}
    return _each("ObjectLockConfiguration", {"ObjectLockEnabled": "Enabled", "Rule": default})


def _queue(target: str, *events: str) -> list[Document]:
    return _each("NotificationConfiguration/QueueConfigurations", [{"QueueArn": target, "Events": list(events)}])


_BY_OPERATIONS: Final[Mapping[str, Mapping[str, list[Document]]]] = {
    "CreateBucket": {
        "400 InvalidBucketName": _each("Bucket", "ab", "Photos", "a..b", "192.168.0.1", 64 * "a"),
        "400 IllegalLocationConstraintException": _each("CreateBucketConfiguration/LocationConstraint", "eu-west-1"),
        INVALID: [{"ObjectOwnership": "Nobody"}, {"BucketNamespace": "local"}, {"ACL": "open"}],
        _REFUSED: _each("CreateBucketConfiguration/Bucket/Type", "Directory"),
    },
    "PutObject GetObject DeleteObject CopyObject CreateMultipartUpload": {"400 KeyTooLongError": [{"Key": 513 * "é"}]},
    "PutObject CreateMultipartUpload": {
        "400 MetadataTooLarge": _each("Metadata/a", 2048 * "x"),
        "400 InvalidTag": _each("Tagging", "a=1&a=2", "aws:a=1", "a=%3C", 129 * "k"),
        "400 BadRequest": _each("Tagging", "&".join("abcdefghijk")),
        INVALID: _each("Tagging", "a=%", "a=%FF"),
    },
    "PutObject CopyObject CreateMultipartUpload": {
        "400 InvalidStorageClass": [{"StorageClass": "COLD"}],
        "400 UnresolvableGrantByEmailAddress": [{"GrantRead": 'emailAddress="a@example.com"'}],
        _REQUEST: [{"ACL": "private", "GrantRead": f'id="{64 * "0"}"'}],
        _REFUSED: [{"ServerSideEncryption": "aws:kms:dsse"}],
        INVALID: [
            *_each("GrantRead", "alice", 'id="alice"'),
            *({"ServerSideEncryption": "ROT13"}, {"SSEKMSKeyId": "payroll"}, {"SSECustomerKey": "short"}),
            *({"SSECustomerAlgorithm": "AES256"}, {"SSECustomerKeyMD5": _CRC}, {"ACL": "open"}),
            *({"ObjectLockMode": "GOVERNANCE"}, {"ObjectLockLegalHoldStatus": "YES"}),
            {"ServerSideEncryption": "AES256", "SSECustomerKey": 32 * "a"},
            {"ServerSideEncryption": "aws:kms", "SSEKMSEncryptionContext": "{}"},
        ],
    },
    "PutObject UploadPart": {
        "400 InvalidDigest": _each("ContentMD5", "?", _CRC),
        _REQUEST: [
            {"ChecksumCRC32": "?"},
            {"ChecksumSHA1": _CRC},
            {"ChecksumCRC32": _CRC, "ChecksumCRC32C": _CRC},
            {"ChecksumSHA512": _CRC},
        ],
    },
    "PutObject": {
        _REFUSED: [{"WriteOffsetBytes": 1}, {"IfNoneMatch": '"a"'}],
        INVALID: _each("IfMatch", 'W/"a"', '"a", "b"'),
    },
    "CopyObject": {INVALID: [{"MetadataDirective": "MOVE"}, {"TaggingDirective": "MOVE"}]},
    "CopyObject UploadPartCopy": {INVALID: _each("CopySource", {"Bucket": "photos", "Key": ""})},
    "GetObject HeadObject": {INVALID: [{"PartNumber": 0}, {"VersionId": "?"}, {"ResponseContentType": "a\nb"}]},
    "DeleteObject": {INVALID: [{"VersionId": "01"}]},
    "GetObjectAttributes": {INVALID: [{"ObjectAttributes": ["Colour"]}]},
    "DeleteObjects": {_XML: _each("Delete/Objects", [], [{"Key": ""}], [{"Key": "a"}, {"Key": "b", "Size": -1}])},
    "ListObjects ListObjectsV2 ListObjectVersions": {INVALID: [{"MaxKeys": -1}, {"EncodingType": "hex"}]},
    "ListBuckets ListObjectsV2": {INVALID: [{"ContinuationToken": "?"}]},
    "CreateMultipartUpload": {_REQUEST: [{"ChecksumType": "COMPOSITE"}, {"ChecksumAlgorithm": "CRC8"}]},
    "UploadPart UploadPartCopy": {INVALID: _each("PartNumber", 0, 10_001)},
    "UploadPartCopy": {INVALID: _each("CopySourceRange", "bytes=0-", "0-1")},
    "CompleteMultipartUpload": {
        _REQUEST: [{"ChecksumType": "HALF"}, {"ChecksumCRC32": _CRC, "ChecksumCRC32C": _CRC}, *_OTHER_CRCS],
        "400 BadDigest": _OTHER_CRCS,
    },
    "PutObjectTagging PutBucketTagging": {"400 InvalidTag": _each("Tagging/TagSet", 2 * [_TAG], [_TAG | {"Key": ""}])},
    "PutObjectRetention": {_XML: _each("Retention/Mode", "GOVERNANCE", "FOREVER")},
    "PutObjectLegalHold": {_XML: _each("LegalHold/Status", "YES")},
    "PutObjectLockConfiguration": {_XML: _retention(Days=1, Years=1), "400 InvalidRetentionPeriod": _retention(Days=0)},
    "PutBucketVersioning": {
        _XML: _each("VersioningConfiguration/Status", "On"),
        _REFUSED: _each("VersioningConfiguration", {"Status": "Enabled", "MFADelete": "Enabled"}),
    },
    "PutBucketEncryption": {
        INVALID: _encryption(SSEAlgorithm="AES256", KMSMasterKeyID="payroll"),
        _REFUSED: _encryption(SSEAlgorithm="aws:kms:dsse"),
    },
    "PutBucketCors": {
        _REQUEST: _each(
            "CORSConfiguration/CORSRules",
            *(
                [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"], name: ["**"]}]
                for name in ("AllowedOrigins", "AllowedMethods", "AllowedHeaders", "ExposeHeaders")
            ),
        )
    },
    "PutBucketWebsite": {
        INVALID: _each("WebsiteConfiguration", {"IndexDocument": {"Suffix": "a/b"}}, {"ErrorDocument": {"Key": "a"}})
    },
    "PutBucketLogging": {
        "400 InvalidTargetBucketForLogging": _each("BucketLoggingStatus/LoggingEnabled/TargetBucket", "absent")
    },
    "PutBucketNotificationConfiguration": {
        _XML: _queue("webhook"),
        INVALID: _queue("webhook", "s3:Nothing") + _queue("store", "s3:ObjectCreated:*"),
    },
    "PutBucketReplication": {_XML: _each("ReplicationConfiguration/Role", "store")},
    "PutBucketLifecycleConfiguration": {
        _XML: _lifecycle("Prefix", "a") + _lifecycle("Expiration", {}, {"Days": 1, "Date": Moment(1)}),
        INVALID: _lifecycle("ID", 256 * "a") + _lifecycle("Expiration", {"Days": 0}, {"Date": Moment(1, 60)}),
        _REQUEST: _lifecycle("Filter", {"Tag": _TAG}, {"And": {"Tags": 2 * [_TAG]}}),
    },
}
INVALID_INPUTS: Final = [
    (name, wrong, error)
    for names, by_error in _BY_OPERATIONS.items()
    for name in names.split()
    for error, inputs in by_error.items()
    for wrong in inputs
]


@rule("invalid:S3")
def refuse(request: Request) -> None:
    """Record the errors with which the server may refuse a deliberately invalid S3 request.

    Besides the error for the invalid parameter, any error of the underlying valid request may come first. A caller
    other than root may also be denied, because the invalid parameter may need a right of its own.
    """
    name, step = request["name"], request.step
    request.errors += [error for *case, error in INVALID_INPUTS if case == [name, request["wrong"]]]
    parameters = {**request["valid"], "wrong": request["wrong"]}  # for `condition_keys`
    if any(each.startswith("SSECustomer") for each in request["wrong"]):  # a bucket may block SSE-C, even for root
        parameters = {**parameters, "SSECustomerKey": 32 * "a"}
    valid = Request(request.state, Step(step.number, step.caller, f"s3:{name}", **parameters))
    valid.try_apply()
    request.errors += valid.errors + valid.optional_errors
    request.check(step.caller != ANONYMOUS or "ResponseContentType" not in request["wrong"], _REQUEST)
    request.check(principal_of(request).is_root, DENIED)
