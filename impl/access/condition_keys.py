"""The condition keys of policies: the type of each, and the actions that it applies to. Pure.

The policy parser, the request context (`policy_conditions.py`) and `docs/reference/condition-keys.md` all read this
table. Sources: AWS's Service Authorization Reference, and "AWS global condition context keys" in the IAM User Guide.
"""

import re
from enum import Enum
from typing import Final, NamedTuple

from impl.access.names import ON_STORED, ON_VERSIONS
from impl.base.memoize import memoize


class KeyType(Enum):
    """The data type of a condition key.

    Each member's value lists the families of operators that can compare the type. `Null` works with every type.
    """

    STRING = ("String",)
    ARN = ("Arn", "String")
    BOOL = ("Bool", "String")
    NUMERIC = ("Numeric", "String")
    DATE = ("Date",)
    EPOCH = ("Date", "Numeric")
    IP_ADDRESS = ("IpAddress",)
    ANY = ("String", "Arn", "Bool", "Numeric", "Date", "IpAddress", "Binary")
    """The type of tags and token claims, which any operator can compare because their author chooses the format."""


class ConditionKey(NamedTuple):
    """The definition of a key that policy conditions can test, such as `aws:SourceIp`.

    Attributes:
        name: The key's name. If it ends in a slash, policies append the name of a tag.
        actions: The actions with which a policy may use the key. Each is a full name, `service:*` or `*`.
        only_set_for: The actions for which this server can give the key a value, or None for all of `actions`.
        parameter: The S3 header that supplies the value, or the query argument with a leading `?`.
        from_upload: Whether the later requests of a multipart upload inherit the value from the first request.
        is_list: Whether the key can have several values in one request.
    """

    name: str
    type: KeyType
    actions: tuple[str, ...]
    meaning: str
    only_set_for: tuple[str, ...] | None = None
    parameter: str = ""
    from_upload: bool = False
    is_list: bool = False

    @property
    def set_for(self) -> tuple[str, ...]:
        """The actions for which this server can give the condition key a value."""
        return self.actions if self.only_set_for is None else self.only_set_for


SERVICES: Final = frozenset({"admin", "iam", "iceberg", "s3", "sts"})
"""The services whose actions this server checks."""
SESSION_CLAIMS: Final = ("sub", "aud", "amr", "email", "preferred_username", "groups")
"""The claims of an OpenID token that its session keeps. A trust policy sees all claims."""
COPY_SOURCE: Final = "s3:x-amz-copy-source"
EXISTING_TAG: Final = "s3:existingobjecttag/"
REQUESTED_TAG: Final = "s3:requestobjecttag"
VARYING: Final = ("s3:if-match", "s3:versionid", EXISTING_TAG)
"""The condition keys, and prefixes of keys, whose values may differ between the objects of one request."""

_STRING, _ARN, _BOOL, _NUMERIC, _DATE, _EPOCH, _IP_ADDRESS, _ANY = KeyType
_ALL: Final = ("*",)
_S3: Final = ("s3:*",)
_PUT: Final = ("s3:PutObject",)
_WRITES: Final = (
    *_PUT, "s3:PutObjectAcl", "s3:PutObjectTagging", "s3:PutObjectRetention", "s3:PutObjectLegalHold",
    "s3:ReplicateObject",
)  # fmt: skip
"""The permissions that one write of an object may need. All are checked with the parameters of that write."""
_CREATE: Final = (
    "s3:CreateBucket", "s3:PutBucketAcl", "s3:PutBucketOwnershipControls", "s3:PutBucketObjectLockConfiguration",
    "s3:PutBucketVersioning", "s3:TagResource",
)  # fmt: skip
"""The permissions that the creation of a bucket may need. All are checked with the parameters of that request."""
_SET_ACL: Final = (*_WRITES, "s3:PutObjectVersionAcl", "s3:CreateBucket", "s3:PutBucketAcl")
_TAG_OBJECT: Final = (*_WRITES, "s3:PutObjectVersionTagging")
_LIST: Final = ("s3:ListBucket", "s3:ListBucketVersions")
_LIST_ANY: Final = (*_LIST, "s3:ListBucketMultipartUploads")
_WEB: Final = ("sts:AssumeRoleWithWebIdentity", "sts:TagSession", "sts:SetSourceIdentity")
_ASSUME: Final = ("sts:AssumeRole", *_WEB)
_TAGGED: Final = ("User", "Role", "Policy", "OpenIDConnectProvider")
_TAG: Final = (
    "s3:CreateBucket", "s3:TagResource", *(f"iam:{verb}{kind}" for verb in ("Create", "Tag") for kind in _TAGGED),
    *_ASSUME, "sts:GetFederationToken",
)  # fmt: skip
_UNTAG: Final = ("s3:UntagResource", *(f"iam:Untag{kind}" for kind in _TAGGED))
_ATTACH: Final = tuple(f"iam:{verb}{kind}Policy" for verb in ("Attach", "Detach") for kind in ("User", "Group", "Role"))


