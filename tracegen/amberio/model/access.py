"""The model of authorization for buckets and objects (docs/operate/security.md#accounts-and-keys).

It covers policies, ACLs, object ownership and the public access block.
"""

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import parse_qsl

from tracegen.amberio.model.patterns import ANY, Unordered
from tracegen.amberio.model.policies import EXISTING_TAG, is_public
from tracegen.amberio.model.principals import DENIED, bound, canonical_id, principal_of
from tracegen.amberio.model.request import Check, Request
from tracegen.amberio.model.state import Bucket, Grants, Version
from tracegen.amberio.model.steps import ANONYMOUS, Document, Moment

S3_ARN: Final = "arn:aws:s3:::"
ALL_USERS: Final = "http://acs.amazonaws.com/groups/global/AllUsers"
AUTHENTICATED: Final = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers"
NEW_OBJECT: Final = Version(modified=Moment(0))
"""The placeholder to pass to `is_allowed` for a version that the request has yet to write."""
OWNER: Final = "owner"
"""The grantee that stands for the current owner of a bucket or object, even after a change of owner."""
PRIVATE: Final[Grants] = frozenset({(OWNER, "FULL_CONTROL")})
CANNED: Final = {
    "private": (),
    "public-read": ((ALL_USERS, "READ"),),
    "public-read-write": ((ALL_USERS, "READ"), (ALL_USERS, "WRITE")),
    "authenticated-read": ((AUTHENTICATED, "READ"),),
    "bucket-owner-full-control": (),
}
GRANT_HEADERS: Final = {
    "GrantRead": "READ",
    "GrantReadACP": "READ_ACP",
    "GrantWriteACP": "WRITE_ACP",
    "GrantFullControl": "FULL_CONTROL",
    "GrantWrite": "WRITE",
}

# "Mapping of ACL permissions and access policy permissions", Amazon S3 User Guide
_BY_BUCKET_ACL: Final = {
    "READ": ("s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads"),
    "WRITE": ("s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"),
    "READ_ACP": ("s3:GetBucketAcl",),
    "WRITE_ACP": ("s3:PutBucketAcl",),
}
_BY_OBJECT_ACL: Final = {
    "READ": ("s3:GetObject", "s3:GetObjectVersion"),
    "READ_ACP": ("s3:GetObjectAcl", "s3:GetObjectVersionAcl"),
    "WRITE_ACP": ("s3:PutObjectAcl", "s3:PutObjectVersionAcl"),
}
_CONDITION_KEYS: Final = {
    "Prefix": "s3:prefix",
    "Delimiter": "s3:delimiter",
    "MaxKeys": "s3:max-keys",
    "VersionId": "s3:versionid",
    "ACL": "s3:x-amz-acl",
    "ServerSideEncryption": "s3:x-amz-server-side-encryption",
    "SSEKMSKeyId": "s3:x-amz-server-side-encryption-aws-kms-key-id",
    "StorageClass": "s3:x-amz-storage-class",
    "MetadataDirective": "s3:x-amz-metadata-directive",
    "ObjectLockMode": "s3:object-lock-mode",
    "ObjectLockLegalHoldStatus": "s3:object-lock-legal-hold",
}


def bucket_of(request: Request, name: str = "") -> Bucket:
    """Authenticate a request, and return its bucket, or the bucket `name` if that is given.

    Policies and ACLs are not checked; see `authorized_bucket`.

    Raises:
        Refusal: The credentials are invalid, the bucket is missing or does not have the expected owner, or the caller
            must pay for the request and has not agreed to.
    """
    account = principal_of(request).account
    bucket = request.state.buckets.get(name or request["Bucket"])
    request.check(bucket or account != ANONYMOUS, DENIED)
    bucket = request.require(bucket, "404 NoSuchBucket")
    request.require(request["ExpectedBucketOwner"] in (None, bucket.owner), DENIED)
    if request.step.api == "s3":
        require_payment(request, bucket)
    return bucket


def authorized_bucket(request: Request, action: str, key: str | None = None) -> Bucket:
    """Return the request's bucket after authorizing an IAM action on it, or on its object `key`.

    Raises:
        Refusal: The action is denied, or `bucket_of` refuses the request.
    """
    bucket = bucket_of(request)
    request.require(is_allowed(request, action, bucket, key), DENIED)
    return bucket


