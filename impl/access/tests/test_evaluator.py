"""The evaluator, against a naive one that follows AWS's flow chart, and against the examples in the IAM User Guide."""

import itertools
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.access.authorizer import Authorizer
from impl.access.credentials import Identity
from impl.access.evaluator import Protection, evaluate
from impl.access.names import iam_arn
from impl.access.policy import AccessRequest, parse_identity
from impl.access.policy_conditions import ConnectionProperties, Context, RequestProperties, context
from impl.access.principal import Limit, Principal
from impl.access.tests.policies import S3, Statement, allow, deny, document
from impl.access.tests.test_policy import naive_applies, statements
from impl.services.rules.bucket import Bucket, Documents

USER, ACCOUNT = iam_arn("acme", "user/carlos"), iam_arn("acme", "root")
PROPERTIES = RequestProperties(0, None, ConnectionProperties("10.1.2.3", True))
Statements = list[Statement]


def user(own: Statements, *limits: Statements) -> Principal:
    def policies(some: Statements) -> Any:
        return tuple(parse_identity(document(one), "a policy") for one in some)

    bounds = tuple(Limit("limit", policies(limit)) for limit in limits)
    return Principal("acme", USER, frozenset({USER}), {}, policies(own), bounds)


def outcome(principal: Principal, action: str, key: str, of_bucket: str = "", owner: str = "acme") -> str:
    bucket = Bucket("b", 0, owner, "", documents=Documents(policy=of_bucket))
    authorizer = Authorizer(Identity("AKIA", "acme", issued=principal), bucket, PROPERTIES, may_all=False)
    verdict = authorizer.decide(action, key)
    assert verdict.reason and authorizer.may(action, key) == bool(verdict)
    return verdict.outcome


def naive(own: Statements, limits: list[Statements], of_bucket: Statements, is_own: bool, ask: tuple[str, str]) -> str:
    def effects(some: Statements, *names: str) -> set[str]:
        request = AccessRequest(ask[0], f"{S3}b/{ask[1]}", frozenset(names), context(ask[0], PROPERTIES, {}, "acme"))
        return {one["Effect"] for one in some if naive_applies({"Principal": "*"} | one, request)}

    if any("Deny" in effects(some, USER, ACCOUNT) for some in (own, of_bucket, *limits)):
        return "explicitDeny"
    if not all(map(effects, limits)):
        return "implicitDeny"
    if is_own:
        return "allowed" if effects(own) or effects(of_bucket, USER) else "implicitDeny"
    return "allowed" if effects(own) and effects(of_bucket, USER, ACCOUNT) else "implicitDeny"


def compare(own: Statements, limits: list[Statements], of_bucket: Statements, ask: tuple[str, str]) -> None:
    for owner in ("acme", "other"):
        found = outcome(user(own, *limits), *ask, document(*of_bucket) if of_bucket else "", owner)
        assert found == naive(own, limits, of_bucket, owner == "acme", ask), (own, limits, of_bucket, owner)


OF_BUCKETS = [
    [],
    *(
        [effect("s3:Get*", f"{S3}b/a*", Principal={"AWS": who})]
        for effect in (allow, deny)
        for who in ("*", USER, ACCOUNT, "x")
    ),
]
OF_IDENTITIES = st.lists(statements().map(lambda one: {key: one[key] for key in one if key != "Principal"}), max_size=3)


def test_every_combination_of_effects_is_decided_as_the_flow_chart_says() -> None:
    effects = [[], [allow("*")], [deny("*")], [allow("*"), deny("*")], [allow("s3:Put*")]]
    limits = [list(some) for count in range(3) for some in itertools.product(effects, repeat=count)]
    for case in itertools.product(effects, limits, OF_BUCKETS):
        compare(*case, ("s3:GetObject", "a"))


@given(OF_IDENTITIES, st.lists(OF_IDENTITIES, max_size=2), st.sampled_from(OF_BUCKETS))
def test_any_policies_are_decided_as_the_flow_chart_says(
    own: Statements, limits: list[Statements], of_bucket: Statements
) -> None:
    for ask in itertools.product(("s3:GetObject", "s3:PutObject"), ("a", "a/x", "c")):
        compare(own, limits, of_bucket, ask)
        compare(own, [], [], ask)


def when(operator: str, key: str, values: object) -> Principal:
    return user([allow("*", Condition={operator: {key: values}})])


CARLOS = user([allow("s3:*", f"{S3}carlossalazar*"), deny("s3:*", f"{S3}*log*")])
REPORTS = user([allow(["iam:Get*", "iam:List*"]), deny("iam:*Report"), allow("iam:GenerateCredentialReport")])
SHIRLEY = user([allow("iam:CreateUser")], [allow(["s3:*", "cloudwatch:*", "ec2:*"])])
HOME = user([allow("s3:*", S3 + "b/${aws:PrincipalTag/team}/*")])
DEFAULT = user([allow("s3:*", S3 + "b-${aws:PrincipalTag/team, 'company-wide'}")])
ESCAPED = user([allow("s3:*", S3 + "b/${*}${?}${$}")])
ALL_OF, ANY_OF = (when(f"{each}:StringEquals", "aws:TagKeys", ["a", "b"]) for each in ("ForAllValues", "ForAnyValue"))
TRAIL, OWN_TRAIL = (
    "arn:aws:cloudtrail:*:111122223333:trail/*",
    "arn:aws:cloudtrail:us-west-2:111122223333:trail/finance",
)
OTHER_TRAIL = "arn:aws:cloudtrail:us-east-2:444455556666:user/x:111122223333:trail/finance"
TEAM, GET = "aws:principaltag/team", "s3:GetObject"


