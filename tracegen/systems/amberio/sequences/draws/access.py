"""Callers, policies and ACLs."""

from typing import Any, Final

from tracegen.systems.amberio.model.access import ALL_USERS, AUTHENTICATED, CANNED, GRANT_HEADERS, S3_ARN, grantee
from tracegen.systems.amberio.model.principals import account_id, canonical_id, iam_arn
from tracegen.systems.amberio.model.steps import ACCOUNTS, ANONYMOUS, ROOT, Caller, Document
from tracegen.systems.amberio.sequences.draws.draw import Draw, draws

GRANTEES: Final = (ALL_USERS, AUTHENTICATED, *map(canonical_id, ACCOUNTS))
OWNERSHIPS: Final = ("BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter")
ACTIONS: Final = (
    *("s3:*", "s3:*", "s3:Get*", "s3:Put*", "s3:List*", "s3:Delete*", "s3:*Object", "s3:*Tagging", "s3:*Acl"),
    *("s3:GetObject", "s3:GetObjectVersion", "s3:PutObject", "s3:DeleteObject", "s3:DeleteObjectVersion"),
    *("s3:ListBucket", "s3:*Retention", "s3:BypassGovernanceRetention", "s3:*LegalHold", "s3:*Multipart*"),
)
_STRINGS: Final = ("StringEquals", "StringNotEquals", "StringLike", "StringNotLike", "StringEqualsIgnoreCase")
CONDITIONS: Final = (
    ("", "aws:PrincipalAccount", _STRINGS, tuple(map(account_id, ACCOUNTS))),
    ("", "aws:PrincipalType", _STRINGS, ("Account", "User", "A*")),
    ("", "aws:PrincipalArn", ("ArnLike", "ArnNotLike"), ("arn:aws:iam::*:root", "arn:aws:iam::*:user/*")),
    ("", "aws:SecureTransport", ("Bool",), ("true", "false")),
    ("s3:ListBucket", "s3:prefix", _STRINGS, ("a", "a/*", "A/", "?")),
    ("s3:ListBucket", "s3:max-keys", ("NumericLessThan", "NumericGreaterThanEquals", "NumericNotEquals"), ("2",)),
    ("s3:GetObject", "s3:ExistingObjectTag/class", _STRINGS, ("public", "secret")),
    ("s3:*Object*Tagging", "s3:ExistingObjectTag/class", _STRINGS, ("public", "secret")),
    ("s3:PutObject", "s3:RequestObjectTag/class", _STRINGS, ("public", "secret")),
    (
        "s3:PutObject",
        "s3:RequestObjectTagKeys",
        ("ForAllValues:StringEquals", "ForAnyValue:StringEquals"),
        ("class", "empty"),
    ),
    ("s3:PutObject", "s3:x-amz-server-side-encryption", _STRINGS, ("AES256", "aws:kms")),
    ("s3:PutObject", "s3:x-amz-acl", _STRINGS, ("public-*", "private")),
    ("s3:PutObject", "s3:object-lock-mode", _STRINGS, ("COMPLIANCE",)),
)
"""An action, a condition key that applies to it, operators and values."""


def caller(draw: Draw) -> Caller:
    """Mostly the account that the step is about; others more often where they may have been given rights."""
    if draw.maybe(0.5 if {"policies", "acls"} & draw.state.features else 0.15):
        return draw.pick(ROOT, ANONYMOUS, ANONYMOUS, *ACCOUNTS, *ACCOUNTS)
    return draw.account or ROOT


def s3_statement(draw: Draw, bucket: str) -> dict[str, Any]:
    """A statement about a bucket and some of its keys, without a principal."""
    statement: dict[str, Any] = {"Effect": draw.pick("Allow", "Allow", "Deny")}
    action = ""
    if draw.maybe(0.4):
        action, key, operators, values = draw.pick(*CONDITIONS)
        test = draw.pick(*operators) + (draw.sometimes("IfExists", share=0.15) or "")
        statement["Condition"] = (
            {"Null": {key: draw.pick("true", "false")}} if draw.maybe(0.15) else {test: {key: draw.some(values, 2)}}
        )
    statement["Action" if action or draw.maybe(0.9) else "NotAction"] = action or draw.some(ACTIONS)
    keys = draw.pick("*", "*", "*", "a/*", "a*", "?", "*b")
    return statement | {"Resource": [f"{S3_ARN}{bucket}", f"{S3_ARN}{bucket}/{keys}"]}


def principal(draw: Draw) -> object:
    """The principal of a statement in a resource's policy."""
    account = draw.pick(*ACCOUNTS)
    return "*" if draw.maybe(0.4) else {"AWS": draw.pick(iam_arn(account), account_id(account), account)}


@draws("s3:PutBucketPolicy", weight=3, feature="policies")
def put_policy(draw: Draw) -> Document:
    name = draw.bucket().name
    statements = [{"Principal": principal(draw), **s3_statement(draw, name)} for _ in range(draw.rng.randint(1, 4))]
    return {"Bucket": name, "Policy": {"Version": "2012-10-17", "Statement": statements}}


@draws("s3:PutPublicAccessBlock", weight=0.5)
def put_public_access_block(draw: Draw) -> Document:
    names = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
    return {"Bucket": draw.bucket().name, "PublicAccessBlockConfiguration": {name: draw.maybe(0.4) for name in names}}


def acl(draw: Draw) -> Document:
    """An ACL in headers."""
    if draw.maybe(0.6):
        return {"ACL": draw.pick(*CANNED)}
    names = [f'{"uri" if "/" in name else "id"}="{name}"' for name in GRANTEES]
    return {
        header: draw.pick(*names) for header in draw.some([each for each in GRANT_HEADERS if each != "GrantWrite"], 2)
    }


def acl_or_document(draw: Draw, owner: str) -> Document:
    """An ACL in headers, or in the body."""
    if draw.maybe(0.6):
        return acl(draw)
    grants = [
        {"Grantee": grantee(name), "Permission": draw.pick(*GRANT_HEADERS.values())} for name in draw.some(GRANTEES)
    ]
    return {"AccessControlPolicy": {"Owner": {"ID": canonical_id(owner)}, "Grants": grants}}


@draws("s3:PutBucketAcl", weight=2, feature="acls")
def put_acl(draw: Draw) -> Document:
    return {"Bucket": draw.bucket().name, **acl_or_document(draw, draw.account)}


@draws("s3:PutBucketOwnershipControls", feature="acls")
def put_ownership(draw: Draw) -> Document:
    return {"Bucket": draw.bucket().name, "OwnershipControls": {"Rules": [{"ObjectOwnership": draw.pick(*OWNERSHIPS)}]}}
