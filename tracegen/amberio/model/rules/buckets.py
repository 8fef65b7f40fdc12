"""The model's rules for the S3 operations on buckets and their settings."""

from collections.abc import Callable, Iterator
from itertools import product
from typing import Final

from tracegen.amberio.model import access
from tracegen.amberio.model.access import S3_ARN, authorized_bucket, is_allowed, tag_set
from tracegen.amberio.model.patterns import Unordered
from tracegen.amberio.model.policies import is_public
from tracegen.amberio.model.principals import DENIED, account_id, bind, issued_keys, principal_of
from tracegen.amberio.model.request import Request, read, rule
from tracegen.amberio.model.state import REGION, Bucket, State
from tracegen.amberio.model.steps import ACCOUNTS, ANONYMOUS, Document, Step

PROBED_KEYS_MAX: Final = 6
"""The number of access keys and sessions whose rights in each bucket are read back."""


@rule("s3:CreateBucket")
def create_bucket(request: Request) -> Document:
    principal, name = principal_of(request), request["Bucket"]
    bucket = access.new_bucket(name, principal.account, request.now())
    actions = ["s3:CreateBucket"]
    if request["ObjectOwnership"]:
        bucket.settings["ownershipControls"] = {"Rules": [request.given("ObjectOwnership")]}
        actions += ["s3:PutBucketOwnershipControls"]
    if request["ObjectLockEnabledForBucket"]:
        bucket.versioning, bucket.settings["object-lock"] = "Enabled", {"ObjectLockEnabled": "Enabled"}
        actions += ["s3:PutBucketObjectLockConfiguration", "s3:PutBucketVersioning"]
    if tags := (request["CreateBucketConfiguration"] or {}).get("Tags"):
        bucket.settings["tagging"] = {tag["Key"]: tag["Value"] for tag in tags}
        actions += ["s3:TagResource"]
    if grants := access.requested_grants(request, Bucket(name, bucket.owner, bucket.created), bucket.owner):
        is_for_all = any(grantee in (access.ALL_USERS, access.AUTHENTICATED) for grantee, _ in grants)
        request.check(not is_for_all, "400 InvalidBucketAclWithBlockPublicAccessError")
        bucket.grants = grants
        actions += ["s3:PutBucketAcl"]
    _check_ownership(request, bucket)
    request.require(bucket.owner != ANONYMOUS and all(is_allowed(request, each, bucket) for each in actions), DENIED)
    if (blobs := request.state.outside.pop(name, None)) and blobs.objects:
        request.require(principal.is_root, "409 BucketAlreadyExists")
        bucket.objects = blobs.objects
    if (existing := request.state.buckets.setdefault(name, bucket)) is not bucket:
        request.require(existing.owner == bucket.owner, "409 BucketAlreadyExists")
        if len(request.step.parameters) > 1 or existing.grants:  # in us-east-1, a plain repetition succeeds
            request.may_fail("409 BucketAlreadyOwnedByYou")
            request.may_fail("409 BucketAlreadyExists")
    return {"Location": f"/{name}"}


@rule("s3:DeleteBucket")
def delete_bucket(request: Request) -> None:
    bucket = authorized_bucket(request, "s3:DeleteBucket")
    request.check(not bucket.objects, "409 BucketNotEmpty")
    request.check(not bucket.exclusive, "409 InvalidBucketState")
    del request.state.buckets[bucket.name]


@rule("s3:ListBuckets")
def list_buckets(request: Request) -> Document:
    principal = principal_of(request)
    request.require(principal.account != ANONYMOUS, DENIED)
    decision = principal.decide("s3:ListAllMyBuckets", f"{S3_ARN}*", principal.account)
    request.require(decision != "explicitDeny", DENIED)
    shown = [
        {"Name": name, "CreationDate": bucket.created, "BucketRegion": REGION}
        for name, bucket in sorted(request.state.all_buckets.items())
        if name.startswith(request["Prefix"] or "") and request["BucketRegion"] in (None, REGION)
        if principal.is_root or bucket.owner == principal.account
        if decision == "allowed" or principal.may("s3:ListBucket", S3_ARN + name, bucket.owner)
    ]
    return {"Buckets": shown, "Owner": access.owner_document(principal.account), **request.given("Prefix")}


@rule("s3:PutBucketVersioning")
def put_versioning(request: Request) -> None:
    bucket = authorized_bucket(request, "s3:PutBucketVersioning")
    bucket.versioning = request["VersioningConfiguration"]["Status"]
    is_needed = {"object-lock", "replication"} & bucket.settings.keys()
    request.check(bucket.versioning == "Enabled" or not is_needed, "409 InvalidBucketState")