@pytest.mark.parametrize(
    "principal, action, resource, known, expected",
    [
        # "Policy evaluation logic", "The difference between explicit and implicit denies"
        (CARLOS, "s3:PutObject", "carlossalazar/k", {}, "allowed"),
        (CARLOS, "s3:PutObject", "carlossalazar-logs/k", {}, "explicitDeny"),
        (REPORTS, "iam:CreatePolicy", "", {}, "implicitDeny"),
        (REPORTS, "iam:GetOrganizationsAccessReport", "", {}, "explicitDeny"),
        (REPORTS, "iam:GenerateCredentialReport", "", {}, "explicitDeny"),
        # "Permissions boundaries for IAM entities"
        (SHIRLEY, "iam:CreateUser", "", {}, "implicitDeny"),
        (SHIRLEY, GET, "b/k", {}, "implicitDeny"),
        # "Variables and tags"
        (HOME, GET, "b/red/k", {TEAM: "red"}, "allowed"),
        (HOME, GET, "b/red/k", {TEAM: "*"}, "implicitDeny"),
        (HOME, GET, "b//k", {}, "implicitDeny"),
        (DEFAULT, GET, "b-yellow", {TEAM: "yellow"}, "allowed"),
        (DEFAULT, GET, "b-company-wide", {}, "allowed"),
        (ESCAPED, GET, "b/*?$", {}, "allowed"),
        (ESCAPED, GET, "b/ab$", {}, "implicitDeny"),
        (
            when("StringLike", "s3:prefix", "${aws:username}/*"),
            GET,
            "",
            {"s3:prefix": "a/b", "aws:username": "a"},
            "allowed",
        ),
        (when("StringEquals", "s3:prefix", "${aws:username}"), GET, "", {"s3:prefix": ""}, "implicitDeny"),
        (when("StringNotEquals", "s3:prefix", "${aws:username}"), GET, "", {"s3:prefix": ""}, "allowed"),
        # "Single-valued vs. multivalued context keys"
        (ALL_OF, GET, "", {"aws:tagkeys": ("a",)}, "allowed"),
        (ALL_OF, GET, "", {"aws:tagkeys": ("a", "c")}, "implicitDeny"),
        (ALL_OF, GET, "", {}, "allowed"),
        (ANY_OF, GET, "", {"aws:tagkeys": ("a", "c")}, "allowed"),
        (ANY_OF, GET, "", {"aws:tagkeys": ("c",)}, "implicitDeny"),
        (ANY_OF, GET, "", {}, "implicitDeny"),
        (when("ForAnyValue:StringNotEquals", "aws:TagKeys", "a"), GET, "", {"aws:tagkeys": ("a", "c")}, "allowed"),
        (
            when("ForAllValues:StringNotLike", "aws:TagKeys", "a*"),
            GET,
            "",
            {"aws:tagkeys": ("ab", "c")},
            "implicitDeny",
        ),
        # "Condition operators"
        (when("ArnLike", "aws:SourceArn", TRAIL), GET, "", {"aws:sourcearn": OWN_TRAIL}, "allowed"),
        (when("ArnLike", "aws:SourceArn", TRAIL), GET, "", {"aws:sourcearn": OTHER_TRAIL}, "implicitDeny"),
        (when("StringLike", "aws:SourceArn", TRAIL), GET, "", {"aws:sourcearn": OTHER_TRAIL}, "allowed"),
        (when("Null", "aws:TokenIssueTime", "true"), GET, "", {}, "allowed"),
        (when("Bool", "aws:MultiFactorAuthPresent", "false"), GET, "", {}, "implicitDeny"),
        (when("BoolIfExists", "aws:MultiFactorAuthPresent", "false"), GET, "", {}, "allowed"),
    ],
)
def test_the_examples_of_the_iam_user_guide_have_their_documented_outcomes(
    principal: Principal, action: str, resource: str, known: Context, expected: str
) -> None:
    assert (
        evaluate(principal, AccessRequest(action, S3 + resource, principal.names, known), Protection(True)).outcome
        == expected
    )


def test_a_bucket_policy_that_cannot_be_parsed_does_not_allow() -> None:
    assert outcome(user([allow("*")]), GET, "k", "{") == "explicitDeny"


def test_arns_of_the_obio_partition_are_equivalent_to_aws_arns() -> None:
    policy = document(allow(GET, f"{S3}b/*", Principal={"AWS": USER})).replace("arn:aws:", "arn:obio:")
    assert outcome(user([]), GET, "k", policy) == "allowed"


def test_a_users_name_counts_only_in_its_own_account() -> None:
    policy = document(allow(GET, f"{S3}b/*", Principal="*", Condition={"StringEquals": {"aws:username": "carlos"}}))
    assert outcome(replace(user([]), context={"aws:username": "carlos"}), GET, "k", policy) == "allowed"
    assert (
        outcome(replace(user([allow("*")]), context={"aws:username": "carlos"}), GET, "k", policy, "x")
        == "implicitDeny"
    )


def test_a_condition_on_unread_tags_applies_in_a_deny_and_not_in_an_allow() -> None:
    secret, not_secret = (
        {name: {"s3:ExistingObjectTag/class": "secret"}} for name in ("StringEquals", "StringNotEquals")
    )
    assert outcome(user([allow("*"), deny("*", Condition=secret)]), GET, "k") == "explicitDeny"
    assert outcome(user([allow("*", Condition=not_secret)]), GET, "k") == "implicitDeny"
