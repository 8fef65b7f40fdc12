"""The S3 operations, one row each: name, place, permission, handler, and the treatment of each input in AWS's model.

Routing, access control, metrics and `docs/reference/s3.md` (`make reference`) all read these rows.
"""

from collections.abc import Callable
from typing import Final

from impl import s3_errors
from impl.api.http.exchange import Response
from impl.api.s3.access import OF_ANY_KEY, OF_EACH
from impl.api.s3.call import Call, xml_response
from impl.api.s3.input_policy import (
    APPENDING,
    DIRECTORY_BUCKETS,
    DISPLAYED,
    ENCRYPTION_OF_READS,
    EVENT_HOLDS,
    GRANTEE,
    GRANTS_BY_MAIL,
    IN_DIRECTORIES,
    LOCKED_OUT,
    MFA,
    MFA_DELETE,
    NO_ANNOTATIONS,
    NO_PAGES,
    OTHER_CHECKSUMS,
    OTHER_PART_CHECKSUMS,
    RESTORED,
)
from impl.api.s3.rows import Handle, Handlers, Row, row
from impl.api.s3.rule_operations import RULE_ROWS
from impl.api.s3.wire import sse, xml
from impl.api.s3.wire.control import ACCOUNT_ID
from impl.api.s3.wire.lock_headers import BYPASS
from impl.s3_errors import S3Error


def _unset(error: type[S3Error]) -> Callable[[Handlers], Handle]:
    """Reads a configuration that no bucket can have: always an error."""

    async def unset(call: Call) -> Response:
        raise error(BucketName=call.bucket)

    return lambda on: unset


def _nothing_set(root: str, content: str = "") -> Callable[[Handlers], Handle]:
    """Reads a configuration that is always empty, which S3 answers with an empty document."""

    async def nothing_set(call: Call) -> Response:
        return xml_response(xml.nothing_set(root, content))

    return lambda on: nothing_set


def _none_of(kind: str, sub_resource: str, root: str) -> tuple[Row, ...]:
    """The rows that list, read and delete configurations with ids, of a kind that no bucket can have."""
    name, place = f"{kind}Configuration", f"bucket {sub_resource}"
    empty, absent = _nothing_set(root, "<IsTruncated>false</IsTruncated>"), _unset(s3_errors.NoSuchConfiguration)
    return (
        row(f"ListBucket{name}s", f"GET {place}", empty, harmless=(NO_PAGES,), needs=f"s3:Get{name}"),
        row(f"GetBucket{name}", f"GET {place}", absent, "?id", given="?id", needs=f"s3:Get{name}"),
        row(f"DeleteBucket{name}", f"DELETE {place}", absent, "?id", needs=f"s3:Put{name}"),
    )


_GRANTS: Final = "x-amz-acl x-amz-grant-full-control x-amz-grant-read x-amz-grant-read-acp x-amz-grant-write-acp"
_STORED: Final = (
    "cache-control content-disposition content-encoding content-language content-type expires x-amz-meta-* "
    f"{_GRANTS} "
    "x-amz-storage-class x-amz-tagging x-amz-website-redirect-location "
    "x-amz-object-lock-mode x-amz-object-lock-retain-until-date x-amz-object-lock-legal-hold " + " ".join(sse.OF_WRITES)
)
"""Headers that are stored with an object and returned with it."""
_PAGE: Final = "?prefix ?delimiter ?encoding-type"
_KEY: Final = " ".join(sse.CUSTOMER)
_REPEATED: Final = " ".join(sse.OF_WRITES)
"""minio-go repeats all encryption headers of an upload in its later requests. They must agree with the upload."""
_READ: Final = (
    "if-match if-none-match if-modified-since if-unmodified-since if-range range ?versionId ?partNumber "
    "x-amz-checksum-mode ?response-cache-control ?response-content-disposition ?response-content-encoding "
    f"?response-content-language ?response-content-type ?response-expires {_KEY}"
)
_SOURCE: Final = (
    "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-none-match "
    "x-amz-copy-source-if-modified-since x-amz-copy-source-if-unmodified-since x-amz-source-expected-bucket-owner "
    + " ".join(sse.SOURCE)
)
_ACL: Final = f"{_GRANTS} x-amz-grant-write Owner/ID AccessControlList/Grant/Permission {GRANTEE}ID {GRANTEE}URI"
_TAGS: Final = "TagSet/Tag/Key TagSet/Tag/Value"
_CORS_RULE: Final = (
    "CORSRule/ID CORSRule/AllowedHeader CORSRule/AllowedMethod CORSRule/AllowedOrigin CORSRule/ExposeHeader "
    "CORSRule/MaxAgeSeconds"
)
_ROUTE: Final = "RoutingRules/RoutingRule/"
_WEBSITE: Final = (
    "IndexDocument/Suffix ErrorDocument/Key RedirectAllRequestsTo/HostName RedirectAllRequestsTo/Protocol "
    f"{_ROUTE}Condition/HttpErrorCodeReturnedEquals {_ROUTE}Condition/KeyPrefixEquals {_ROUTE}Redirect/HostName "
    f"{_ROUTE}Redirect/HttpRedirectCode {_ROUTE}Redirect/Protocol {_ROUTE}Redirect/ReplaceKeyPrefixWith "
    f"{_ROUTE}Redirect/ReplaceKeyWith"
)
_DELETED: Final = f"{BYPASS} Object/Key Object/VersionId Object/ETag Object/LastModifiedTime Object/Size Quiet"
_PART: Final = (
    "Part/PartNumber Part/ETag Part/ChecksumCRC32 Part/ChecksumCRC32C Part/ChecksumCRC64NVME Part/ChecksumSHA1 "
    "Part/ChecksumSHA256"
)

