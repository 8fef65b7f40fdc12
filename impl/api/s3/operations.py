"""The S3 operations, one row each: name, place, permission, handler, and the treatment of each input in AWS's model.

Routing, access control, metrics and `docs/s3.md` (`make reference`) all read these rows.
"""

import re
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from impl.api.http.exchange import Answer
from impl.api.node_face import ObjectNode
from impl.api.s3 import wishes
from impl.api.s3.access import OF_ANY_KEY, OF_EACH, Place
from impl.api.s3.bucket.buckets import Buckets
from impl.api.s3.bucket.configuration import Configuration
from impl.api.s3.bucket.lists import Lists
from impl.api.s3.bucket.permissions import Permissions
from impl.api.s3.bucket.properties import Properties
from impl.api.s3.bucket.rules import Rules
from impl.api.s3.call import Call, xml_answer
from impl.api.s3.object.amendments import Amendments
from impl.api.s3.object.deletes import Deletes
from impl.api.s3.object.locks import Locks
from impl.api.s3.object.multipart import Multipart
from impl.api.s3.object.object_attributes import ObjectAttributes
from impl.api.s3.object.object_keys import ObjectKeys
from impl.api.s3.object.objects import Objects
from impl.api.s3.object.posts import Posts
from impl.api.s3.object.restores import Restores
from impl.api.s3.select.queries import Queries
from impl.api.s3.wire import errors, sse, xml
from impl.api.s3.wire.errors import S3Error
from impl.api.s3.wire.xml_structs import paths_in
from impl.api.s3.wishes import (
    APPENDING,
    DEFAULT_EVENT_HOLD,
    DIRECTORY_BUCKETS,
    DISPLAYED,
    ENCRYPTION_OF_READS,
    EVENT_HOLDS,
    EVENT_RETENTION,
    GRANTEE,
    GRANTS_BY_MAIL,
    IN_DIRECTORIES,
    LOCK_TOKEN,
    LOCKED_OUT,
    MFA,
    MFA_DELETE,
    NO_ANNOTATIONS,
    NO_PAGES,
    OTHER_CHECKSUMS,
    OTHER_PART_CHECKSUMS,
    RESTORED,
    Inputs,
    Wishes,
)
from impl.doors import Clock
from impl.rules.access_logs import BucketLoggingStatus
from impl.rules.lifecycle import LifecycleConfiguration
from impl.rules.replication import ReplicationConfiguration

Handle = Callable[[Call], Awaitable[Answer]]


class Handlers:
    """The handlers of all operations, on one node."""

    def __init__(self, node: ObjectNode, buckets: Buckets, clock: Clock, part_bytes_min: int, keys: ObjectKeys) -> None:
        self.buckets = buckets
        self.configuration = Configuration(node, buckets, clock)
        self.properties = Properties(self.configuration)
        self.permissions = Permissions(self.configuration)
        self.lists = Lists(node)
        self.objects = Objects(node, buckets, keys)
        self.attributes = ObjectAttributes(self.objects)
        self.deletes = Deletes(node, buckets)
        self.amendments = Amendments(buckets, self.objects)
        self.locks = Locks(self.objects, self.amendments)
        self.rules = Rules(self.configuration, buckets)
        self.restores = Restores(buckets, self.objects, self.amendments)
        self.multipart = Multipart(node, buckets, self.objects, clock, part_bytes_min)
        self.queries = Queries(node, self.objects)
        self.posts = Posts(self.objects)


class Row(msgspec.Struct, frozen=True):
    """One operation. `name` is AWS's; `metric` is the same name in snake case, as the Python SDK writes it.

    `action` is the permission that it needs, as bucket policies name it, or OF_EACH or OF_ANY_KEY (`access.py`).
    `given` is a header, or a query argument with a leading `?`, that distinguishes operations at the same place.
    """

    name: str
    place: Place
    action: str
    serve: Callable[[Handlers], Handle]
    inputs: Inputs
    metric: str
    given: str = ""