def is_allowed(
    request: Request,
    action: str,
    bucket: Bucket,
    key: str | None = None,
    version: Version | None = None,
    keys: Document | None = None,
) -> bool:
    """Return whether policies and ACLs allow the request's caller an IAM action, such as "s3:GetObject".

    Args:
        key: The object's key, or None if the resource is the bucket itself.
        version: The version whose ACL and tags are consulted. If it is None, a condition on existing tags holds in a
            Deny statement and fails in an Allow statement.
        keys: The values of condition keys by name, to use instead of `condition_keys(request)`.

    Raises:
        Refusal: The caller's credentials are invalid.
    """
    principal, policy = principal_of(request), bucket.settings.get("policy")
    if principal.account == bucket.owner and not principal.arns and action.endswith("BucketPolicy"):
        policy = None  # or it could lock its owner out
    if policy and principal.account != bucket.owner and blocks(bucket, "RestrictPublicBuckets") and is_public(policy):
        policy = {"Statement": [each for each in policy["Statement"] if each["Effect"] == "Deny"]}
    if bucket.origin and version is not NEW_OBJECT:  # the cache does not know its tags
        version = None
    existing = {EXISTING_TAG + name: value for name, value in (version.tags if version else {"": ""}).items()}
    keys = {**(condition_keys(request) if keys is None else keys), **existing}
    may_act = principal.may(
        action,
        f"{S3_ARN}{bucket.name}" if key is None else f"{S3_ARN}{bucket.name}/{key}",
        bucket.owner,
        keys,
        policy=policy and bound(policy, bucket.bindings),
        is_granted=_is_granted(principal.account, action, bucket, version),
    )
    request.checked.append(Check(action, keys, may_act))
    return may_act


