"""The S3 operations, one row each: name, place, permission, handler, and the treatment of each input in AWS's model.

Routing, access control, metrics and `docs/reference/s3.md` (`make reference`) all read these rows.
"""

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from impl.access.acl import PublicAccessBlockConfiguration
from impl.api.http.exchange import Request, Response
from impl.api.s3 import input_policy
from impl.api.s3.access import OF_ANY_KEY, OF_EACH, Selector
from impl.api.s3.bucket import buckets, configuration, permissions, rules
from impl.api.s3.bucket.configuration import cleared, shown
from impl.api.s3.call import Handle, S3Call, bare_names, by_component, xml_response
from impl.api.s3.input_policy import InputPolicy, Inputs
from impl.api.s3.object import amendments, deletes, lists, locks, multipart, object_attributes, objects, posts
from impl.api.s3.wire import control, requests, sse, xml
from impl.api.s3.wire.control import ACCOUNT_ID
from impl.api.s3.wire.lock_headers import BYPASS
from impl.api.s3.wire.names import S3Resource
from impl.base import s3_errors
from impl.base.s3_errors import MethodNotAllowed, NotImplementedByS3
from impl.services.rules.access_logs import BucketLoggingStatus
from impl.services.rules.lifecycle import LifecycleConfiguration
from impl.services.rules.object_lock import LegalHold, ObjectLockConfiguration, Retention
from impl.services.rules.replication import ReplicationConfiguration
from impl.services.rules.website import WebsiteConfiguration


class S3Operation(msgspec.Struct, frozen=True):
    """The declaration of one S3 operation: how it is routed, authorised and served.

    Attributes:
        name: AWS's name for the operation, such as "PutObject".
        place: The HTTP method, level and sub-resource that select the operation.
        action: The policy action that it needs, or OF_EACH or OF_ANY_KEY (`access.py`).
        metric: The name in snake case, as the Python SDK writes it, after "s3_".
        given: A header, or a query argument with a leading `?`, that distinguishes operations at the same place.
    """

    name: str
    place: Selector
    action: str
    serve: Handle
    inputs: Inputs
    metric: str
    given: str = ""


def row(
    name: str,
    place: str,
    serve: Handle,
    honours: str = "",
    harmless: tuple[InputPolicy, ...] = (),
    refuses: tuple[InputPolicy, ...] = (),
    *,
    body: type[msgspec.Struct] | None = None,
    given: str = "",
    needs: str = "",
) -> S3Operation:
    """Return the declaration of an S3 operation, for the table OPERATIONS.

    Args:
        place: The method, the level and any sub-resource, such as "GET bucket acl".
        honours: The headers and `?arguments` that the handler acts on, separated by spaces.
        harmless: The inputs that are accepted although they have no effect.
        refuses: The inputs that cause an error.
        body: The type of the XML body. Its elements are honoured, unless they are harmless or refused.
        given: The header or `?argument` that distinguishes this operation from another at the same place.
        needs: The policy action that the operation needs. The default is `s3:<name>`.
    """
    method, level, sub_resource = f"{place} ".split(" ")[:3]
    elements = set(xml.paths_in(body) if body else ()).difference(*(each.names for each in (*harmless, *refuses)))
    inputs = Inputs.of(" ".join((honours, *elements)), harmless, refuses)
    metric = "s3_" + re.sub("(?<!^)(?=[A-Z])", "_", name).lower()
    return S3Operation(name, (method, level, sub_resource), needs or f"s3:{name}", serve, inputs, metric, given)


def _nothing_set(root: str, content: str) -> Handle:
    """Return a handler that responds with a fixed XML document, for a configuration that can never be set."""

    async def nothing_set(call: S3Call) -> Response:
        return xml_response(xml.document_of(root, content))

    return nothing_set


