"""Parsing of ACLs from canned names, grant headers and XML documents, and the check that a bucket allows them."""

import re
from collections.abc import Iterable, Mapping
from typing import Final, get_args

import msgspec

from impl.access.acl import (
    CANNED,
    FULL_CONTROL,
    GROUPS,
    OWNER,
    PERMISSIONS,
    PRIVATE,
    PUBLIC_READ,
    Acl,
    Grant,
    Ownership,
)
from impl.access.names import canonical_user_id
from impl.api.s3.wire import xml
from impl.api.s3.wire.requests import AccessControlPolicy, Grantee, Owner, PolicyGrant
from impl.base.s3_errors import (
    AccessControlListNotSupported,
    AccessDenied,
    InvalidArgument,
    InvalidBucketAclWithBlockPublicAccessError,
    InvalidBucketAclWithObjectOwnership,
    InvalidRequest,
    MalformedACLError,
    MissingSecurityHeader,
    UnexpectedContent,
    UnresolvableGrantByEmailAddress,
)
from impl.services.rules.bucket import Bucket

GRANTS_MAX: Final = 100
OWNERSHIP: Final = "x-amz-object-ownership"
_CANNED: Final = "x-amz-acl"
_GRANTS: Final = {f"x-amz-grant-{permission.lower().replace('_', '-')}": permission for permission in PERMISSIONS}
HEADERS: Final = (_CANNED, *_GRANTS)
_HANDED_OVER: Final = "bucket-owner-full-control"
_TO_BUCKET_OWNER: Final = {_HANDED_OVER: FULL_CONTROL, "bucket-owner-read": "READ"}
_GRANTEE: Final = re.compile(r'\s*(?:id|uri|emailaddress)\s*=\s*"?([^"\s]+)"?\s*', re.IGNORECASE)
_CANONICAL_ID: Final = re.compile("[0-9a-f]{64}")


def of_new_bucket(headers: Mapping[str, str], bucket: Bucket) -> Bucket:
    """Return the bucket with the ACL and the ownership controls that the headers of CreateBucket ask for.

    Invalid or contradictory headers raise an S3 error with status 400. So does a public ACL, which new buckets block.
    """
    ownership = headers.get(OWNERSHIP, "")
    if ownership not in get_args(Ownership):
        raise InvalidArgument(f"Invalid {OWNERSHIP} header: {ownership[:80]}", ArgumentName=OWNERSHIP)
    bucket = with_ownership(msgspec.structs.replace(bucket, acl=_in_headers(headers, bucket, "")), ownership)
    if bucket.acl.is_public:
        raise InvalidBucketAclWithBlockPublicAccessError()
    return bucket


def with_ownership(bucket: Bucket, ownership: str) -> Bucket:
    """Return a copy of the bucket with the given ownership controls, such as "BucketOwnerEnforced".

    Raises:
        InvalidBucketAclWithObjectOwnership: The setting disables ACLs, but the bucket's ACL grants access to others.
    """
    bucket = bucket.with_documents(ownership=ownership)
    if not bucket.has_acls and any(grant.grantee != OWNER for grant in bucket.acl.grants):
        raise InvalidBucketAclWithObjectOwnership()
    return bucket


def of_new_object(headers: Mapping[str, str], bucket: Bucket, account: str) -> Acl:
    """Return the ACL, including the owner, of an object that `account` writes with these request headers.

    Raises:
        AccessControlListNotSupported: The ACL is not private, and the bucket's ACLs are disabled.
        AccessDenied: The ACL is public, and the bucket blocks public ACLs.
        S3Error: The headers are malformed (status 400).
    """
    acl = _in_headers(headers, bucket, bucket.writer_of(account, is_handed_over=headers.get(_CANNED) == _HANDED_OVER))
    return acl if acl == PRIVATE else _allowed(acl, bucket)


