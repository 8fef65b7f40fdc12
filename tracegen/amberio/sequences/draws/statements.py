"""Random statements for policies, drawn from the permissions that the run's latest requests have needed.

A policy about arbitrary actions hardly ever decides the few operations of a run. A policy that allows some of the
needed actions and not others shows when the server checks a wrong action, or forgets a check.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from tracegen.amberio.model.access import S3_ARN
from tracegen.amberio.model.identities import policy_of
from tracegen.amberio.model.policies import is_like
from tracegen.amberio.model.principals import account_id
from tracegen.amberio.model.steps import ACCOUNTS, Document
from tracegen.amberio.sequences.draws.draw import Draw

USUAL_ACTIONS: Final = ("s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket")
"""The actions that count as needed even before a request has needed them."""
ACTIONS_MAX: Final = 12
"""The largest number of actions in a statement, which keeps a session's policy within its size limit."""
WILDCARDS: Final = (
    "s3:*",
    "s3:Get*",
    "s3:put*",
    "s3:List*",
    "s3:Delete*",
    "s3:*Object",
    "s3:*Version*",
    "s3:??tObject*",
)
KEY_PATTERNS: Final = ("a", "a/b", "a/*", "a*", "?", "*b", "a*/?", "${aws:username}*")
_STRINGS: Final = ("StringEquals", "StringNotEquals", "StringLike", "StringNotLike", "StringEqualsIgnoreCase")
_SETS: Final = [f"{each}:String{test}" for each in ("ForAllValues", "ForAnyValue") for test in ("Equals", "NotEquals")]
_PUT: Final = "s3:PutObject"
_LIST: Final = "s3:ListBucket s3:ListBucketVersions"
_TAG: Final = "s3:PutObject s3:PutObject*Tagging"
CONDITIONS: Final[Mapping[str, tuple[str, Sequence[str], Sequence[str]]]] = {
    "aws:PrincipalAccount": ("*", _STRINGS, tuple(map(account_id, ACCOUNTS))),
    "aws:PrincipalType": ("*", _STRINGS, ("Account", "User", "A*")),
    "aws:PrincipalArn": ("*", ("ArnLike", "ArnNotLike"), ("arn:aws:iam::*:root", "arn:aws:iam::*:user/*")),
    "aws:PrincipalTag/class": ("*", _STRINGS, ("public", "secret")),
    "aws:username": ("*", _STRINGS, ("a", *ACCOUNTS)),
    "aws:SourceIdentity": ("*", _STRINGS, ("ann",)),
    "aws:MultiFactorAuthPresent": ("*", ("Bool",), ("false",)),
    "aws:RequestedRegion": ("*", _STRINGS, ("us-east-1", "eu-*")),
    "aws:SecureTransport": ("*", ("Bool",), ("true", "false")),
    "s3:TlsVersion": ("*", ("NumericLessThan",), ("1.2",)),
    "s3:prefix": (_LIST, _STRINGS, ("a", "a/*", "A/", "?", "${aws:username}", "${aws:username, 'a'}/*")),
    "s3:delimiter": (_LIST, _STRINGS, ("/",)),
    "s3:max-keys": (_LIST, ("NumericLessThan", "NumericGreaterThanEquals", "NumericNotEquals"), ("2",)),
    "s3:versionid": ("s3:*ObjectVersion*", _STRINGS[:2], ("null",)),
    "s3:ExistingObjectTag/class": (
        "s3:GetObject s3:GetObjectVersion s3:*Object*Tagging",
        _STRINGS,
        ("public", "secret"),
    ),
    "s3:RequestObjectTag/class": (_TAG, _STRINGS, ("public", "secret")),
    "s3:RequestObjectTagKeys": (_TAG, _SETS, ("class", "empty")),
    "s3:if-none-match": (_PUT, _STRINGS[:2], ("*",)),
    "s3:x-amz-copy-source": (_PUT, ("StringLike", "StringNotLike"), ("photos/*", "*/a", "*b")),
    "s3:x-amz-metadata-directive": (_PUT, _STRINGS, ("COPY", "REPLACE")),
    "s3:x-amz-storage-class": (_PUT, _STRINGS, ("STANDARD", "STANDARD_IA")),
    "s3:x-amz-server-side-encryption": (_PUT, _STRINGS, ("AES256", "aws:kms")),
    "s3:x-amz-acl": ("s3:PutObject s3:PutObject*Acl", _STRINGS, ("public-*", "private")),
    "s3:object-lock-mode": ("s3:PutObject s3:PutObjectRetention", _STRINGS, ("COMPLIANCE",)),
    "s3:object-lock-legal-hold": ("s3:PutObject s3:PutObjectLegalHold", _STRINGS, ("ON",)),
}
"""The condition keys of S3 to draw from, each with patterns for its actions, its operators, and its values."""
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