def condition_keys(request: Request, inherited_tags: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Return the IAM condition keys that a request's parameters set (docs/reference/condition-keys.md).

    Policies see what was sent, which includes the `wrong` parameters of an invalid request (rules/invalid.py).

    Args:
        inherited_tags: The tags that a copy takes from its source. They count instead of the request's own tags.
    """
    sent = {**request.step.parameters, **(request["wrong"] or {})}
    keys = {key: sent[name] for name, key in _CONDITION_KEYS.items() if name in sent}
    keys |= own_keys(request)
    for document, field, key in (("Retention", "Mode", "mode"), ("LegalHold", "Status", "legal-hold")):
        if request[document]:
            keys[f"s3:object-lock-{key}"] = request[document][field]
    if tags := inherited_tags or requested_tags(request):
        keys |= {f"s3:RequestObjectTag/{name}": value for name, value in tags.items()}
        keys["s3:RequestObjectTagKeys"] = list(tags)
    return keys


def own_keys(request: Request) -> dict[str, Any]:
    """Return the condition keys of a write that the later requests of a multipart upload do not inherit."""
    keys = {"s3:if-none-match": "*"} if request["IfNoneMatch"] == "*" else {}
    if source := request["CopySource"]:
        keys |= {"s3:x-amz-copy-source": "{Bucket}/{Key}".format_map(source), "s3:versionid": source.get("VersionId")}
    return keys


def requested_tags(request: Request) -> dict[str, str]:
    """Return the tags in a request's `Tagging` header or body, as values by tag name."""
    if isinstance(tagging := request["Tagging"] or "", str):
        return dict(parse_qsl(tagging, keep_blank_values=True))
    return {tag["Key"]: tag["Value"] for tag in tagging["TagSet"]}


def tag_set(tags: Mapping[str, str]) -> list[Document]:
    """Convert tags to the list form of AWS's APIs: `[{"Key": name, "Value": value}, ...]`."""
    return [{"Key": name, "Value": value} for name, value in tags.items()]


def require_payment(request: Request, bucket: Bucket) -> None:
    """Refuse a request to a Requester Pays bucket if its caller must agree to pay, and has not."""
    if bucket.settings.get("requestPayment") == {"Payer": "Requester"}:
        principal = principal_of(request)
        is_exempt = principal.account == bucket.owner or principal.is_root
        request.require(is_exempt or (request["RequestPayer"] and principal.account != ANONYMOUS), DENIED)


def new_bucket(name: str, owner: str, created: Moment) -> Bucket:
    """Return a bucket as it is created by any means: with all public access blocked."""
    settings = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
    return Bucket(name, owner, created, settings={"publicAccessBlock": dict.fromkeys(settings, True)})


def blocks(bucket: Bucket, setting: str) -> bool:
    """Return whether a setting of the bucket's public access block, such as "BlockPublicAcls", is on."""
    return bool(bucket.settings.get("publicAccessBlock", {}).get(setting))


def ownership(bucket: Bucket) -> str:
    """Return the bucket's Object Ownership setting, such as "BucketOwnerEnforced", or "" if it has none."""
    controls = bucket.settings.get("ownershipControls")
    return controls["Rules"][0]["ObjectOwnership"] if controls else ""


def requested_grants(request: Request, bucket: Bucket, owner: str) -> Grants | None:
    """Return the ACL that a request sets on a bucket or object of the account `owner`.

    The result is None if the request sets no ACL, or the private one. AccessDenied is recorded in the request if the
    ACL names another owner, or is public while the bucket blocks public ACLs.
    """
    grants = {(value.split('"')[1], GRANT_HEADERS[name]) for name, value in request.given(*GRANT_HEADERS).items()}
    for grant in (request["AccessControlPolicy"] or {}).get("Grants", ()):
        grants.add((grant["Grantee"].get("ID") or grant["Grantee"]["URI"], grant["Permission"]))
    if document := request["AccessControlPolicy"]:
        request.check(document["Owner"]["ID"] == canonical_id(owner), DENIED)
    if request["ACL"] == "bucket-owner-full-control" and owner != bucket.owner:
        grants |= {*PRIVATE, (canonical_id(bucket.owner), "FULL_CONTROL")}
    elif canned := CANNED.get(request["ACL"]):
        grants |= {*PRIVATE, *canned}
    is_for_all = any(grantee in (ALL_USERS, AUTHENTICATED) for grantee, _ in grants)
    request.check(not (is_for_all and blocks(bucket, "BlockPublicAcls")), DENIED)
    grants = {(OWNER if name == canonical_id(owner) else name, permission) for name, permission in grants}
    return frozenset(grants) if grants and grants != PRIVATE else None


def acl_document(bucket: Bucket, owner: str, grants: Grants | None) -> Document:
    """Return the predicted response of GetBucketAcl or GetObjectAcl, which shows the permissions in force.

    If `grants` is None, the ACL is private. If the bucket has disabled ACLs, only the bucket's owner is shown.
    """
    if ownership(bucket) == "BucketOwnerEnforced":
        owner, grants = bucket.owner, None
    named = [(canonical_id(owner) if name == OWNER else name, to) for name, to in grants or PRIVATE]
    shown = [{"Grantee": grantee(name, DisplayName=ANY), "Permission": to} for name, to in named]
    return {"Owner": owner_document(owner), "Grants": Unordered(shown)}


def grantee(name: str, **more: object) -> Document:
    """Return the `Grantee` element of an ACL for a group's URI or a canonical user id.

    The fields in `more` are added only for a user.
    """
    return {"Type": "Group", "URI": name} if "/" in name else {"Type": "CanonicalUser", "ID": name, **more}


def owner_document(account: str) -> Document:
    """Return the `Owner` element, with id and display name, by which lists and ACLs show an account."""
    return {"ID": canonical_id(account), "DisplayName": account or ANONYMOUS}


def _is_granted(account: str, action: str, bucket: Bucket, version: Version | None) -> bool:
    if ownership(bucket) == "BucketOwnerEnforced":
        return False
    if version is NEW_OBJECT and action == "s3:PutObjectAcl":
        action = "s3:PutObject"  # a grantee that may write an object may choose its ACL
    groups = (ALL_USERS,) if account == ANONYMOUS else (ALL_USERS, AUTHENTICATED)
    # a grant to the owner is none to its users, nor to the anonymous user, who has the id of a bucket without an owner
    itself = () if account in (bucket.owner, ANONYMOUS) else (canonical_id(account),)
    names = (*itself, *(() if blocks(bucket, "IgnorePublicAcls") else groups))
    writer = (version and version.owner) or bucket.owner
    of_object = {*(version.grants or ()), (canonical_id(writer), "FULL_CONTROL")} if version else ()
    return any(
        name in names and granted in (needed, "FULL_CONTROL") and action in actions
        for grants, table in ((bucket.grants or (), _BY_BUCKET_ACL), (of_object, _BY_OBJECT_ACL))
        for name, granted in grants
        for needed, actions in table.items()
    )
