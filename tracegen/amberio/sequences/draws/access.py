"""Random callers, policies and ACLs for generated steps."""

import json
from typing import Any, Final

from tracegen.amberio.model.access import ALL_USERS, AUTHENTICATED, CANNED, GRANT_HEADERS, S3_ARN, grantee
from tracegen.amberio.model.identities import policy_of
from tracegen.amberio.model.principals import account_id, canonical_id, iam_arn, is_in_service, issued_keys
from tracegen.amberio.model.steps import ACCOUNTS, ANONYMOUS, ROOT, Caller, Document
from tracegen.amberio.sequences.draws.draw import Draw, draws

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
    ("", "aws:PrincipalTag/class", _STRINGS, ("public", "secret")),
    ("", "aws:SourceIdentity", _STRINGS, ("ann",)),
    ("", "aws:MultiFactorAuthPresent", ("Bool",), ("false",)),
    ("s3:ListBucket", "s3:prefix", _STRINGS, ("${aws:username}", "${aws:username, 'a'}/*")),
    ("", "aws:RequestedRegion", _STRINGS, ("us-east-1", "eu-*")),
    ("s3:*", "s3:TlsVersion", ("NumericLessThan",), ("1.2",)),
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
"""The policy conditions to draw from: an action ("" for any), a condition key, its operators, and its values."""
RESTRICTIONS: Final = (
    ("policies", "s3:ListBucket", {"StringNotLike": {"s3:prefix": "a/*"}}),
    ("encryption", "s3:PutObject", {"Null": {"s3:x-amz-server-side-encryption": "true"}}),
    ("tags", "s3:PutObject", {"StringNotEquals": {"s3:RequestObjectTag/class": "public"}}),
)
"""Typical Deny statements from AWS's guide, which random draws would rarely produce.

Each has the feature with which a request can comply, the action that is denied to everybody, and the condition.
"""
TENANTS: Final = ("acme", "globex", "initech")
FLAWS: Final[tuple[Document, ...]] = (
    *({"Effect": "allow"}, {"NotAction": "s3:*"}, {"Action": []}, {"Action": "GetObject"}, {"Resource": "photos"}),
    *({"Principal": {"AWS": "a*"}}, {"Principal": {"Service": "s3"}}, {"Sid": float("nan")}),
    *({"Resource": f"{S3_ARN}*/{keys}"} for keys in ("${", "${aws:TagKeys}", "?" * 1025)),
    *({"Condition": {test: {"aws:username": "a"}}} for test in ("StringIs", "NullIfExists", "Null", "DateEquals")),
    *({"Condition": {"Null": {key: "true"}}} for key in ("aws:colour", "ec2:Region", "iam:PolicyARN")),
    *({"Condition": {"IpAddress": {"aws:SourceIp": each}}} for each in ((), "1.2.3.4/33")),
    {"Condition": {"IpAddress": {}}},
    {"Condition": {"DateEquals": {"aws:CurrentTime": "today"}}},
    {"Effect": "Deny", "Condition": {"StringEquals": {"aws:SourceVpc": "vpc-1"}}},
)
"""The elements that make a statement malformed in every kind of policy, each on its own."""


def caller(draw: Draw) -> Caller:
    """Draw the access key that sends a step: usually that of `draw.account`, or of one of its users or sessions.

    Other callers are more frequent in runs with policies or ACLs, which may give them rights.

    Raises:
        Prerequisite: An access key should be created first.
    """
    state, issued = draw.state, issued_keys(draw.state)
    draw.needs(state.access_keys or "users" not in state.features or draw.maybe(0.95), "iam:CreateAccessKey")
    if draw.maybe(0.5 if {"policies", "acls"} & state.features else 0.15):
        chosen: Caller = draw.pick(ROOT, ANONYMOUS, ANONYMOUS, *ACCOUNTS, *ACCOUNTS)
        chosen = draw.existing(issued, chosen, share=0.4)
    else:
        chosen = draw.account or ROOT
        if chosen not in (ROOT, ANONYMOUS, *ACCOUNTS):
            itself: list[Caller] = [
                key_id for key_id, key in state.access_keys.items() if not key.user and key.status == "Active"
            ]
            chosen = next((each for each in itself if issued.get(each) == draw.account), ROOT)
        expired = {key_id for key_id, each in state.sessions.items() if each.last_day < state.day}
        own = (each for each, account in issued.items() if account == draw.account and each not in expired)
        chosen = draw.existing(own, chosen, share=0.35)
    return chosen