def _row(
    name: str,
    place: str,
    serve: Callable[[Handlers], Handle],
    honours: str = "",
    harmless: tuple[Wishes, ...] = (),
    refuses: tuple[Wishes, ...] = (),
    given: str = "",
    needs: str = "",
) -> Row:
    """A row from its texts. An operation needs the permission of its own name, unless it says what it `needs`."""
    method, level, sub_resource = f"{place} ".split(" ")[:3]
    inputs = Inputs.of(honours, harmless, refuses)
    metric = "s3_" + re.sub("(?<!^)(?=[A-Z])", "_", name).lower()
    return Row(name, (method, level, sub_resource), needs or f"s3:{name}", serve, inputs, metric, given)


def _unset(error: type[S3Error]) -> Callable[[Handlers], Handle]:
    """Reads a configuration that no bucket can have: always an error."""

    async def unset(call: Call) -> Answer:
        raise error(BucketName=call.bucket)

    return lambda on: unset


def _nothing_set(root: str, content: str = "") -> Callable[[Handlers], Handle]:
    """Reads a configuration that is always empty, which S3 answers with an empty document."""

    async def nothing_set(call: Call) -> Answer:
        return xml_answer(xml.nothing_set(root, content))

    return lambda on: nothing_set


def _none_of(kind: str, sub_resource: str, root: str) -> tuple[Row, ...]:
    """The rows that list, read and delete configurations with ids, of a kind that no bucket can have."""
    name, place = f"{kind}Configuration", f"bucket {sub_resource}"
    empty, absent = _nothing_set(root, "<IsTruncated>false</IsTruncated>"), _unset(errors.NoSuchConfiguration)
    return (
        _row(f"ListBucket{name}s", f"GET {place}", empty, harmless=(NO_PAGES,), needs=f"s3:Get{name}"),
        _row(f"GetBucket{name}", f"GET {place}", absent, "?id", given="?id", needs=f"s3:Get{name}"),
        _row(f"DeleteBucket{name}", f"DELETE {place}", absent, "?id", needs=f"s3:Put{name}"),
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
_BYPASS: Final = "x-amz-bypass-governance-retention"
_ROUTE: Final = "RoutingRules/RoutingRule/"
_WEBSITE: Final = (
    "IndexDocument/Suffix ErrorDocument/Key RedirectAllRequestsTo/HostName RedirectAllRequestsTo/Protocol "
    f"{_ROUTE}Condition/HttpErrorCodeReturnedEquals {_ROUTE}Condition/KeyPrefixEquals {_ROUTE}Redirect/HostName "
    f"{_ROUTE}Redirect/HttpRedirectCode {_ROUTE}Redirect/Protocol {_ROUTE}Redirect/ReplaceKeyPrefixWith "
    f"{_ROUTE}Redirect/ReplaceKeyWith"
)
_DELETED: Final = f"{_BYPASS} Object/Key Object/VersionId Object/ETag Object/LastModifiedTime Object/Size Quiet"
_PART: Final = (
    "Part/PartNumber Part/ETag Part/ChecksumCRC32 Part/ChecksumCRC32C Part/ChecksumCRC64NVME Part/ChecksumSHA1 "
    "Part/ChecksumSHA256"
)

ROWS: Final = (
    _row(
        "ListBuckets",
        "GET service",
        lambda on: on.buckets.list,
        "?max-buckets ?continuation-token ?prefix ?bucket-region",
        refuses=(DIRECTORY_BUCKETS,),
        needs=OF_ANY_KEY,
    ),
    # -- buckets
    _row(
        "CreateBucket",
        "PUT bucket",
        lambda on: on.buckets.create,
        f"{_GRANTS} x-amz-grant-write x-amz-object-ownership x-amz-bucket-namespace "
        "LocationConstraint Tags/Tag/Key Tags/Tag/Value x-amz-bucket-object-lock-enabled",
        refuses=(IN_DIRECTORIES,),
        needs=OF_ANY_KEY,
    ),
    _row("HeadBucket", "HEAD bucket", lambda on: on.buckets.head, needs="s3:ListBucket"),
    _row("DeleteBucket", "DELETE bucket", lambda on: on.multipart.delete_bucket),
    _row(
        "ListObjects",
        "GET bucket",
        lambda on: on.lists.version_1,
        f"{_PAGE} ?marker ?max-keys",
        (RESTORED,),
        needs="s3:ListBucket",
    ),
    _row(
        "ListObjectsV2",
        "GET bucket",
        lambda on: on.lists.version_2,
        f"{_PAGE} ?max-keys ?continuation-token ?fetch-owner ?start-after",
        (RESTORED,),
        given="?list-type",
        needs="s3:ListBucket",
    ),
    _row(
        "ListObjectVersions",
        "GET bucket versions",
        lambda on: on.lists.versions,
        f"{_PAGE} ?key-marker ?max-keys ?version-id-marker",
        (RESTORED,),
        needs="s3:ListBucketVersions",
    ),
    _row(
        "ListMultipartUploads",
        "GET bucket uploads",
        lambda on: on.multipart.list_uploads,
        f"{_PAGE} ?key-marker ?max-uploads ?upload-id-marker",
        needs="s3:ListBucketMultipartUploads",
    ),
    _row("GetBucketLocation", "GET bucket location", lambda on: on.buckets.location),
    _row("GetBucketVersioning", "GET bucket versioning", lambda on: on.configuration.versioning),
    _row(
        "PutBucketVersioning",
        "PUT bucket versioning",
        lambda on: on.configuration.put_versioning,
        "Status",
        (MFA,),
        (MFA_DELETE,),
    ),
    _row("GetBucketAcl", "GET bucket acl", lambda on: on.permissions.acl),
    _row(
        "PutBucketAcl",
        "PUT bucket acl",
        lambda on: on.permissions.put_acl,
        _ACL,
        (DISPLAYED,),
        (GRANTS_BY_MAIL,),
    ),
    _row("GetBucketPolicy", "GET bucket policy", lambda on: on.permissions.policy),
    _row("PutBucketPolicy", "PUT bucket policy", lambda on: on.permissions.put_policy, "body", (LOCKED_OUT,)),
    _row("DeleteBucketPolicy", "DELETE bucket policy", lambda on: on.permissions.delete_policy),
    _row("GetBucketPolicyStatus", "GET bucket policyStatus", lambda on: on.permissions.policy_status),
    _row(
        "GetPublicAccessBlock",
        "GET bucket publicAccessBlock",
        lambda on: on.permissions.block,
        needs="s3:GetBucketPublicAccessBlock",
    ),
    _row(
        "PutPublicAccessBlock",
        "PUT bucket publicAccessBlock",
        lambda on: on.permissions.put_block,
        "BlockPublicAcls IgnorePublicAcls BlockPublicPolicy RestrictPublicBuckets",
        needs="s3:PutBucketPublicAccessBlock",
    ),
    _row(
        "DeletePublicAccessBlock",
        "DELETE bucket publicAccessBlock",
        lambda on: on.permissions.delete_block,
        needs="s3:PutBucketPublicAccessBlock",
    ),
    _row("GetBucketOwnershipControls", "GET bucket ownershipControls", lambda on: on.permissions.ownership),
    _row(
        "PutBucketOwnershipControls",
        "PUT bucket ownershipControls",
        lambda on: on.permissions.put_ownership,
        "Rule/ObjectOwnership",
    ),
    _row(
        "DeleteBucketOwnershipControls",
        "DELETE bucket ownershipControls",
        lambda on: on.permissions.delete_ownership,
        needs="s3:PutBucketOwnershipControls",
    ),
    _row("GetBucketCors", "GET bucket cors", lambda on: on.configuration.cors, needs="s3:GetBucketCORS"),
    _row(
        "PutBucketCors", "PUT bucket cors", lambda on: on.configuration.put_cors, _CORS_RULE, needs="s3:PutBucketCORS"
    ),
    _row("DeleteBucketCors", "DELETE bucket cors", lambda on: on.configuration.delete_cors, needs="s3:PutBucketCORS"),
    _row(
        "GetBucketEncryption",
        "GET bucket encryption",
        lambda on: on.properties.encryption,
        needs="s3:GetEncryptionConfiguration",
    ),
    _row(
        "PutBucketEncryption",
        "PUT bucket encryption",
        lambda on: on.properties.put_encryption,
        "Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID "
        "Rule/BucketKeyEnabled Rule/BlockedEncryptionTypes/EncryptionType",
        needs="s3:PutEncryptionConfiguration",
    ),
    _row(
        "DeleteBucketEncryption",
        "DELETE bucket encryption",
        lambda on: on.properties.delete_encryption,
        needs="s3:PutEncryptionConfiguration",
    ),
    _row("GetBucketWebsite", "GET bucket website", lambda on: on.properties.website),
    _row("PutBucketWebsite", "PUT bucket website", lambda on: on.properties.put_website, _WEBSITE),
    _row("DeleteBucketWebsite", "DELETE bucket website", lambda on: on.properties.delete_website),
    _row("GetBucketRequestPayment", "GET bucket requestPayment", lambda on: on.properties.payer),
    _row("PutBucketRequestPayment", "PUT bucket requestPayment", lambda on: on.properties.put_payer, "Payer"),
    _row(
        "GetBucketAccelerateConfiguration",
        "GET bucket accelerate",
        lambda on: on.properties.acceleration,
        needs="s3:GetAccelerateConfiguration",
    ),
    _row(
        "PutBucketAccelerateConfiguration",
        "PUT bucket accelerate",
        lambda on: on.properties.put_acceleration,
        "Status",
        needs="s3:PutAccelerateConfiguration",
    ),
    _row("GetBucketTagging", "GET bucket tagging", lambda on: on.configuration.tagging),
    _row("PutBucketTagging", "PUT bucket tagging", lambda on: on.configuration.put_tagging, _TAGS),
    _row(
        "DeleteBucketTagging",
        "DELETE bucket tagging",
        lambda on: on.configuration.delete_tagging,
        needs="s3:PutBucketTagging",
    ),
    # -- configurations that S3 has and this server does not
    *_none_of("Analytics", "analytics", "ListBucketAnalyticsConfigurationResult"),
    *_none_of("IntelligentTiering", "intelligent-tiering", "ListBucketIntelligentTieringConfigurationsOutput"),
    *_none_of("Inventory", "inventory", "ListInventoryConfigurationsResult"),
    *_none_of("Metrics", "metrics", "ListMetricsConfigurationsResult"),
    _row("GetBucketAbac", "GET bucket abac", _nothing_set("AbacStatus", "<Status>Disabled</Status>")),
    # -- objects
    _row("GetObject", "GET object", lambda on: on.objects.get, _READ, refuses=(ENCRYPTION_OF_READS,)),
    _row(
        "HeadObject",
        "HEAD object",
        lambda on: on.objects.get,
        _READ,
        refuses=(ENCRYPTION_OF_READS,),
        needs="s3:GetObject",
    ),
    _row(
        "PutObject",
        "PUT object",
        lambda on: on.objects.put,
        f"body content-length if-match if-none-match {_STORED}",
        refuses=(APPENDING, EVENT_HOLDS, OTHER_CHECKSUMS),
    ),
    _row(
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
    _row(
        "PostObject",
        "POST bucket",
        lambda on: on.posts.post,
        f"body {_STORED}",
        refuses=(EVENT_HOLDS,),
        needs="s3:PutObject",
    ),
    _row(
        "DeleteObject",
        "DELETE object",
        lambda on: on.deletes.one,
        f"?versionId if-match x-amz-if-match-last-modified-time x-amz-if-match-size {_BYPASS}",
        (MFA,),
    ),
    _row("DeleteObjects", "POST bucket delete", lambda on: on.deletes.many, _DELETED, (MFA,), needs=OF_EACH),
    _row(
        "GetObjectAttributes",
        "GET object attributes",
        lambda on: on.attributes.get,
        f"?versionId x-amz-object-attributes x-amz-max-parts x-amz-part-number-marker {_KEY}",
    ),
    _row("GetObjectAcl", "GET object acl", lambda on: on.amendments.acl, "?versionId"),
    _row(
        "PutObjectAcl",
        "PUT object acl",
        lambda on: on.amendments.put_acl,
        f"?versionId {_ACL}",
        (DISPLAYED,),
        (GRANTS_BY_MAIL,),
    ),
    _row(
        "SelectObjectContent",
        "POST object select",
        lambda on: on.queries.select,
        f"body {_KEY} Enabled Start End CompressionType JSON/Type JSON/RecordDelimiter CSV/FileHeaderInfo CSV/Comments "
        "CSV/RecordDelimiter CSV/FieldDelimiter CSV/QuoteCharacter CSV/QuoteEscapeCharacter CSV/QuoteFields "
        "CSV/AllowQuotedRecordDelimiter",
        needs="s3:GetObject",
    ),
    _row("GetObjectTagging", "GET object tagging", lambda on: on.amendments.tags, "?versionId"),
    _row("PutObjectTagging", "PUT object tagging", lambda on: on.amendments.put_tags, f"?versionId {_TAGS}"),
    _row("DeleteObjectTagging", "DELETE object tagging", lambda on: on.amendments.delete_tags, "?versionId"),
    # -- object lock
    _row(
        "GetObjectLockConfiguration",
        "GET bucket object-lock",
        lambda on: on.rules.object_lock,
        needs="s3:GetBucketObjectLockConfiguration",
    ),
    _row(
        "PutObjectLockConfiguration",
        "PUT bucket object-lock",
        lambda on: on.rules.put_object_lock,
        "ObjectLockEnabled Rule/DefaultRetention/Mode Rule/DefaultRetention/Days Rule/DefaultRetention/Years",
        (LOCK_TOKEN,),
        (DEFAULT_EVENT_HOLD,),
        needs="s3:PutBucketObjectLockConfiguration",
    ),
    _row("GetObjectRetention", "GET object retention", lambda on: on.locks.retention, "?versionId"),
    _row(
        "PutObjectRetention",
        "PUT object retention",
        lambda on: on.locks.put,
        f"?versionId Mode RetainUntilDate {_BYPASS}",
        refuses=(EVENT_RETENTION,),
    ),
    _row("GetObjectLegalHold", "GET object legal-hold", lambda on: on.locks.legal_hold, "?versionId"),
    _row("PutObjectLegalHold", "PUT object legal-hold", lambda on: on.locks.put, "?versionId Status"),
    # -- lifecycle, notifications, access logs, replication
    _row(
        "GetBucketLifecycleConfiguration",
        "GET bucket lifecycle",
        lambda on: on.rules.lifecycle,
        needs="s3:GetLifecycleConfiguration",
    ),
    _row(
        "PutBucketLifecycleConfiguration",
        "PUT bucket lifecycle",
        lambda on: on.rules.put_lifecycle,
        " ".join(paths_in(LifecycleConfiguration)),
        refuses=(wishes.OLDER_TRANSITIONS, wishes.SMALL_TRANSITIONS),
        needs="s3:PutLifecycleConfiguration",
    ),
    _row(
        "DeleteBucketLifecycle",
        "DELETE bucket lifecycle",
        lambda on: on.rules.delete_lifecycle,
        needs="s3:PutLifecycleConfiguration",
    ),
    _row(
        "RestoreObject",
        "POST object restore",
        lambda on: on.restores.restore,
        "?versionId Days",
        (wishes.RESTORE_TIERS,),
        (wishes.RESTORE_QUERIES,),
    ),
    _row(
        "GetBucketNotificationConfiguration",
        "GET bucket notification",
        lambda on: on.rules.notification,
        needs="s3:GetBucketNotification",
    ),
    _row(
        "PutBucketNotificationConfiguration",
        "PUT bucket notification",
        lambda on: on.rules.put_notification,
        " ".join(
            f"{kind}Configuration/{name}"
            for kind in ("Topic", "Queue", "CloudFunction")
            for name in (kind, "Id", "Event", "Filter/S3Key/FilterRule/Name", "Filter/S3Key/FilterRule/Value")
        ),
        (wishes.TEST_EVENTS,),
        (wishes.EVENT_BRIDGE,),
        needs="s3:PutBucketNotification",
    ),
    _row("GetBucketLogging", "GET bucket logging", lambda on: on.rules.logging),
    _row(
        "PutBucketLogging",
        "PUT bucket logging",
        lambda on: on.rules.put_logging,
        " ".join(paths_in(BucketLoggingStatus)),
        refuses=(wishes.LOG_GRANTS,),
    ),
    _row(
        "GetBucketReplication",
        "GET bucket replication",
        lambda on: on.rules.replication,
        needs="s3:GetReplicationConfiguration",
    ),
    _row(
        "PutBucketReplication",
        "PUT bucket replication",
        lambda on: on.rules.put_replication,
        " ".join(
            path
            for path in paths_in(ReplicationConfiguration)
            if "ObjectSize" not in path and path not in wishes.MORE_REPLICAS.names
        ),
        (LOCK_TOKEN,),
        (wishes.REPLICA_OPTIONS, wishes.MORE_REPLICAS),
        needs="s3:PutReplicationConfiguration",
    ),
    _row(
        "DeleteBucketReplication",
        "DELETE bucket replication",
        lambda on: on.rules.delete_replication,
        needs="s3:PutReplicationConfiguration",
    ),
    # -- uploads in parts
    _row(
        "CreateMultipartUpload",
        "POST object uploads",
        lambda on: on.multipart.create,
        f"{_STORED} x-amz-checksum-algorithm x-amz-checksum-type",
        refuses=(EVENT_HOLDS,),
        needs="s3:PutObject",
    ),
    _row(
        "UploadPart",
        "PUT object uploadId",
        lambda on: on.multipart.upload_part,
        f"body content-length ?partNumber ?uploadId {_KEY}",
        refuses=(OTHER_CHECKSUMS,),
        needs="s3:PutObject",
    ),
    _row(
        "UploadPartCopy",
        "PUT object uploadId",
        lambda on: on.multipart.copy_part,
        f"?partNumber ?uploadId {_SOURCE} x-amz-copy-source-range {_KEY}",
        given="x-amz-copy-source",
        needs="s3:PutObject",
    ),
    _row(
        "CompleteMultipartUpload",
        "POST object uploadId",
        lambda on: on.multipart.complete,
        f"{_PART} ?uploadId x-amz-checksum-type x-amz-mp-object-size if-match if-none-match {_KEY}",
        refuses=(OTHER_CHECKSUMS, OTHER_PART_CHECKSUMS),
        needs="s3:PutObject",
    ),
    _row(
        "ListParts",
        "GET object uploadId",
        lambda on: on.multipart.list_parts,
        f"?max-parts ?part-number-marker ?uploadId {_KEY}",
        needs="s3:ListMultipartUploadParts",
    ),
    _row(
        "AbortMultipartUpload",
        "DELETE object uploadId",
        lambda on: on.multipart.abort,
        "?uploadId x-amz-if-match-initiated-time",
    ),
)
