"""The parser accepts the policies of AWS's S3 User Guide, and refuses conditions that cannot work."""

from typing import Any

import pytest

from impl.access.condition_keys import KEYS
from impl.access.names import ON_BUCKETS, ON_OBJECTS
from impl.access.policy import parse, parse_identity, parse_trust
from impl.access.tests.policies import S3, Statement, allow, deny, document
from impl.base.s3_errors import MalformedPolicy

GET, PUT, SSE = "s3:GetObject", "s3:PutObject", "s3:x-amz-server-side-encryption"
ACCOUNT = "111122223333"


def when(effect: Any, action: str | list[str], operator: str, key: str, value: object, **more: object) -> Statement:
    return dict(effect(action, [f"{S3}b", f"{S3}b/*"], Condition={operator: {key: value}}, **more))


def of_bucket(*statements: Statement) -> bytes:
    return document(*({"Principal": "*"} | statement for statement in statements)).encode()


def service(name: str) -> dict[str, str]:
    return {"Service": f"{name}.amazonaws.com"}


GUIDE = {
    "SSE-KMS": [when(deny, PUT, "Null", f"{SSE}-aws-kms-key-id", "true")],
    "one KMS key": [when(deny, PUT, "ArnNotEqualsIfExists", f"{SSE}-aws-kms-key-id", "arn:aws:kms:r:1:key/k")],
    "no SSE-C": [when(deny, PUT, "Null", f"{SSE}-customer-algorithm", "false")],
    "canned ACL": [when(allow, [PUT, "s3:PutObjectAcl"], "StringEquals", "s3:x-amz-acl", ["public-read"])],
    "object tag": [when(allow, [GET, f"{GET}Version"], "StringEquals", "s3:ExistingObjectTag/environment", "prod")],
    "tag keys": [when(allow, f"{PUT}Tagging", "ForAnyValue:StringEquals", "s3:RequestObjectTagKeys", ["Owner"])],
    "access logs": [when(allow, PUT, "ArnLike", "aws:SourceArn", f"{S3}source", Principal=service("logging.s3"))],
    "only logs": [when(deny, PUT, "ForAllValues:StringNotEquals", "aws:PrincipalServiceNamesList", "logging.s3")],
    "inventory": [when(allow, PUT, "StringEquals", "aws:SourceAccount", ACCOUNT, Principal=service("s3"))],
    "CloudFront": [when(allow, GET, "StringEquals", "AWS:SourceArn", "arn:aws:c", Principal=service("cloudfront"))],
    "organisation": [when(allow, GET, "StringEquals", "aws:PrincipalOrgID", "o-aa111bb222")],
    "VPC endpoint": [when(deny, "s3:*", "StringNotEquals", "aws:SourceVpce", "vpce-1a2b3c4d")],
    "access points": [when(allow, "*", "StringEquals", "s3:DataAccessPointAccount", ACCOUNT)],
    "addresses": [when(deny, "s3:*", "NotIpAddress", "aws:SourceIp", ["192.0.2.0/24", "2001:DB8:1234:5678::/64"])],
    "HTTPS": [when(deny, "s3:*", "Bool", "aws:SecureTransport", "false")],
    "TLS version": [when(deny, PUT, "NumericLessThan", "s3:TlsVersion", 1.2)],
    "signature age": [when(deny, "s3:*", "NumericGreaterThan", "s3:signatureAge", 600000)],
    "folders": [when(allow, "s3:ListBucket", "StringLike", "s3:prefix", "home/${aws:username}/*")],
    "retention": [when(deny, f"{PUT}Retention", "NumericGreaterThan", "s3:object-lock-remaining-retention-days", 10)],
    "conditional writes": [
        when(allow, PUT, "Null", "s3:if-none-match", "false"),
        when(allow, PUT, "Bool", "s3:ObjectCreationOperation", "false"),
    ],
    "MFA": [
        when(deny, "s3:*", "Null", "aws:MultiFactorAuthAge", True),
        when(deny, "s3:*", "NumericGreaterThan", "aws:MultiFactorAuthAge", 3600),
    ],
}


@pytest.mark.parametrize("example", GUIDE)
def test_the_conditions_of_the_guides_examples_are_accepted(example: str) -> None:
    assert len(parse(of_bucket(*GUIDE[example]), "b").statements) == len(GUIDE[example])


