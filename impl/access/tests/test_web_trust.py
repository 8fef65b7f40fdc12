"""No trust policy admits every token of an issuer, whether it is put today or was stored by an earlier release."""

from typing import Any

import pytest

from impl.access.policy import AccessRequest, Decision, or_deny_all, parse_trust
from impl.access.policy.web_trust import for_tokens_of
from impl.access.tests.policies import document
from impl.base.s3_errors import MalformedPolicy

ISSUER = "tokens.example"
SUB, AUD, GROUPS = (f"{ISSUER}:{claim}" for claim in ("sub", "aud", "groups"))
PROVIDER = f"arn:aws:iam::123456789012:oidc-provider/{ISSUER}"
OURS = {SUB: "repo:acme/app:main", AUD: "app", GROUPS: ("staff",)}
STRANGER = {SUB: "repo:acme-not/app:main", AUD: "app"}


def trusting(condition: dict[str, Any]) -> str:
    return document(
        {"Effect": "Allow", "Principal": {"Federated": PROVIDER}, "Action": "sts:*", "Condition": condition}
    )


def admits(stored: str, claims: dict[str, Any]) -> bool:
    request = AccessRequest("sts:AssumeRoleWithWebIdentity", "*", frozenset({f"Federated {PROVIDER}"}), claims)
    return for_tokens_of(ISSUER, or_deny_all(parse_trust, stored, "trust")).decide(request) is Decision.ALLOW


@pytest.mark.parametrize(
    "condition",
    [
        {},
        {"StringEquals": {AUD: "app"}},
        {"Null": {SUB: "false"}},
        {"StringNotEquals": {SUB: "repo:other/app:main"}},
        {"StringNotLike": {SUB: "repo:other/*"}},
        {"StringEqualsIfExists": {GROUPS: "staff"}},
        {"StringEqualsIfExists": {"another.example:sub": "ann"}},
        {"ForAllValues:StringEquals": {GROUPS: "staff"}},
        {"StringEquals": {SUB: f"${{{SUB}}}"}},
        *({"StringLike": {SUB: each}} for each in ("*", "?*", "repo:*", "repo:*/app:main", "repo:acme*")),
        {"StringLike": {SUB: ["repo:acme/*", "*"]}},
        {"StringLike": {SUB: "system:serviceaccount:*"}},
    ],
    ids=str,
)
def test_a_policy_that_names_no_subject_is_refused_and_admits_nobody_if_stored(condition: dict[str, Any]) -> None:
    with pytest.raises(MalformedPolicy, match=f"every token of {ISSUER}"):
        parse_trust(trusting(condition), "trust")
    assert parse_trust(trusting(condition), "trust", True).statements
    assert not admits(trusting(condition), OURS) and not admits(trusting(condition), STRANGER)


@pytest.mark.parametrize(
    "condition",
    [
        {"StringEquals": {SUB: "repo:acme/app:main"}},
        {"StringLike": {SUB: ["repo:acme/*", "system:serviceaccount:jobs:*", "ann"]}},
        {"ForAnyValue:StringEquals": {GROUPS: "staff"}},
    ],
    ids=str,
)
def test_a_policy_that_names_subjects_or_groups_admits_only_those(condition: dict[str, Any]) -> None:
    assert parse_trust(trusting(condition), "trust").statements
    assert admits(trusting(condition), OURS) and not admits(trusting(condition), STRANGER)