def requested(headers: Mapping[str, str], document: bytes, bucket: Bucket, writer: str = "") -> Acl:
    """Return the ACL that a PutBucketAcl or PutObjectAcl gives, either in its headers or in its XML body.

    `writer` is the account that owns the object, or "" for the bucket's owner.

    Raises:
        AccessControlListNotSupported: The bucket's ACLs are disabled.
        AccessDenied: The ACL is public and the bucket blocks that, or it names another owner.
        S3Error: The ACL is malformed, missing, or given in both ways (status 400).
    """
    if any(header in headers for header in HEADERS):
        if document:
            raise UnexpectedContent()
        return _allowed(_in_headers(headers, bucket, writer), bucket)
    if not document:
        raise MissingSecurityHeader(MissingHeaderName=_CANNED)
    policy = xml.read(document, AccessControlPolicy)
    grants = [Grant(each.grantee.name, each.permission) for each in policy.grants]
    if policy.owner is not None and policy.owner.id != canonical_user_id(writer or bucket.owner):
        raise AccessDenied("Access Denied: an ACL cannot change the owner")
    return _allowed(_of_grants(grants, bucket, writer), bucket)


def policy_of(owner: Owner, acl: Acl) -> AccessControlPolicy:
    """Return an ACL as the AccessControlPolicy document that GetBucketAcl and GetObjectAcl send."""
    known = {group: Grantee("Group", uri=group) for group in GROUPS}
    known[OWNER] = Grantee("CanonicalUser", owner.id, owner.display_name)
    grants = (
        PolicyGrant(known.get(each.grantee) or Grantee("CanonicalUser", each.grantee), each.permission)
        for each in acl.grants
    )
    return AccessControlPolicy(owner=owner, grants=tuple(grants))


def _allowed(acl: Acl, bucket: Bucket) -> Acl:
    if not bucket.has_acls:
        raise AccessControlListNotSupported()
    if acl.is_public and bucket.blocked.block_public_acls:
        raise AccessDenied("Access Denied: public ACLs are blocked by the bucket's BlockPublicAcls setting")
    return acl


def _in_headers(headers: Mapping[str, str], bucket: Bucket, writer: str) -> Acl:
    grants = [
        Grant(_grantee(text, header), permission)
        for header, permission in _GRANTS.items()
        if header in headers
        for text in headers[header].split(",")
    ]
    if grants and _CANNED in headers:
        raise InvalidRequest("Specifying both Canned ACLs and Header Grants is not allowed")
    if grants:
        return _of_grants(grants, bucket, writer)
    name = headers.get(_CANNED, "private")
    if name in _TO_BUCKET_OWNER:
        grant = Grant(canonical_user_id(bucket.owner), _TO_BUCKET_OWNER[name])
        return Acl((*PRIVATE.grants, grant), writer) if writer else PRIVATE
    if name not in CANNED:
        known = ", ".join((*CANNED, *_TO_BUCKET_OWNER))
        raise InvalidArgument(f"{_CANNED} must be one of {known}", ArgumentName=_CANNED, ArgumentValue=name[:200])
    return Acl(CANNED[name].grants, writer)


def _grantee(text: str, header: str) -> str:
    if (match := _GRANTEE.fullmatch(text)) is None:
        raise InvalidArgument('Name each grantee as id="..." or uri="..."', ArgumentName=header)
    return match[1]


def _of_grants(given: Iterable[Grant], bucket: Bucket, writer: str) -> Acl:
    grants, owner_id = tuple(dict.fromkeys(given)), canonical_user_id(writer or bucket.owner)
    if len(grants) > GRANTS_MAX or any(grant.permission not in PERMISSIONS for grant in grants):
        raise MalformedACLError(f"An ACL has up to {GRANTS_MAX} grants, each of one of {', '.join(PERMISSIONS)}")
    for grant in grants:
        if "@" in grant.grantee:
            raise UnresolvableGrantByEmailAddress()
        if grant.grantee not in GROUPS and not _CANONICAL_ID.fullmatch(grant.grantee):
            raise InvalidArgument(
                "A grantee is a canonical user id or a group's URI", ArgumentValue=grant.grantee[:200]
            )
    grants = tuple(Grant(OWNER, one.permission) if one.grantee == owner_id else one for one in grants)
    # the origin keeps only this ACL, and recognises it by its canned name
    return Acl(PUBLIC_READ.grants if set(grants) == set(PUBLIC_READ.grants) else grants, writer)