@rule("s3:PutBucketAcl")
def put_acl(request: Request) -> None:
    bucket = authorized_bucket(request, "s3:PutBucketAcl")
    request.check(access.ownership(bucket) != "BucketOwnerEnforced", "400 AccessControlListNotSupported")
    bucket.grants = access.requested_grants(request, bucket, bucket.owner)


@rule("s3:GetBucketPolicyStatus")
def get_policy_status(request: Request) -> Document:
    bucket = authorized_bucket(request, "s3:GetBucketPolicyStatus")
    policy = request.require(bucket.settings.get("policy"), "404 NoSuchBucketPolicy")
    return {"PolicyStatus": {"IsPublic": is_public(policy)}}


# -- tags


@rule("s3:PutBucketTagging", "s3:DeleteBucketTagging")
def put_tagging(request: Request) -> None:
    authorized_bucket(request, "s3:PutBucketTagging").settings["tagging"] = access.requested_tags(request)


@rule("s3:GetBucketTagging")
def get_tagging(request: Request) -> Document:
    tags = authorized_bucket(request, "s3:GetBucketTagging").settings.get("tagging")
    return {"TagSet": Unordered(tag_set(request.require(tags, "404 NoSuchTagSet")))}


@rule("s3:TagResource", "s3:UntagResource")
def tag_resource(request: Request) -> None:
    bucket = _resource(request)
    kept = {name: value for name, value in _tags(bucket).items() if name not in (request["TagKeys"] or ())}
    bucket.settings["tagging"] = kept | {tag["Key"]: tag["Value"] for tag in request["Tags"] or ()}


@rule("s3:ListTagsForResource")
def list_tags(request: Request) -> Document:
    return {"Tags": Unordered(tag_set(_tags(_resource(request))))}


def _tags(bucket: Bucket) -> Document:
    return bucket.settings.get("tagging", {})


def _resource(request: Request) -> Bucket:
    bucket = access.bucket_of(request, request["ResourceArn"].removeprefix(S3_ARN))
    request.require(is_allowed(request, request.step.operation, bucket), DENIED)
    request.require(request["AccountId"] in map(account_id, (bucket.owner, principal_of(request).account)), DENIED)
    return bucket


# -- settings that are returned as they were put

_SETTINGS: Final[dict[str, str]] = {}


def setting(
    subresource: str,
    name: str,
    parameter: str,
    absent: str | Document,
    *,
    right: str = "",
    is_wrapped: bool = False,
    check: Callable[[Request, Bucket], None] = lambda request, bucket: None,
) -> None:
    """Register the Put, Get and Delete rules of a bucket setting that is returned as it was put.

    The Delete rule is registered only if S3 has that operation.

    Args:
        subresource: The setting's key in `Bucket.settings`, such as "cors".
        name: The operations' name without the verb, such as "BucketCors".
        parameter: The parameter of Put that holds the document.
        absent: The error (a string) or the response of Get if the bucket lacks the setting.
        right: The IAM actions' name after `s3:Put` or `s3:Get`, if it differs from `name`.
        is_wrapped: Whether Get returns the document inside a field named like `parameter`.
        check: A validation of Put, which is called after the bucket has got the new document.
    """
    _SETTINGS[subresource], right = name, right or name

    @rule(f"s3:Put{name}")
    def put(request: Request) -> None:
        bucket = authorized_bucket(request, f"s3:Put{right}")
        bucket.settings[subresource] = request[parameter]
        check(request, bucket)

    @rule(f"s3:Get{name}")
    def get(request: Request) -> Document:
        document = authorized_bucket(request, f"s3:Get{right}").settings.get(subresource)
        if document is None:
            return request.fail(absent) if isinstance(absent, str) else absent
        return {parameter: document} if is_wrapped else document

    def delete(request: Request) -> None:
        verb = "Delete" if subresource in ("policy", "website") else "Put"
        authorized_bucket(request, f"s3:{verb}{right}").settings.pop(subresource, None)

    if isinstance(absent, str) and subresource != "object-lock":  # S3 has no Delete for the others
        rule(f"s3:Delete{name.removesuffix('Configuration')}")(delete)


def _check_policy(request: Request, bucket: Bucket) -> None:
    bucket.bindings = bind(request, request["Policy"], "400 MalformedPolicy")
    request.check(not (is_public(request["Policy"]) and access.blocks(bucket, "BlockPublicPolicy")), DENIED)