@pytest.mark.parametrize("example", ["organisation", "access points", "access logs"])
def test_a_grant_to_an_organisation_an_access_point_or_a_service_is_not_public(example: str) -> None:
    assert not parse(of_bucket(*GUIDE[example]), "b").is_public


@pytest.mark.parametrize(
    "statement, why",
    [
        (when(deny, GET, "StringLike", "s3:prefix", "secret/*"), "do not apply"),
        (when(allow, "s3:Get*", "StringNotEquals", SSE, "AES256"), "do not apply"),
        (when(deny, GET, "StringEquals", "s3:VersionId", "1"), "do not apply"),
        (when(deny, "s3:DeleteObject", "StringEquals", "s3:ExistingObjectTag/keep", "yes"), "do not apply"),
        (when(deny, PUT, "StringEquals", "aws:RequestTag/a", "b"), "do not apply"),
        (when(deny, "s3:*", "StringEquals", "sts:ExternalId", "x"), "do not apply"),
        (when(deny, "s3:*", "StringEquals", "jwt:groups", "guests"), "do not apply"),
        (deny(GET, S3 + "b/${s3:prefix}"), "do not apply"),
        ({"Effect": "Deny", "NotAction": "s3:List*", "Resource": S3 + "b/${s3:prefix}"}, "do not apply"),
        (deny(PUT, S3 + "b/${s3:RequestObjectTagKeys}"), "invalid variable"),
        (when(deny, "*", "StringEquals", "issuer.example:department", "x"), "Only a trust policy"),
        (when(deny, GET, "StringEquals", "aws:SourceIp", "10.0.0.0/8"), "cannot compare"),
        (when(deny, GET, "NumericLessThan", "aws:UserAgent", 3), "cannot compare"),
        (when(deny, GET, "StringEquals", "aws:SecureTransport", "no"), "Invalid value"),
        (when(deny, GET, "NullIfExists", "aws:Referer", True), "Invalid Condition type"),
        (when(deny, GET, "Null", "aws:PrincipalTag/", False), "invalid condition key"),
        (allow(GET, f"{S3}b/*", Condition={"Bogus": {}}), "without a key"),
        (when(deny, "s3:*", "StringEquals", "aws:SourceVpc", "vpc-1"), "can never deny"),
        (when(deny, "s3:*", "StringEquals", "aws:ResourceTag/class", "secret"), "can never deny"),
        (GUIDE["MFA"][1], "can never deny"),
    ],
)
def test_a_condition_that_cannot_work_is_refused_in_any_policy(statement: Statement, why: str) -> None:
    with pytest.raises(MalformedPolicy, match=why):
        parse(of_bucket(statement), "b")
    with pytest.raises(MalformedPolicy, match=why):
        parse_identity(document(statement), "a policy")


@pytest.mark.parametrize(
    "statement",
    [
        when(deny, [GET, "s3:ListBucket"], "StringLike", "s3:prefix", "a"),
        when(deny, "s3:*", "StringLike", "s3:prefix", "a"),
        when(deny, "ec2:RunInstances", "StringEquals", "aws:RequestTag/a", "b"),
        when(allow, "kms:Decrypt", "StringLike", "kms:EncryptionContext:aws:s3:arn", "a"),
        when(deny, "*", "StringEquals", "issuer.example/realm:sub", "a"),
    ],
)
def test_one_fitting_action_is_enough_and_other_services_are_not_checked(statement: Statement) -> None:
    assert parse_identity(document(statement), "a policy").keys


def test_the_table_names_only_actions_of_s3_that_exist() -> None:
    named = {action for key in KEYS for action in key.actions if action.startswith("s3:")}
    assert named - ON_BUCKETS - ON_OBJECTS == {"s3:*"}


def test_the_sids_of_an_iam_policy_are_unique() -> None:
    trust = {"Sid": "A", "Effect": "Allow", "Principal": "*", "Action": "sts:*"}
    for parser, statement in ((parse_identity, allow("*", Sid="A")), (parse_trust, trust)):
        assert parser(document(statement, statement | {"Sid": "B"}), "a policy")
        with pytest.raises(MalformedPolicy, match="unique"):
            parser(document(statement, statement), "a policy")