def _none_of(kind: str, sub_resource: str, root: str) -> tuple[S3Operation, ...]:
    """Return the List, Get and Delete operations for a kind of configuration that no bucket can have."""
    name, place = f"{kind}Configuration", f"bucket {sub_resource}"
    empty = _nothing_set(root, "<IsTruncated>false</IsTruncated>")
    absent = shown(lambda _: None, s3_errors.NoSuchConfiguration)
    return (
        row(f"ListBucket{name}s", f"GET {place}", empty, harmless=(input_policy.NO_PAGES,), needs=f"s3:Get{name}"),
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
"""The encryption headers that minio-go repeats in all requests of an upload. They must agree with the upload."""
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

OPERATIONS: Final = (
    row(
        "ListBuckets",
        "GET service",
        buckets.list_all,
        "?max-buckets ?continuation-token ?prefix ?bucket-region",
        refuses=(input_policy.DIRECTORY_BUCKETS,),
        needs=OF_ANY_KEY,
    ),
    # -- buckets
    row(
        "CreateBucket",
        "PUT bucket",
        buckets.create,
        f"{_GRANTS} x-amz-grant-write x-amz-object-ownership x-amz-bucket-namespace x-amz-bucket-object-lock-enabled",
        body=requests.CreateBucketConfiguration,
        refuses=(input_policy.IN_DIRECTORIES,),
        needs=OF_ANY_KEY,
    ),
    row("HeadBucket", "HEAD bucket", buckets.head, needs="s3:ListBucket"),
    row("DeleteBucket", "DELETE bucket", buckets.delete),
    row(
        "ListObjects",
        "GET bucket",
        lists.objects_v1,
        f"{_PAGE} ?marker ?max-keys x-amz-optional-object-attributes",
        needs="s3:ListBucket",
    ),
    row(
        "ListObjectsV2",
        "GET bucket",
        lists.objects_v2,
        f"{_PAGE} ?max-keys ?continuation-token ?fetch-owner ?start-after x-amz-optional-object-attributes",
        given="?list-type",
        needs="s3:ListBucket",
    ),
    row(
        "ListObjectVersions",
        "GET bucket versions",
        lists.versions,
        f"{_PAGE} ?key-marker ?max-keys ?version-id-marker x-amz-optional-object-attributes",
        needs="s3:ListBucketVersions",
    ),
    row(
        "ListMultipartUploads",
        "GET bucket uploads",
        lists.uploads,
        f"{_PAGE} ?key-marker ?max-uploads ?upload-id-marker",
        needs="s3:ListBucketMultipartUploads",
    ),
    row("GetBucketLocation", "GET bucket location", buckets.get_location),
    row("GetBucketVersioning", "GET bucket versioning", configuration.get_versioning),
    row(
        "PutBucketVersioning",
        "PUT bucket versioning",
        configuration.put_versioning,
        body=requests.VersioningConfiguration,
        harmless=(input_policy.MFA,),
        refuses=(input_policy.MFA_DELETE,),
    ),
    row("GetBucketAcl", "GET bucket acl", permissions.get_acl),
    row(
        "PutBucketAcl",
        "PUT bucket acl",
        permissions.put_acl,
        f"{_GRANTS} x-amz-grant-write",
        body=requests.AccessControlPolicy,
        harmless=(input_policy.DISPLAYED,),
        refuses=(input_policy.GRANTS_BY_MAIL,),
    ),
    row("GetBucketPolicy", "GET bucket policy", permissions.get_policy),
    row("PutBucketPolicy", "PUT bucket policy", permissions.put_policy, "body", harmless=(input_policy.LOCKED_OUT,)),
    row("DeleteBucketPolicy", "DELETE bucket policy", cleared("policy", "policy_bindings")),
    row("GetBucketPolicyStatus", "GET bucket policyStatus", permissions.get_policy_status),
    row(
        "GetPublicAccessBlock",
        "GET bucket publicAccessBlock",
        shown(lambda its: its.public_access_block, s3_errors.NoSuchPublicAccessBlockConfiguration),
        needs="s3:GetBucketPublicAccessBlock",
    ),
    row(
        "PutPublicAccessBlock",
        "PUT bucket publicAccessBlock",
        permissions.put_block,
        body=PublicAccessBlockConfiguration,
        needs="s3:PutBucketPublicAccessBlock",
    ),
    row(
        "DeletePublicAccessBlock",
        "DELETE bucket publicAccessBlock",
        cleared("public_access_block"),
        needs="s3:PutBucketPublicAccessBlock",
    ),
    row("GetBucketOwnershipControls", "GET bucket ownershipControls", permissions.get_ownership),
    row(
        "PutBucketOwnershipControls",
        "PUT bucket ownershipControls",
        permissions.put_ownership,
        body=requests.OwnershipControls,
    ),
    row(
        "DeleteBucketOwnershipControls",
        "DELETE bucket ownershipControls",
        cleared("ownership"),
        needs="s3:PutBucketOwnershipControls",
    ),
    row("GetBucketCors", "GET bucket cors", configuration.get_cors, needs="s3:GetBucketCORS"),
    row(
        "PutBucketCors",
        "PUT bucket cors",
        configuration.put_cors,
        body=requests.CORSConfiguration,
        needs="s3:PutBucketCORS",
    ),
    row("DeleteBucketCors", "DELETE bucket cors", cleared("cors"), needs="s3:PutBucketCORS"),
    row(
        "GetBucketEncryption",
        "GET bucket encryption",
        configuration.get_encryption,
        needs="s3:GetEncryptionConfiguration",
    ),
    row(
        "PutBucketEncryption",
        "PUT bucket encryption",
        configuration.put_encryption,
        body=requests.ServerSideEncryptionConfiguration,
        needs="s3:PutEncryptionConfiguration",
    ),
    row(
        "DeleteBucketEncryption",
        "DELETE bucket encryption",
        cleared("encryption"),
        needs="s3:PutEncryptionConfiguration",
    ),
    row("GetBucketWebsite", "GET bucket website", shown(lambda its: its.website, s3_errors.NoSuchWebsiteConfiguration)),
    row("PutBucketWebsite", "PUT bucket website", rules.put_website, body=WebsiteConfiguration),
    row("DeleteBucketWebsite", "DELETE bucket website", cleared("website")),
    row("GetBucketRequestPayment", "GET bucket requestPayment", configuration.get_payer),
    row(
        "PutBucketRequestPayment",
        "PUT bucket requestPayment",
        configuration.put_payer,
        body=requests.RequestPaymentConfiguration,
    ),
    row(
        "GetBucketAccelerateConfiguration",
        "GET bucket accelerate",
        configuration.get_acceleration,
        needs="s3:GetAccelerateConfiguration",
    ),
    row(
        "PutBucketAccelerateConfiguration",
        "PUT bucket accelerate",
        configuration.put_acceleration,
        body=requests.AccelerateConfiguration,
        needs="s3:PutAccelerateConfiguration",
    ),
    row("GetBucketTagging", "GET bucket tagging", configuration.get_tagging),
    row("PutBucketTagging", "PUT bucket tagging", configuration.put_tagging, body=requests.Tagging),
    row("DeleteBucketTagging", "DELETE bucket tagging", cleared("tags"), needs="s3:PutBucketTagging"),
    # -- S3 Control
    row("ListTagsForResource", "GET control", configuration.get_resource_tags, ACCOUNT_ID),
    row("TagResource", "POST control", configuration.tag_resource, ACCOUNT_ID, body=requests.TagResourceRequest),
    row("UntagResource", "DELETE control", configuration.untag_resource, f"{ACCOUNT_ID} ?tagKeys"),
    # -- configurations that S3 has and this server does not
    *_none_of("Analytics", "analytics", "ListBucketAnalyticsConfigurationResult"),
    *_none_of("IntelligentTiering", "intelligent-tiering", "ListBucketIntelligentTieringConfigurationsOutput"),
    *_none_of("Inventory", "inventory", "ListInventoryConfigurationsResult"),
    *_none_of("Metrics", "metrics", "ListMetricsConfigurationsResult"),
    row("GetBucketAbac", "GET bucket abac", _nothing_set("AbacStatus", "<Status>Disabled</Status>")),
    # -- objects
    row("GetObject", "GET object", objects.get, _READ, refuses=(input_policy.ENCRYPTION_OF_READS,)),
    row(
        "HeadObject",
        "HEAD object",
        objects.get,
        _READ,
        refuses=(input_policy.ENCRYPTION_OF_READS,),
        needs="s3:GetObject",
    ),
    row(
        "PutObject",
        "PUT object",
        objects.put,
        f"body content-length if-match if-none-match {_STORED}",
        refuses=(input_policy.APPENDING, input_policy.EVENT_HOLDS, input_policy.OTHER_CHECKSUMS),
    ),
    row(
        "CopyObject",
        "PUT object",
        objects.copy,
        f"if-match if-none-match {_STORED} {_SOURCE} x-amz-checksum-algorithm x-amz-metadata-directive "
        "x-amz-tagging-directive",
        harmless=(input_policy.NO_ANNOTATIONS,),
        refuses=(input_policy.EVENT_HOLDS,),
        given="x-amz-copy-source",
        needs="s3:PutObject",
    ),
    row(
        "PostObject",
        "POST bucket",
        posts.post,
        f"body x-amz-checksum-algorithm {_STORED}",
        refuses=(input_policy.EVENT_HOLDS,),
        needs="s3:PutObject",
    ),
    row(
        "DeleteObject",
        "DELETE object",
        deletes.one,
        f"?versionId if-match x-amz-if-match-last-modified-time x-amz-if-match-size {BYPASS}",
        harmless=(input_policy.MFA,),
    ),
    row(
        "DeleteObjects",
        "POST bucket delete",
        deletes.many,
        BYPASS,
        body=requests.Delete,
        harmless=(input_policy.MFA,),
        needs=OF_EACH,
    ),
    row(
        "GetObjectAttributes",
        "GET object attributes",
        object_attributes.get,
        f"?versionId x-amz-object-attributes x-amz-max-parts x-amz-part-number-marker {_KEY}",
    ),
    row("GetObjectAcl", "GET object acl", amendments.get_acl, "?versionId"),
    row(
        "PutObjectAcl",
        "PUT object acl",
        amendments.put_acl,
        f"?versionId {_GRANTS} x-amz-grant-write",
        body=requests.AccessControlPolicy,
        harmless=(input_policy.DISPLAYED,),
        refuses=(input_policy.GRANTS_BY_MAIL,),
    ),
    row(
        "SelectObjectContent",
        "POST object select",
        by_component("SelectObjectContent"),
        f"body ?versionId {_KEY} Enabled Start End CompressionType JSON/Type JSON/RecordDelimiter "
        "CSV/RecordDelimiter CSV/FieldDelimiter CSV/QuoteCharacter CSV/QuoteEscapeCharacter CSV/QuoteFields "
        "CSV/FileHeaderInfo CSV/Comments CSV/AllowQuotedRecordDelimiter",
        needs="s3:GetObject",
    ),
    row("GetObjectTagging", "GET object tagging", amendments.get_tags, "?versionId"),
    row("PutObjectTagging", "PUT object tagging", amendments.put_tags, "?versionId", body=requests.Tagging),
    row("DeleteObjectTagging", "DELETE object tagging", amendments.delete_tags, "?versionId"),
    # -- object lock
    row(
        "GetObjectLockConfiguration",
        "GET bucket object-lock",
        shown(lambda its: its.object_lock, s3_errors.ObjectLockConfigurationNotFound),
        needs="s3:GetBucketObjectLockConfiguration",
    ),
    row(
        "PutObjectLockConfiguration",
        "PUT bucket object-lock",
        rules.put_object_lock,
        body=ObjectLockConfiguration,
        harmless=(input_policy.LOCK_TOKEN,),
        refuses=(input_policy.DEFAULT_EVENT_HOLD,),
        needs="s3:PutBucketObjectLockConfiguration",
    ),
    row("GetObjectRetention", "GET object retention", locks.get_retention, "?versionId"),
    row(
        "PutObjectRetention",
        "PUT object retention",
        locks.put,
        f"?versionId {BYPASS}",
        body=Retention,
        refuses=(input_policy.EVENT_RETENTION,),
    ),
    row("GetObjectLegalHold", "GET object legal-hold", locks.get_legal_hold, "?versionId"),
    row("PutObjectLegalHold", "PUT object legal-hold", locks.put, "?versionId", body=LegalHold),
    # -- lifecycle, notifications, access logs, replication
    row(
        "GetBucketLifecycleConfiguration",
        "GET bucket lifecycle",
        shown(lambda its: its.lifecycle, s3_errors.NoSuchLifecycleConfiguration, rules.LIFECYCLE_HEADERS),
        needs="s3:GetLifecycleConfiguration",
    ),
    row(
        "PutBucketLifecycleConfiguration",
        "PUT bucket lifecycle",
        rules.put_lifecycle,
        body=LifecycleConfiguration,
        refuses=(input_policy.SMALL_TRANSITIONS,),
        needs="s3:PutLifecycleConfiguration",
    ),
    row("DeleteBucketLifecycle", "DELETE bucket lifecycle", cleared("lifecycle"), needs="s3:PutLifecycleConfiguration"),
    row(
        "RestoreObject",
        "POST object restore",
        amendments.restore,
        "?versionId",
        body=requests.RestoreRequest,
        harmless=(input_policy.RESTORE_TIERS,),
        refuses=(input_policy.RESTORE_QUERIES,),
    ),
    row(
        "GetBucketNotificationConfiguration",
        "GET bucket notification",
        rules.get_notification,
        needs="s3:GetBucketNotification",
    ),
    row(
        "PutBucketNotificationConfiguration",
        "PUT bucket notification",
        rules.put_notification,
        " ".join(
            f"{kind}Configuration/{name}"
            for kind in ("Topic", "Queue", "CloudFunction")
            for name in (kind, "Id", "Event", "Filter/S3Key/FilterRule/Name", "Filter/S3Key/FilterRule/Value")
        ),
        harmless=(input_policy.TEST_EVENTS,),
        refuses=(input_policy.EVENT_BRIDGE,),
        needs="s3:PutBucketNotification",
    ),
    row("GetBucketLogging", "GET bucket logging", rules.get_logging),
    row(
        "PutBucketLogging",
        "PUT bucket logging",
        rules.put_logging,
        body=BucketLoggingStatus,
        refuses=(input_policy.LOG_GRANTS,),
    ),
    row(
        "GetBucketReplication",
        "GET bucket replication",
        shown(lambda its: its.replication, s3_errors.ReplicationConfigurationNotFound),
        needs="s3:GetReplicationConfiguration",
    ),
    row(
        "PutBucketReplication",
        "PUT bucket replication",
        rules.put_replication,
        " ".join(
            path
            for path in xml.paths_in(ReplicationConfiguration)
            if "ObjectSize" not in path and path not in input_policy.MORE_REPLICAS.names
        ),
        harmless=(input_policy.LOCK_TOKEN,),
        refuses=(input_policy.REPLICA_OPTIONS, input_policy.MORE_REPLICAS),
        needs="s3:PutReplicationConfiguration",
    ),
    row(
        "DeleteBucketReplication",
        "DELETE bucket replication",
        cleared("replication"),
        needs="s3:PutReplicationConfiguration",
    ),
    # -- uploads in parts
    row(
        "CreateMultipartUpload",
        "POST object uploads",
        multipart.create,
        f"{_STORED} x-amz-checksum-algorithm x-amz-checksum-type",
        refuses=(input_policy.EVENT_HOLDS,),
        needs="s3:PutObject",
    ),
    row(
        "UploadPart",
        "PUT object uploadId",
        multipart.upload_part,
        f"body content-length ?partNumber ?uploadId {_REPEATED}",
        refuses=(input_policy.OTHER_CHECKSUMS,),
        needs="s3:PutObject",
    ),
    row(
        "UploadPartCopy",
        "PUT object uploadId",
        multipart.copy_part,
        f"?partNumber ?uploadId {_SOURCE} x-amz-copy-source-range {_REPEATED}",
        given="x-amz-copy-source",
        needs="s3:PutObject",
    ),
    row(
        "CompleteMultipartUpload",
        "POST object uploadId",
        multipart.complete,
        f"?uploadId x-amz-checksum-type x-amz-mp-object-size if-match if-none-match {_REPEATED}",
        body=requests.CompleteMultipartUpload,
        refuses=(input_policy.OTHER_CHECKSUMS, input_policy.OTHER_PART_CHECKSUMS),
        needs="s3:PutObject",
    ),
    row(
        "ListParts",
        "GET object uploadId",
        multipart.list_parts,
        f"?max-parts ?part-number-marker ?uploadId {_KEY}",
        needs="s3:ListMultipartUploadParts",
    ),
    row("AbortMultipartUpload", "DELETE object uploadId", multipart.abort, "?uploadId x-amz-if-match-initiated-time"),
)


_AT: Final[dict[Selector, tuple[S3Operation, ...]]] = {
    row.place: tuple(
        sorted((other for other in OPERATIONS if other.place == row.place), key=lambda other: not other.given)
    )
    for row in OPERATIONS
}
_NOT_OFFERED: Final = frozenset((
    "annotation", "append", "encryptionConfiguration",
    "metadataAnnotationTable", "metadataConfiguration", "metadataInventoryTable", "metadataJournalTable",
    "metadataTable", "partNumber", "renameObject", "session", "torrent",
))  # fmt: skip
SUB_RESOURCES: Final = _NOT_OFFERED | {sub_resource for _, _, sub_resource in _AT if sub_resource}
"""All arguments that select an operation of S3, whether it is offered here or not."""
_NOT_ALONE: Final = frozenset({"partNumber"})
"""Arguments that do not select a sub-resource by themselves."""


def operation_of(
    request: Request, about: S3Resource, headers: Mapping[str, str], arguments: Mapping[str, str]
) -> S3Operation:
    """Return the S3 operation that a request selects by its method, its target `about`, its query and its headers.

    Raises:
        NotImplementedByS3: The sub-resource is not offered with this method, or several are named.
        MethodNotAllowed: No sub-resource is named, and the target does not support the method.
    """
    for row in _AT[_place(request, about, arguments)]:
        if not row.given or row.given in headers or (row.given[0] == "?" and row.given[1:] in arguments):
            return row
    raise AssertionError(request.path)


def _place(request: Request, about: S3Resource, arguments: Mapping[str, str]) -> Selector:
    level = "service" if about.bucket is None else "bucket" if about.key is None else "object"
    if control.is_request(request.path, request.headers):
        level = control.LEVEL
    named = []
    if arguments:
        given = (arguments.keys() & SUB_RESOURCES) | bare_names(request.query)
        named = sorted(given.difference(_NOT_ALONE))
    sub_resource = named[0] if named else ""
    place = (request.method, level, sub_resource)
    if len(named) <= 1 and place in _AT:
        return place
    if sub_resource:
        message = f"{NotImplementedByS3.message} ({request.method} ?{'&'.join(named)})"
        raise NotImplementedByS3(message[:300])
    raise MethodNotAllowed(Method=request.method, ResourceType=level.upper())