def _check_ownership(request: Request, bucket: Bucket) -> None:
    is_enforced = access.ownership(bucket) == "BucketOwnerEnforced"
    is_shared = any(grantee != access.OWNER for grantee, _ in bucket.grants or ())
    request.check(not (is_enforced and is_shared), "400 InvalidBucketAclWithObjectOwnership")


def _check_lock(request: Request, bucket: Bucket) -> None:
    request.check(bucket.versioning == "Enabled", "409 InvalidBucketState")


def _check_acceleration(request: Request, bucket: Bucket) -> None:
    request.check(bucket.settings["accelerate"]["Status"] == "Suspended", "501 NotImplemented")


setting("policy", "BucketPolicy", "Policy", "404 NoSuchBucketPolicy", is_wrapped=True, check=_check_policy)
setting(
    "publicAccessBlock",
    "PublicAccessBlock",
    "PublicAccessBlockConfiguration",
    "404 NoSuchPublicAccessBlockConfiguration",
    right="BucketPublicAccessBlock",
    is_wrapped=True,
)
setting(
    "ownershipControls",
    "BucketOwnershipControls",
    "OwnershipControls",
    "404 OwnershipControlsNotFoundError",
    is_wrapped=True,
    check=_check_ownership,
)
setting(
    "encryption",
    "BucketEncryption",
    "ServerSideEncryptionConfiguration",
    "404 ServerSideEncryptionConfigurationNotFoundError",
    right="EncryptionConfiguration",
    is_wrapped=True,
)
setting(
    "object-lock",
    "ObjectLockConfiguration",
    "ObjectLockConfiguration",
    "404 ObjectLockConfigurationNotFoundError",
    right="BucketObjectLockConfiguration",
    is_wrapped=True,
    check=_check_lock,
)
setting("requestPayment", "BucketRequestPayment", "RequestPaymentConfiguration", {"Payer": "BucketOwner"})
setting(
    "accelerate",
    "BucketAccelerateConfiguration",
    "AccelerateConfiguration",
    {},
    right="AccelerateConfiguration",
    check=_check_acceleration,
)


# -- reads with simple responses


def _shows(operation: str, right: str, response: Callable[[Bucket], Document | None]) -> None:
    @rule(f"s3:{operation}")
    def show(request: Request) -> Document:
        return request.require(response(authorized_bucket(request, f"s3:{right}")), "404 NoSuchConfiguration")


_shows("HeadBucket", "ListBucket", lambda _: {"BucketRegion": REGION})
_shows("GetBucketLocation", "GetBucketLocation", lambda _: {"LocationConstraint": None})
_shows("GetBucketVersioning", "GetBucketVersioning", lambda bucket: {"Status": bucket.versioning})
_shows("GetBucketAcl", "GetBucketAcl", lambda bucket: access.acl_document(bucket, bucket.owner, bucket.grants))
_shows("GetBucketAbac", "GetBucketAbac", lambda _: {"AbacStatus": {"Status": "Disabled"}})
NEVER_SET: Final = [f"{kind}Configuration" for kind in ("Analytics", "IntelligentTiering", "Inventory", "Metrics")]
for _name in NEVER_SET:
    _shows(f"ListBucket{_name}s", f"Get{_name}", lambda _: {"IsTruncated": False})
    _shows(f"GetBucket{_name}", f"Get{_name}", lambda _: None)
    _shows(f"DeleteBucket{_name}", f"Put{_name}", lambda _: None)


def read_back(state: State) -> Iterator[Step]:
    """Yield reads of the list of buckets and of each bucket's settings.

    For a bucket with a policy, further reads show which accounts may learn that a key is missing. Others show
    which of the latest access keys and sessions may list a bucket, and read an object.
    """
    yield read("s3:ListBuckets")
    for bucket in state.buckets.values():
        own = [each for name, each in _SETTINGS.items() if name in bucket.settings or name == "policy"]
        yield read(f"{'shared' if bucket.origin else 's3'}:GetBucketVersioning", Bucket=bucket.name)
        for name in ("BucketAcl", "BucketTagging", *own):
            yield read(f"s3:Get{name}", Bucket=bucket.name)
        for account, key in product(ACCOUNTS, ("a/x", "x")) if "policy" in bucket.settings else ():
            yield Step(0, account, "s3:HeadObject", Bucket=bucket.name, Key=key, Extra={"?prefix": "a/x"})
        for caller in () if bucket.origin else [*issued_keys(state)][-PROBED_KEYS_MAX:]:
            yield Step(0, caller, "s3:HeadBucket", Bucket=bucket.name)
            for key in [*filter(bucket.current, bucket.objects)][:1]:
                yield Step(0, caller, "s3:HeadObject", Bucket=bucket.name, Key=key)