def any_account(draw: Draw) -> str:
    """Draw and return the account that will own a new resource, and make it the step's usual caller."""
    in_service = (name for name in draw.state.tenants if is_in_service(draw.state, name))
    draw.account = draw.existing(in_service, draw.account, share=0.4)
    return draw.account


def or_malformed(draw: Draw, policy: Document, action: str = "s3:GetObject") -> Document | str:
    """Return `policy` unchanged three times in four, and otherwise the JSON text of a malformed policy.

    The flaw is in a statement about `action`, or in the document as a whole.
    """
    if draw.maybe(0.75):
        return policy
    kept = {name: each for name, each in policy["Statement"][0].items() if name in ("Effect", "Principal", "Resource")}
    flawed = json.dumps(policy_of({**kept, "Action": action, **draw.pick(*FLAWS)}))
    return draw.sometimes("{", '{"Statement": []}', '{"Id": "a", "Id": "b"}', share=0.1) or flawed


def s3_statement(draw: Draw, bucket: str) -> dict[str, Any]:
    """Draw a policy statement without a principal, about the named bucket and some of its keys."""
    statement: dict[str, Any] = {"Effect": draw.pick("Allow", "Allow", "Deny")}
    action = ""
    if draw.maybe(0.4):
        action, key, operators, values = draw.pick(*CONDITIONS)
        test = draw.pick(*operators) + (draw.sometimes("IfExists", share=0.15) or "")
        statement["Condition"] = (
            {"Null": {key: draw.pick("true", "false")}} if draw.maybe(0.15) else {test: {key: draw.some(values, 2)}}
        )
    statement["Action" if action or draw.maybe(0.9) else "NotAction"] = action or draw.some(ACTIONS)
    keys = draw.pick("*", "*", "*", "a/*", "a*", "?", "*b", "${aws:username}*")
    return statement | {"Resource": [f"{S3_ARN}{bucket}", f"{S3_ARN}{bucket}/{keys}"]}


def principal(draw: Draw) -> object:
    """Draw the `Principal` element of a resource policy's statement: everybody, an account, a user or a role."""
    account = draw.pick(*(TENANTS if draw.uses("tenants") else ACCOUNTS))
    entities = [each.arn for each in draw.state.entities.values() if each.kind in ("User", "Role")]
    if entities and draw.maybe(0.4):
        return {"AWS": draw.existing(entities, iam_arn(ACCOUNTS[0], "user/a"))}
    return "*" if draw.maybe(0.4) else {"AWS": draw.pick(iam_arn(account), account_id(account), account)}


@draws("s3:PutBucketPolicy", weight=3, feature="policies")
def put_policy(draw: Draw) -> Document:
    name = draw.bucket().name
    statements = [{"Principal": principal(draw), **s3_statement(draw, name)} for _ in range(draw.rng.randint(1, 4))]
    if draw.maybe(0.15):
        statements[0]["Principal"] = {"Service": "cloudtrail.amazonaws.com"}
    denial = {"Effect": "Deny", "Principal": "*", "Resource": [S3_ARN + name, f"{S3_ARN}{name}/*"]}
    statements += [denial | {"Action": act, "Condition": test} for of, act, test in RESTRICTIONS if draw.uses(of, 0.2)]
    return {"Bucket": name, "Policy": or_malformed(draw, policy_of(*statements))}


@draws("s3:PutPublicAccessBlock", weight=0.5)
def put_public_access_block(draw: Draw) -> Document:
    names = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
    return {"Bucket": draw.bucket().name, "PublicAccessBlockConfiguration": {name: draw.maybe(0.4) for name in names}}


def acl(draw: Draw) -> Document:
    """Draw the parameters that set an ACL through headers: a canned ACL, or explicit grants."""
    if draw.maybe(0.6):
        return {"ACL": draw.pick(*CANNED)}
    names = [f'{"uri" if "/" in name else "id"}="{name}"' for name in GRANTEES]
    return {
        header: draw.pick(*names) for header in draw.some([each for each in GRANT_HEADERS if each != "GrantWrite"], 2)
    }


def acl_or_document(draw: Draw, owner: str) -> Document:
    """Draw the parameters that set an ACL, either through headers or as a document that names `owner`."""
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