def _parameter(name: str, actions: tuple[str, ...], type_: KeyType = _STRING) -> ConditionKey:
    return ConditionKey(f"s3:{name.removeprefix('?')}", type_, actions, f"`{name}`", parameter=name)


def _stored(header: str, actions: tuple[str, ...] = _WRITES, type_: KeyType = _STRING) -> ConditionKey:
    name = header.replace("x-amz-object-lock", "object-lock")
    return ConditionKey(f"s3:{name}", type_, actions, f"`{header}`", parameter=header, from_upload=True)


def _never_set(why: str, type_: KeyType, names: str, actions: tuple[str, ...] = _ALL) -> list[ConditionKey]:
    return [ConditionKey(name, type_, actions, why, only_set_for=()) for name in names.split()]


_NO_VPC: Final = "there are no VPCs"
_NO_EC2: Final = "no request comes from an AWS compute service"
_NO_ORGANISATION: Final = "there are no organisations"
_NO_ACCESS_POINT: Final = "there are no access points or access grants"
_NO_FEATURE: Final = "that feature is not offered"

KEYS: Final = (
    # -- the request and its connection
    ConditionKey("aws:CurrentTime", _DATE, _ALL, "the node's time"),
    ConditionKey("aws:EpochTime", _EPOCH, _ALL, "the node's time, in seconds since 1970"),
    ConditionKey("aws:RequestedRegion", _STRING, _ALL, "the cluster's `s3.region`"),
    ConditionKey("aws:SourceIp", _IP_ADDRESS, _ALL, "the client's address; absent in background jobs"),
    ConditionKey("aws:SecureTransport", _BOOL, _ALL, "whether the client uses TLS; true in background jobs"),
    ConditionKey("s3:TlsVersion", _NUMERIC, _S3, "such as 1.3; absent without TLS, and behind a trusted proxy"),
    ConditionKey("aws:Referer", _STRING, _ALL, "`referer`"),
    ConditionKey("aws:UserAgent", _STRING, _ALL, "`user-agent`"),
    ConditionKey(
        "aws:ViaAWSService", _BOOL, _ALL, "true if a background job, such as table maintenance, uses the caller's key"
    ),
    # -- the signature
    ConditionKey("s3:authType", _STRING, _S3, "`REST-HEADER`, `REST-QUERY-STRING`, `POST`, `BEARER` or `SIMPLE`"),
    ConditionKey("s3:signatureversion", _STRING, _S3, "`AWS4-HMAC-SHA256`, or `AWS` for version 2"),
    ConditionKey(
        "s3:signatureAge", _NUMERIC, _S3, "milliseconds since a URL or form was signed; for version 2, since 1970"
    ),
    ConditionKey(
        "s3:x-amz-content-sha256", _STRING, _S3, "as declared; `UNSIGNED-PAYLOAD` if a caller with a key declares none"
    ),
    # -- the principal
    ConditionKey("aws:PrincipalAccount", _STRING, _ALL, "the id of the caller's account, or `anonymous`"),
    ConditionKey("aws:PrincipalArn", _ARN, _ALL, "the ARN of the caller's account, user or role"),
    ConditionKey(
        "aws:PrincipalType", _STRING, _ALL, "`Account`, `User`, `AssumedRole`, `FederatedUser` or `Anonymous`"
    ),
    ConditionKey("aws:PrincipalTag/", _ANY, _ALL, "a tag of the user, role or session"),
    ConditionKey("aws:userid", _STRING, _ALL, "the caller's unique id"),
    ConditionKey("aws:username", _STRING, _ALL, "the name of the user or account"),
    ConditionKey("aws:FederatedProvider", _ARN, _ALL, "the OpenID Connect provider of the session"),
    ConditionKey("aws:SourceIdentity", _STRING, _ALL, "the source identity of the session"),
    ConditionKey("aws:TokenIssueTime", _DATE, _ALL, "when the session began"),
    ConditionKey("aws:MultiFactorAuthPresent", _BOOL, _ALL, "false for sessions, otherwise absent"),
    ConditionKey(
        "aws:PrincipalIsAWSService", _BOOL, _ALL, "true for the delivery of access logs; absent for anonymous callers"
    ),
    ConditionKey("aws:PrincipalServiceName", _STRING, _ALL, "for access logs, `logging.s3.amazonaws.com`", _PUT),
    ConditionKey("aws:PrincipalServiceNamesList", _STRING, _ALL, "the service's name", _PUT, is_list=True),
    ConditionKey("aws:SourceArn", _ARN, _ALL, "for access logs, the ARN of the logged bucket", _PUT),
    ConditionKey("aws:SourceAccount", _STRING, _ALL, "for access logs, the logged bucket's account id", _PUT),
    # -- the resource
    ConditionKey("aws:ResourceAccount", _STRING, _ALL, "the id of the account that owns the resource"),
    ConditionKey("s3:ResourceAccount", _STRING, _S3, "the id of the account that owns the resource"),
    ConditionKey(
        "aws:ResourceTag/", _ANY, _ALL, "a tag of an IAM entity or in the catalog", ("iam:*", "iceberg:*", *_ASSUME)
    ),
    ConditionKey("iam:ResourceTag/", _ANY, ("iam:*", *_ASSUME), "a tag of an IAM entity"),
    ConditionKey("s3:ExistingObjectTag/", _ANY, tuple(sorted(ON_STORED)), "a tag of the stored object"),
    ConditionKey("s3:versionid", _STRING, tuple(sorted(ON_VERSIONS)), "the version that the request names"),
    # -- the parameters of S3
    _parameter("?prefix", _LIST_ANY),
    _parameter("?delimiter", _LIST_ANY),
    _parameter("?max-keys", _LIST, _NUMERIC),
    _parameter("if-match", (*_WRITES, "s3:DeleteObject")),
    _parameter("if-none-match", _WRITES),
    _parameter("x-amz-copy-source", _WRITES),
    _parameter("x-amz-metadata-directive", _WRITES),
    ConditionKey(
        "s3:ObjectCreationOperation", _BOOL, _WRITES, "false when a multipart upload begins or gets a part, else true"
    ),
    _stored("x-amz-acl", _SET_ACL),
    *(_stored(f"x-amz-grant-{name}", _SET_ACL) for name in ("full-control", "read", "read-acp", "write", "write-acp")),
    _stored("x-amz-server-side-encryption"),
    _stored("x-amz-server-side-encryption-aws-kms-key-id", type_=_ARN),
    _stored("x-amz-server-side-encryption-customer-algorithm"),
    _stored("x-amz-storage-class"),
    _stored("x-amz-website-redirect-location"),
    _stored("x-amz-object-lock-mode"),
    _stored("x-amz-object-lock-legal-hold"),
    _stored("x-amz-object-lock-retain-until-date", type_=_DATE),
    ConditionKey(
        "s3:object-lock-remaining-retention-days", _NUMERIC, _WRITES, "retention days, rounded up", from_upload=True
    ),
    ConditionKey("s3:RequestObjectTag/", _ANY, _TAG_OBJECT, "a tag that the object gets", from_upload=True),
    ConditionKey(
        "s3:RequestObjectTagKeys", _STRING, _TAG_OBJECT, "the names of the new tags", from_upload=True, is_list=True
    ),
    _parameter("x-amz-object-ownership", _CREATE),
    _parameter("x-amz-bucket-namespace", _CREATE),
    ConditionKey("s3:locationconstraint", _STRING, _CREATE, "`LocationConstraint` of a new bucket"),
    # -- the parameters of IAM and STS, and the tags of buckets
    ConditionKey("aws:RequestTag/", _ANY, _TAG, "a tag that the request sets"),
    ConditionKey(
        "aws:TagKeys", _STRING, (*_TAG, *_UNTAG), "the names of the tags that are set or removed", is_list=True
    ),
    ConditionKey(
        "iam:PermissionsBoundary", _ARN, ("iam:*",), "the boundary that is set, else that of the user or role"
    ),
    ConditionKey("iam:PolicyARN", _ARN, _ATTACH, "the policy that is attached or detached"),
    ConditionKey("iam:PassedToService", _STRING, ("iam:PassRole",), "for replication, `s3.amazonaws.com`"),
    ConditionKey("iam:AssociatedResourceArn", _ARN, ("iam:PassRole",), "the bucket that is replicated"),
    ConditionKey("sts:DurationSeconds", _NUMERIC, _ASSUME, "`DurationSeconds`"),
    ConditionKey(
        "sts:ExternalId", _STRING, ("sts:AssumeRole", "sts:TagSession", "sts:SetSourceIdentity"), "`ExternalId`"
    ),
    ConditionKey("sts:RoleSessionName", _STRING, _ASSUME, "`RoleSessionName`"),
    ConditionKey("sts:SourceIdentity", _STRING, _ASSUME, "the source identity of the new session"),
    ConditionKey("sts:TransitiveTagKeys", _STRING, _ASSUME, "the new session's transitive tag names", is_list=True),
    # -- what AWS has and this server does not
    *_never_set(_NO_VPC, _STRING, "aws:SourceVpc aws:SourceVpce aws:VpceAccount aws:VpceOrgID aws:VpceOrgPaths"),
    *_never_set(_NO_VPC, _ARN, "aws:SourceVpcArn"),
    *_never_set(_NO_VPC, _IP_ADDRESS, "aws:VpcSourceIp"),
    *_never_set(_NO_EC2, _STRING, "aws:Ec2InstanceSourceVpc"),
    *_never_set(_NO_EC2, _IP_ADDRESS, "aws:Ec2InstanceSourcePrivateIPv4"),
    *_never_set(_NO_EC2, _ARN, "ec2:SourceInstanceARN lambda:SourceFunctionArn"),
    *_never_set(_NO_ORGANISATION, _STRING, "aws:PrincipalOrgID aws:ResourceOrgID aws:SourceOrgID"),
    *_never_set(_NO_ORGANISATION, _STRING, "aws:PrincipalOrgPaths aws:ResourceOrgPaths aws:SourceOrgPaths"),
    *_never_set(_NO_ORGANISATION, _BOOL, "aws:AssumedRoot"),
    *_never_set("there is no MFA", _NUMERIC, "aws:MultiFactorAuthAge"),
    *_never_set("no AWS service forwards requests", _STRING, "aws:CalledVia aws:CalledViaFirst aws:CalledViaLast"),
    *_never_set(_NO_ACCESS_POINT, _STRING, "s3:AccessPointNetworkOrigin s3:DataAccessPointAccount", _S3),
    *_never_set(_NO_ACCESS_POINT, _ARN, "s3:DataAccessPointArn s3:AccessGrantsInstanceArn", _S3),
    *_never_set(_NO_ACCESS_POINT, _ANY, "s3:AccessPointTag/", _S3),
    *_never_set("access control by the tags of buckets (ABAC) is disabled", _ANY, "s3:BucketTag/", _S3),
    *_never_set(_NO_FEATURE, _STRING, "s3:InventoryAccessibleOptionalFields", ("s3:PutInventoryConfiguration",)),
    *_never_set(_NO_FEATURE, _STRING, "aws:SourceOwner iam:AWSServiceName sts:AWSServiceName"),
)
FROM_UPLOAD: Final = tuple(key.name.lower() for key in KEYS if key.from_upload)
"""The condition keys, and prefixes of keys, that later requests of a multipart upload inherit from the first."""
TOKEN_CLAIM: Final = ConditionKey("ISSUER:CLAIM", _ANY, _WEB, "a claim that only trust policies see")
_SESSION_CLAIM: Final = ConditionKey("ISSUER:CLAIM", _ANY, _ALL, "one of SESSION_CLAIMS")
_FOREIGN: Final = ConditionKey(
    "SERVICE:KEY", _ANY, ("its-own-service:*", "sts:AssumeRoleWithSAML"), "a key of another service"
)
_BY_NAME: Final = {key.name.lower(): key for key in KEYS}


def find(name: str) -> ConditionKey | None:
    """Return the definition of a condition key, ignoring case, or None if the name is invalid.

    OpenID issuers and other AWS services define their own keys, so any such name gets a generic definition.
    """
    name = name.lower()
    start, slash, tag = name.partition("/")
    service, _, rest = name.partition(":")
    if start + slash in _BY_NAME:
        return _BY_NAME[start + slash] if tag or not slash else None
    if service == "aws" or service in SERVICES or not rest:
        return None
    issuer, _, claim = name.rpartition(":")
    if re.search(r"[./]|:[0-9]|^localhost$", issuer):  # unlike a service's name, a URL has a dot, a path or a port
        return _SESSION_CLAIM if claim in SESSION_CLAIMS else TOKEN_CLAIM
    return _FOREIGN


@memoize()
def is_set_for(name: str, action: str) -> bool:
    """Return whether the named condition key can have a value when this action is checked."""
    key, action = find(name), action.lower()
    return key is not None and not {"*", f"{action.partition(':')[0]}:*", action}.isdisjoint(
        map(str.lower, key.set_for)
    )