def some_actions(draw: Draw, effect: str, service: str = "") -> dict[str, Any]:
    """Draw a statement's effect and actions: it allows about two thirds of the checked actions, or denies a third."""
    actions = sorted({*USUAL_ACTIONS, *(each.action for each in draw.checked if each.action.startswith(service))})
    is_negated = draw.maybe(0.4 if effect == "Allow" else 0.1)
    thirds = 2 if (effect == "Allow") != is_negated else 1
    named = draw.rng.sample(actions, min(len(actions) * thirds // 3, ACTIONS_MAX))
    return {"Effect": effect, "NotAction" if is_negated else "Action": draw.sometimes(*WILDCARDS, share=0.15) or named}


def s3_statement(draw: Draw, effect: str, bucket: str) -> dict[str, Any]:
    """Draw a statement without a principal, about some of the checked S3 actions in the named bucket."""
    statement = some_actions(draw, effect, "s3:")
    tested = sorted({(key, action) for action, keys, _ in draw.checked for key in keys if _applies(key, action)})
    if tested and draw.maybe(0.45):
        key, _ = draw.pick(*tested)
        actions = [action for other, action in tested if other == key]
        statement = {"Effect": effect, "Action": draw.some(actions), "Condition": _condition(draw, key)}
    if "Action" in statement and draw.maybe(0.2):
        general = _condition(draw, draw.pick(*(key for key in CONDITIONS if _applies(key, "s3:*"))))
        statement["Condition"] = general | statement.get("Condition", {})
    if draw.maybe(0.75):
        return statement | {"Resource": whole_bucket(bucket)}
    objects = f"{S3_ARN}{bucket}/{draw.pick(*KEY_PATTERNS)}"
    return statement | ({"Resource": [S3_ARN + bucket, objects]} if draw.maybe(0.75) else {"NotResource": objects})


def whole_bucket(name: str) -> list[str]:
    """Return the resources that stand for a bucket and all its objects."""
    return [S3_ARN + name, f"{S3_ARN}{name}/*"]


def or_malformed(draw: Draw, policy: Document, action: str = "s3:GetObject") -> Document | str:
    """Return `policy` unchanged in most cases, and otherwise the JSON text of a malformed policy.

    The flaw is in a statement about `action`, or in the document as a whole.
    """
    if draw.maybe(0.85):
        return policy
    kept = {
        name: each
        for name, each in policy["Statement"][0].items()
        if name in ("Effect", "Principal", "Resource", "NotResource")
    }
    flawed = json.dumps(policy_of({**kept, "Action": action, **draw.pick(*FLAWS)}))
    return draw.sometimes("{", '{"Statement": []}', '{"Id": "a", "Id": "b"}', share=0.1) or flawed


def _applies(key: str, action: str) -> bool:
    return key in CONDITIONS and any(is_like(action, pattern) for pattern in CONDITIONS[key][0].split())


def _condition(draw: Draw, key: str) -> dict[str, Any]:
    _, operators, values = CONDITIONS[key]
    if draw.maybe(0.2):
        return {"Null": {key: draw.pick("true", "false")}}
    return {draw.pick(*operators) + ("IfExists" if draw.maybe(0.15) else ""): {key: draw.some(values, 2)}}
