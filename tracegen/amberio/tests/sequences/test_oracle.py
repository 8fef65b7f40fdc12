"""The oracle allows all that may happen, and nothing else. No server is involved."""

import hashlib
from contextlib import nullcontext

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tracegen.amberio.model.oracle import Mismatch, Observation, Oracle
from tracegen.amberio.model.patterns import Learned, Unordered, difference
from tracegen.amberio.model.rules.versions import digest
from tracegen.amberio.model.state import State
from tracegen.amberio.model.steps import Chosen, Moment, Reply, Step

documents = st.recursive(
    st.integers(0, 2),
    lambda inner: st.lists(inner, min_size=1) | st.dictionaries(st.sampled_from("ab"), inner, min_size=1),
    max_leaves=4,
)


@pytest.fixture
def oracle() -> Oracle:
    oracle = Oracle(State(frozenset(), ("n1",)))
    oracle.observe([Observation(Step(1, "alice", "s3:CreateBucket", Bucket="photos"), Reply({"Location": "/photos"}))])
    return oracle


def put(number: int, *, error: str = "", unknown: int = 0, condition: str | None = None) -> Observation:
    """Return an observed PutObject. `number` is both its step number and the size of its body."""
    body = bytes(number)
    step = Step(number, "alice", "s3:PutObject", Bucket="photos", Key="a", Body=body, IfNoneMatch=condition)
    checksum = {"ChecksumCRC64NVME": digest("CRC64NVME", body), "ChecksumType": "FULL_OBJECT"}
    return Observation(step, Reply({"ETag": f'"{hashlib.md5(body).hexdigest()}"', **checksum}, error), unknown)


def size_is(size_bytes: int) -> Observation:
    step = Step(9, "alice", "s3:GetObjectAttributes", Bucket="photos", Key="a", ObjectAttributes=["ObjectSize"])
    return Observation(step, Reply({"LastModified": Moment(0, 1), "ObjectSize": size_bytes}))


@given(documents, documents)
def test_a_prediction_without_patterns_matches_only_itself(predicted: object, found: object) -> None:
    assert (not difference(predicted, found, {})) == (predicted == found)


@given(st.permutations([1, 2, 3]))
def test_an_unknown_item_does_not_take_the_place_of_a_known_one(found: list[int]) -> None:
    learned: Learned = {}
    assert not difference(Unordered([Chosen(1, "id"), 1, 2]), found, learned)
    assert difference(Chosen(1, "id"), 2, learned)


@pytest.mark.parametrize(("first", "then"), [(2, 3), (3, 2)])
def test_either_of_two_concurrent_writes_may_win_but_only_one(oracle: Oracle, first: int, then: int) -> None:
    oracle.observe([put(2), put(3)])
    oracle.observe([size_is(first)])
    with pytest.raises(Mismatch, match="ObjectSize"):
        oracle.observe([size_is(then)])


def test_two_concurrent_creations_cannot_both_succeed(oracle: Oracle) -> None:
    with pytest.raises(Mismatch, match="No other order"):
        oracle.observe([put(2, condition="*"), put(3, condition="*")])


def test_a_retry_may_see_its_own_effect_only_after_an_unknown_outcome(oracle: Oracle) -> None:
    delete = Observation(Step(2, "alice", "s3:DeleteBucket", Bucket="photos"), Reply(error="404 NoSuchBucket"))
    with pytest.raises(Mismatch):
        oracle.observe([delete])
    oracle.observe([delete._replace(unknown=1)])
    assert [state.buckets for state in oracle.states] == [{}]


def test_the_retry_of_an_idempotent_write_must_not_fail_by_its_own_effect(oracle: Oracle) -> None:
    with pytest.raises(Mismatch):
        oracle.observe([put(2, condition="*", error="412 PreconditionFailed", unknown=1)])


def test_a_caller_who_may_not_list_must_not_learn_that_a_key_is_missing(oracle: Oracle) -> None:
    with pytest.raises(Mismatch, match="AccessDenied"):
        oracle.observe(
            [Observation(Step(2, "bob", "s3:GetObject", Bucket="photos", Key="a"), Reply(error="404 NoSuchKey"))]
        )


@pytest.mark.parametrize("second", [1, 2])
def test_a_read_during_a_write_of_the_same_bytes_may_show_the_time_of_either(oracle: Oracle, second: int) -> None:
    oracle.observe([first := put(2)])
    oracle.observe([first._replace(step=Step(3, "alice", "s3:PutObject", **first.step.parameters)), size_is(2)])
    oracle.observe([size_is(2)._replace(reply=Reply({"LastModified": Moment(0, second), "ObjectSize": 2}))])


@pytest.mark.parametrize("is_denied", [False, True])
def test_a_policy_sees_the_wrong_parameters_of_an_invalid_request(oracle: Oracle, is_denied: bool) -> None:
    """Only a caller who is not denied may learn that the source of a copy is missing."""
    condition = {"Null": {"s3:x-amz-server-side-encryption": "false" if is_denied else "true"}}
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::photos/*"}
    policy = {"Version": "2012-10-17", "Statement": [{**denial, "Condition": condition}]}
    oracle.observe([Observation(Step(2, "alice", "s3:PutBucketPolicy", Bucket="photos", Policy=policy), Reply({}))])
    valid = {"Bucket": "photos", "Key": "a", "CopySource": {"Bucket": "photos", "Key": "absent"}}
    copy = Step(3, "alice", "invalid:S3", name="CopyObject", valid=valid, wrong={"ServerSideEncryption": "ROT13"})
    with pytest.raises(Mismatch) if is_denied else nullcontext():
        oracle.observe([Observation(copy, Reply({}, "404 NoSuchKey"))])