ROWS: Final = (
    row(
        "ListBuckets",
        "GET service",
        lambda on: on.buckets.list,
        "?max-buckets ?continuation-token ?prefix ?bucket-region",
        refuses=(DIRECTORY_BUCKETS,),
        needs=OF_ANY_KEY,
    ),
    # -- buckets
    row(
        "CreateBucket",
        "PUT bucket",
        lambda on: on.buckets.create,
        f"{_GRANTS} x-amz-grant-write x-amz-object-ownership x-amz-bucket-namespace "
        "LocationConstraint Tags/Tag/Key Tags/Tag/Value x-amz-bucket-object-lock-enabled",
        refuses=(IN_DIRECTORIES,),
        needs=OF_ANY_KEY,
    ),
    row("HeadBucket", "HEAD bucket", lambda on: on.buckets.head, needs="s3:ListBucket"),
    row("DeleteBucket", "DELETE bucket", lambda on: on.multipart.delete_bucket),
    row(
        "ListObjects",
        "GET bucket",
        lambda on: on.lists.version_1,
        f"{_PAGE} ?marker ?max-keys",
        (RESTORED,),
        needs="s3:ListBucket",
    ),
    row(
        "ListObjectsV2",
        "GET bucket",
        lambda on: on.lists.version_2,
        f"{_PAGE} ?max-keys ?continuation-token ?fetch-owner ?start-after",
        (RESTORED,),
        given="?list-type",
        needs="s3:ListBucket",
    ),
    row(
        "ListObjectVersions",
        "GET bucket versions",
        lambda on: on.lists.versions,
        f"{_PAGE} ?key-marker ?max-keys ?version-id-marker",
        (RESTORED,),
        needs="s3:ListBucketVersions",
    ),
    row(
        "ListMultipartUploads",
        "GET bucket uploads",
        lambda on: on.multipart.list_uploads,
        f"{_PAGE} ?key-marker ?max-uploads ?upload-id-marker",
        needs="s3:ListBucketMultipartUploads",
    ),
    row("GetBucketLocation", "GET bucket location", lambda on: on.buckets.location),
    row("GetBucketVersioning", "GET bucket versioning", lambda on: on.configuration.versioning),
    row(
        "PutBucketVersioning",
        "PUT bucket versioning",
        lambda on: on.configuration.put_versioning,
        "Status",
        (MFA,),
        (MFA_DELETE,),
    ),
    row("GetBucketAcl", "GET bucket acl", lambda on: on.permissions.acl),
    row(
        "PutBucketAcl",
        "PUT bucket acl",
        lambda on: on.permissions.put_acl,
        _ACL,
        (DISPLAYED,),
        (GRANTS_BY_MAIL,),
    ),
    row("GetBucketPolicy", "GET bucket policy", lambda on: on.permissions.policy),
    row("PutBucketPolicy", "PUT bucket policy", lambda on: on.permissions.put_policy, "body", (LOCKED_OUT,)),
    row("DeleteBucketPolicy", "DELETE bucket policy", lambda on: on.permissions.delete_policy),
    row("GetBucketPolicyStatus", "GET bucket policyStatus", lambda on: on.permissions.policy_status),
    row(
        "GetPublicAccessBlock",
        "GET bucket publicAccessBlock",
        lambda on: on.permissions.block,
        needs="s3:GetBucketPublicAccessBlock",
    ),
    row(
        "PutPublicAccessBlock",
        "PUT bucket publicAccessBlock",
        lambda on: on.permissions.put_block,
        "BlockPublicAcls IgnorePublicAcls BlockPublicPolicy RestrictPublicBuckets",
        needs="s3:PutBucketPublicAccessBlock",
    ),
    row(
        "DeletePublicAccessBlock",
        "DELETE bucket publicAccessBlock",
        lambda on: on.permissions.delete_block,
        needs="s3:PutBucketPublicAccessBlock",
    ),
    row("GetBucketOwnershipControls", "GET bucket ownershipControls", lambda on: on.permissions.ownership),
    row(
        "PutBucketOwnershipControls",
        "PUT bucket ownershipControls",
        lambda on: on.permissions.put_ownership,
        "Rule/ObjectOwnership",
    ),
    row(
        "DeleteBucketOwnershipControls",
        "DELETE bucket ownershipControls",
        lambda on: on.permissions.delete_ownership,
        needs="s3:PutBucketOwnershipControls",
    ),
    row("GetBucketCors", "GET bucket cors", lambda on: on.configuration.cors, needs="s3:GetBucketCORS"),
    row("PutBucketCors", "PUT bucket cors", lambda on: on.configuration.put_cors, _CORS_RULE, needs="s3:PutBucketCORS"),
    row("DeleteBucketCors", "DELETE bucket cors", lambda on: on.configuration.delete_cors, needs="s3:PutBucketCORS"),
    row(
        "GetBucketEncryption",
        "GET bucket encryption",
        lambda on: on.properties.encryption,
        needs="s3:GetEncryptionConfiguration",
    ),
    row(
        "PutBucketEncryption",
        "PUT bucket encryption",
        lambda on: on.properties.put_encryption,
        "Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID "
        "Rule/BucketKeyEnabled Rule/BlockedEncryptionTypes/EncryptionType",
        needs="s3:PutEncryptionConfiguration",
    ),
    row(
        "DeleteBucketEncryption",
        "DELETE bucket encryption",
        lambda on: on.properties.delete_encryption,
        needs="s3:PutEncryptionConfiguration",
    ),
    row("GetBucketWebsite", "GET bucket website", lambda on: on.properties.website),
    row("PutBucketWebsite", "PUT bucket website", lambda on: on.properties.put_website, _WEBSITE),
    row("DeleteBucketWebsite", "DELETE bucket website", lambda on: on.properties.delete_website),
    row("GetBucketRequestPayment", "GET bucket requestPayment", lambda on: on.properties.payer),
    row("PutBucketRequestPayment", "PUT bucket requestPayment", lambda on: on.properties.put_payer, "Payer"),
    row(
        "GetBucketAccelerateConfiguration",
        "GET bucket accelerate",
        lambda on: on.properties.acceleration,
        needs="s3:GetAccelerateConfiguration",
    ),
    row(
        "PutBucketAccelerateConfiguration",
        "PUT bucket accelerate",
        lambda on: on.properties.put_acceleration,
        "Status",
        needs="s3:PutAccelerateConfiguration",
    ),
    row("GetBucketTagging", "GET bucket tagging", lambda on: on.configuration.tagging),
    row("PutBucketTagging", "PUT bucket tagging", lambda on: on.configuration.put_tagging, _TAGS),
    row(
        "DeleteBucketTagging",
        "DELETE bucket tagging",
        lambda on: on.configuration.delete_tagging,
        needs="s3:PutBucketTagging",
    ),
    # -- S3 Control
    row("ListTagsForResource", "GET control", lambda on: on.configuration.resource_tags, ACCOUNT_ID),
    row("TagResource", "POST control", lambda on: on.configuration.tag, f"{ACCOUNT_ID} Tags/Tag/Key Tags/Tag/Value"),
    row("UntagResource", "DELETE control", lambda on: on.configuration.untag, f"{ACCOUNT_ID} ?tagKeys"),
    # -- configurations that S3 has and this server does not
    *_none_of("Analytics", "analytics", "ListBucketAnalyticsConfigurationResult"),
    *_none_of("IntelligentTiering", "intelligent-tiering", "ListBucketIntelligentTieringConfigurationsOutput"),
    *_none_of("Inventory", "inventory", "ListInventoryConfigurationsResult"),
    *_none_of("Metrics", "metrics", "ListMetricsConfigurationsResult"),
    row("GetBucketAbac", "GET bucket abac", _nothing_set("AbacStatus", "<Status>Disabled</Status>")),
    # -- objects
    row("GetObject", "GET object", lambda on: on.objects.get, _READ, refuses=(ENCRYPTION_OF_READS,)),
    row(
        "HeadObject",
        "HEAD object",
        lambda on: on.objects.get,
        _READ,
        refuses=(ENCRYPTION_OF_READS,),
        needs="s3:GetObject",
    ),
    row(
        "PutObject",
        "PUT object",
        lambda on: on.objects.put,
        f"body content-length if-match if-none-match {_STORED}",
        refuses=(APPENDING, EVENT_HOLDS, OTHER_CHECKSUMS),
    ),
    row(
        "CopyObject",
        "PUT object",
        lambda on: on.objects.copy,
        f"if-match if-none-match {_STORED} {_SOURCE} x-amz-checksum-algorithm x-amz-metadata-directive "
        "x-amz-tagging-directive",
        (NO_ANNOTATIONS,),
        (EVENT_HOLDS,),
        given="x-amz-copy-source",
        needs="s3:PutObject",
    ),
    row(
        "PostObject",
        "POST bucket",
        lambda on: on.posts.post,
        f"body x-amz-checksum-algorithm {_STORED}",
        refuses=(EVENT_HOLDS,),
        needs="s3:PutObject",
    ),
    row(
        "DeleteObject",
        "DELETE object",
        lambda on: on.deletes.one,
        f"?versionId if-match x-amz-if-match-last-modified-time x-amz-if-match-size {BYPASS}",
        (MFA,),
    ),
    row("DeleteObjects", "POST bucket delete", lambda on: on.deletes.many, _DELETED, (MFA,), needs=OF_EACH),
    row(
        "GetObjectAttributes",
        "GET object attributes",
        lambda on: on.attributes.get,
        f"?versionId x-amz-object-attributes x-amz-max-parts x-amz-part-number-marker {_KEY}",
    ),
    row("GetObjectAcl", "GET object acl", lambda on: on.amendments.acl, "?versionId"),
    row(
        "PutObjectAcl",
        "PUT object acl",
        lambda on: on.amendments.put_acl,
        f"?versionId {_ACL}",
        (DISPLAYED,),
        (GRANTS_BY_MAIL,),
    ),
    row(
        "SelectObjectContent",
        "POST object select",
        lambda on: on.queries.select,
        f"body ?versionId {_KEY} Enabled Start End CompressionType JSON/Type JSON/RecordDelimiter "
        "CSV/RecordDelimiter CSV/FieldDelimiter CSV/QuoteCharacter CSV/QuoteEscapeCharacter CSV/QuoteFields "
        "CSV/FileHeaderInfo CSV/Comments CSV/AllowQuotedRecordDelimiter",
        needs="s3:GetObject",
    ),
    row("GetObjectTagging", "GET object tagging", lambda on: on.amendments.tags, "?versionId"),
    row("PutObjectTagging", "PUT object tagging", lambda on: on.amendments.put_tags, f"?versionId {_TAGS}"),
    row("DeleteObjectTagging", "DELETE object tagging", lambda on: on.amendments.delete_tags, "?versionId"),
    *RULE_ROWS,
    # -- uploads in parts
    row(
        "CreateMultipartUpload",
        "POST object uploads",
        lambda on: on.multipart.create,
        f"{_STORED} x-amz-checksum-algorithm x-amz-checksum-type",
        refuses=(EVENT_HOLDS,),
        needs="s3:PutObject",
    ),
    row(
        "UploadPart",
        "PUT object uploadId",
        lambda on: on.multipart.upload_part,
        f"body content-length ?partNumber ?uploadId {_REPEATED}",
        refuses=(OTHER_CHECKSUMS,),
        needs="s3:PutObject",
    ),
    row(
        "UploadPartCopy",
        "PUT object uploadId",
        lambda on: on.multipart.copy_part,
        f"?partNumber ?uploadId {_SOURCE} x-amz-copy-source-range {_REPEATED}",
        given="x-amz-copy-source",
        needs="s3:PutObject",
    ),
    row(
        "CompleteMultipartUpload",
        "POST object uploadId",
        lambda on: on.multipart.complete,
        f"{_PART} ?uploadId x-amz-checksum-type x-amz-mp-object-size if-match if-none-match {_REPEATED}",
        refuses=(OTHER_CHECKSUMS, OTHER_PART_CHECKSUMS),
        needs="s3:PutObject",
    ),
    row(
        "ListParts",
        "GET object uploadId",
        lambda on: on.multipart.list_parts,
        f"?max-parts ?part-number-marker ?uploadId {_KEY}",
        needs="s3:ListMultipartUploadParts",
    ),
    row(
        "AbortMultipartUpload",
        "DELETE object uploadId",
        lambda on: on.multipart.abort,
        "?uploadId x-amz-if-match-initiated-time",
    ),
)
