"""Tests of each access rule that `authorizer.py` documents."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.access.acl import PRIVATE, PUBLIC_READ, Acl
from impl.access.authorizer import Authorizer, StoredObject
from impl.access.credentials import ANONYMOUS, Identity
from impl.access.names import ON_BUCKETS, ON_OBJECTS, OWNERS_ALWAYS, canonical_user_id
from impl.access.policy.conditions import PolicyCondition
from impl.access.policy_conditions import ConnectionProperties, Context, RequestProperties
from impl.base.s3_errors import InvalidRequest
from impl.services.rules.bucket import Bucket, Documents

ALICE = Identity("AKIAALICE", "alice")
NAMESAKE = Identity("AKIAOTHER", "alice")
BOB = Identity("AKIABOB", "bob")
ROOT = Identity("AKIAROOT", "root")  # only by its name
EVERYBODY = (ALICE, NAMESAKE, BOB, ROOT, ANONYMOUS)
PUBLIC_READS = {
    "s3:GetObject",
    "s3:GetObjectVersion",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:ListBucketVersions",
}
DENY_ALL = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": ["arn:aws:s3:::b", "arn:aws:s3:::b/*"]}

actions = st.sampled_from(sorted(ON_BUCKETS | ON_OBJECTS))
identities = st.sampled_from(EVERYBODY)


def authorizer(
    identity: Identity,
    owner: str = "alice",
    policy: str = "",
    acl: Acl = PRIVATE,
    all_: bool = False,
) -> Authorizer[Bucket]:
    bucket = Bucket("b", 0, owner, "us-east-1", acl=acl, documents=Documents(policy=policy))
    return Authorizer(
        identity, bucket, RequestProperties(0, None, ConnectionProperties("192.0.2.1", False)), may_all=all_
    )


def key_for(action: str) -> str | None:
    return "k" if action in ON_OBJECTS else None


@given(actions, identities)
def test_a_root_key_may_do_everything_whatever_the_policy(action: str, identity: Identity) -> None:
    assert authorizer(identity, policy=json.dumps({"Statement": DENY_ALL}), all_=True).may(action, key_for(action))


@given(actions, identities)
def test_without_policy_and_acl_a_bucket_is_for_all_keys_of_its_account_alone(action: str, identity: Identity) -> None:
    assert authorizer(identity).may(action, key_for(action)) == (identity in (ALICE, NAMESAKE))


@given(actions, identities)
def test_a_bucket_without_an_owner_belongs_to_no_key(action: str, identity: Identity) -> None:
    assert not authorizer(identity, owner="").may(action, key_for(action))


@given(actions, identities)
def test_the_owner_can_manage_a_bucket_policy_that_denies_everything(action: str, identity: Identity) -> None:
    allowed = authorizer(identity, policy=json.dumps({"Statement": DENY_ALL})).may(action, key_for(action))
    assert allowed == (identity in (ALICE, NAMESAKE) and action in OWNERS_ALWAYS)


@pytest.mark.parametrize("action", sorted(OWNERS_ALWAYS))
def test_a_policy_that_can_no_longer_be_read_can_be_replaced(action: str) -> None:
    assert authorizer(ALICE, policy="no policy").may(action)


@given(actions)
def test_public_read_opens_reading_and_nothing_else(action: str) -> None:
    outsider = authorizer(BOB, acl=PUBLIC_READ)
    if action in ON_BUCKETS:
        assert outsider.may(action) == (action in PUBLIC_READS)
    else:
        assert not outsider.may(action, "k")
        assert bool(outsider.decide(action, "k", stored=StoredObject(PUBLIC_READ))) == (action in PUBLIC_READS)


@pytest.mark.parametrize(
    "principal", ["AKIABOB", "bob", "arn:aws:iam:::user/bob", canonical_user_id("AKIABOB"), canonical_user_id("bob")]
)
def test_a_policy_can_name_a_principal_by_key_id_account_name_arn_or_canonical_id(principal: str) -> None:
    allow = {
        "Effect": "Allow",
        "Principal": {"AWS": principal},
        "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::b/*",
    }
    allowed = [
        one
        for one in EVERYBODY
        if authorizer(one, owner="", policy=json.dumps({"Statement": allow})).may("s3:GetObject", "k")
    ]
    assert allowed == [BOB]


@pytest.mark.parametrize("etag", ["*", "abc", None])
def test_a_policy_can_require_each_of_many_deletes_to_be_conditional(etag: str | None) -> None:
    allow = {
        "Effect": "Allow", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::b/*",
        "Condition": {"Null": {"s3:if-match": "false"}},
    }  # fmt: skip
    outsider = authorizer(BOB, policy=json.dumps({"Statement": allow}))
    assert outsider.may("s3:DeleteObject", "k", if_match=etag) == (etag is not None)


def test_a_condition_on_the_request_is_evaluated_once_for_all_objects_of_a_batch(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    evaluated: list[str] = []

    def holds(condition: PolicyCondition, context: Context) -> bool:
        evaluated.append(condition.key)
        return is_true(condition, context)

    is_true = PolicyCondition.holds
    monkeypatch.setattr(PolicyCondition, "holds", holds)
    both = {"Null": {"aws:SourceIp": "false", "s3:if-match": "true"}}
    allow = {
        "Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::b/*", "Condition": both,
    }  # fmt: skip
    outsider = authorizer(BOB, policy=json.dumps({"Statement": allow}))
    allowed = [outsider.may("s3:DeleteObject", f"k{number}", if_match="*" if number else None) for number in range(9)]
    assert allowed == [True, *[False] * 8]
    assert (evaluated.count("aws:sourceip"), evaluated.count("s3:if-match")) == (1, 9)


def test_a_name_that_is_longer_than_any_key_is_not_compared_with_a_policy() -> None:
    outsider = authorizer(BOB, policy=json.dumps({"Statement": DENY_ALL}))
    assert not outsider.may("s3:DeleteObject", "k" * 1024)
    with pytest.raises(InvalidRequest, match="5000 characters"):
        outsider.may("s3:DeleteObject", "k" * 5000)


@given(st.sampled_from(["v1", "v2", None]))
def test_a_condition_sees_the_version_that_is_asked_for(version: str | None) -> None:
    allow = {
        "Effect": "Allow", "Principal": "*", "Action": "s3:DeleteObjectVersion", "Resource": "arn:aws:s3:::b/*",
        "Condition": {"StringEquals": {"s3:VersionId": "v1"}},
    }  # fmt: skip
    outsider = authorizer(BOB, policy=json.dumps({"Statement": allow}))
    assert outsider.may("s3:DeleteObjectVersion", "k", version) == (version == "v1")
