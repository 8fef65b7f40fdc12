"""A form can upload only what its policy allows; botocore signs the policies."""

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any
from unittest.mock import patch

import pytest
from botocore.auth import HmacV1PostAuth, S3SigV4PostAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials as BotocoreCredentials
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.access.auth import Verifier
from impl.access.credentials import ANONYMOUS
from impl.access.tests.auth_rig import ALICE, KEY, MOMENT, NOW_S, OTHER_SECRET, REGION, SECRET, at_once, verifier
from impl.api.s3.wire.forms import Form, SizeRange, VerifiedForm, read_policy, verify_form
from impl.api.s3.wire.tests.test_forms import Fields, names, values
from impl.base.environment import RealClock
from impl.base.s3_errors import (
    AccessDenied,
    AuthorizationQueryParametersError,
    EntityTooLarge,
    EntityTooSmall,
    InvalidAccessKeyId,
    InvalidArgument,
    InvalidPolicyDocument,
    InvalidRequest,
    InvalidToken,
    S3Error,
    SignatureDoesNotMatch,
)

LATER = "2013-05-24T01:00:00.000Z"


def signed(
    fields: Mapping[str, str],
    conditions: Sequence[object],
    expiration: str = LATER,
    key: tuple[str, str] = (KEY, SECRET),
    region: str = REGION,
) -> Fields:
    """Return the fields of a form, with the policy and signature that botocore adds."""
    request = AWSRequest("POST", "http://node.example/bucket")
    request.context["s3-presign-post-fields"] = dict(fields)
    policy = {"expiration": expiration, "conditions": list(conditions)}
    request.context["s3-presign-post-policy"] = policy
    with patch("botocore.auth.get_current_datetime", lambda: MOMENT):
        S3SigV4PostAuth(BotocoreCredentials(*key), "s3", region).add_auth(request)
    result: Fields = request.context["s3-presign-post-fields"]
    return result


def signed_document(document: object) -> Fields:
    """Return form fields with an arbitrary policy document and a valid signature."""
    fields = signed({"key": "k"}, [])
    fields["policy"] = document if isinstance(document, str) else encoded(document)
    signer = S3SigV4PostAuth(BotocoreCredentials(KEY, SECRET), "s3", REGION)
    request = AWSRequest("POST", "http://node.example/bucket")
    request.context["timestamp"] = fields["x-amz-date"]
    fields["x-amz-signature"] = signer.signature(fields["policy"], request)
    return fields


def encoded(document: object) -> str:
    return base64.b64encode(json.dumps(document).encode()).decode()


def form(fields: Mapping[str, str]) -> Form:
    return Form({name.lower(): value for name, value in fields.items()}, "", "")


def verified(fields: Mapping[str, str], bucket: str = "bucket", now_s: float = NOW_S) -> VerifiedForm:
    return at_once(verify_form(verifier(), form(fields), bucket, now_s))


def exact(fields: Mapping[str, str]) -> list[Any]:
    return [{"bucket": "bucket"}, *({name: value} for name, value in fields.items())]


@settings(deadline=None)
@given(st.dictionaries(names, values, max_size=4), st.sampled_from(["eq", "Eq", "dict", "starts-with"]))
def test_a_form_that_botocore_signed_is_authenticated(fields: Fields, how: str) -> None:
    fields = {"key": "user/x", "Content-Type": "image/png", **fields}
    conditions = exact(fields)
    if how != "dict":
        conditions = [[how, f"${name}", value] for condition in conditions for name, value in condition.items()]
    assert verified(signed(fields, conditions)) == VerifiedForm(ALICE, SizeRange(), "AWS4-HMAC-SHA256", int(NOW_S))


@settings(deadline=None)
@given(st.dictionaries(names, values, min_size=1, max_size=3), st.data())
def test_no_field_of_a_signed_form_may_be_altered_added_or_left_out(fields: Fields, draw: st.DataObject) -> None:
    whole = signed({"key": "k", **fields}, exact({"key": "k", **fields}))
    assert verified(whole).identity == ALICE
    name = draw.draw(st.sampled_from(sorted(whole)))
    other = draw.draw(values.filter(lambda value: value != whole[name]))
    left_out = {field: value for field, value in whole.items() if field != name}
    for forged in ({**whole, name: other}, {**whole, "x-amz-meta-not-there-before": other}):
        with pytest.raises(S3Error):
            verified(forged)
    if whole[name]:
        with pytest.raises(S3Error):
            verified(left_out)


def test_a_form_for_another_bucket_is_refused() -> None:
    fields = signed({"key": "k"}, exact({"key": "k"}))
    with pytest.raises(AccessDenied, match="Policy Condition failed"):
        verified(fields, bucket="other")
    with pytest.raises(AccessDenied, match="Extra input fields: bucket"):
        verified(signed({"key": "k"}, [{"key": "k"}]))


def test_a_policy_is_good_until_it_expires() -> None:
    fields = signed({"key": "k"}, exact({"key": "k"}))
    assert verified(fields, now_s=NOW_S + 3600).identity == ALICE
    with pytest.raises(AccessDenied, match="Policy expired"):
        verified(fields, now_s=NOW_S + 3601)


@pytest.mark.parametrize(
    ("condition", "value", "met"),
    [
        (["starts-with", "$x-amz-meta-a", "ab"], "abc", True),
        (["starts-with", "$x-amz-meta-a", "ab"], "xab", False),
        (["starts-with", "$X-Amz-Meta-A", ""], "whatever", True),
        (["StArTs-WiTh", "$x-amz-meta-a", "é"], "éa", True),
        (["eq", "$x-amz-meta-a", "ab"], "abc", False),
        ({"X-AMZ-meta-a": "abc"}, "abc", True),
        ({"x-amz-meta-a": 201}, "201", True),
        ({"x-amz-meta-a": "abc", "key": "other"}, "abc", False),
    ],
)
def test_a_form_is_accepted_only_if_its_fields_satisfy_the_policy_conditions(
    condition: object, value: str, met: bool
) -> None:
    fields = signed({"key": "k", "x-amz-meta-a": value}, [*exact({"key": "k"}), condition])
    if met:
        assert verified(fields).identity == ALICE
    else:
        with pytest.raises(AccessDenied, match="Policy Condition failed"):
            verified(fields)


@pytest.mark.parametrize(("types", "met"), [("image/png,image/gif", True), ("image/png, text/html", False)])
def test_each_of_several_content_types_must_meet_the_condition(types: str, met: bool) -> None:
    conditions = [*exact({"key": "k"}), ["starts-with", "$Content-Type", "image/"]]
    fields = signed({"key": "k", "Content-Type": types}, conditions)
    if met:
        assert verified(fields).identity == ALICE
    else:
        with pytest.raises(AccessDenied):
            verified(fields)


def test_fields_to_be_ignored_need_no_condition() -> None:
    fields = signed({"key": "k"}, exact({"key": "k"}))
    assert verified({**fields, "x-ignore-this": "x"}).identity == ALICE
    with pytest.raises(AccessDenied, match="Extra input fields: submit"):
        verified({**fields, "submit": "x"})


def test_the_size_of_the_file_is_kept_within_all_ranges() -> None:
    ranges = [["content-length-range", 3, 10], ["Content-Length-Range", 0, 8]]
    size = verified(signed({"key": "k"}, [*exact({"key": "k"}), *ranges])).size
    assert size == SizeRange(3, 8)
    size.check(8, ended=True)
    size.check(0, ended=False)
    with pytest.raises(EntityTooLarge):
        size.check(9, ended=False)
    with pytest.raises(EntityTooSmall):
        size.check(2, ended=True)
    SizeRange().check(10**15, ended=True)


RIGHT = {"expiration": LATER, "conditions": [{"bucket": "bucket"}]}


@pytest.mark.parametrize(
    "document",
    [
        [],
        "",
        {"conditions": []},
        {"expiration": LATER},
        {"EXPIRATION": LATER, "conditions": []},
        {**RIGHT, "expiration": "2013-05-24 01:00:00"},
        {**RIGHT, "expiration": "2013-13-24T01:00:00Z"},
        {**RIGHT, "expiration": 1369357200},
        {**RIGHT, "conditions": {}},
        *(
            {**RIGHT, "conditions": [condition]}
            for condition in (
                {},
                [],
                "eq",
                ["eq", "$key"],
                ["eq", "key", "k"],
                ["matches", "$key", "k"],
                ["eq", "$key", ["k"]],
                {"key": None},
                {"key": True},
                ["content-length-range", 1],
                ["content-length-range", -1, 5],
                ["content-length-range", 5, 1],
                ["content-length-range", "1", "5"],
            )
        ),
    ],
)
def test_a_policy_that_cannot_be_read_is_refused(document: object) -> None:
    with pytest.raises(InvalidPolicyDocument):
        verified(signed_document(encoded(document)))


@pytest.mark.parametrize("raw", ["bm8ganNvbg==", "not base64!", "e30", "eyJ", "W1tbW1tbW1tbW1tb" * 1000])
def test_a_policy_that_is_no_json_is_refused(raw: str) -> None:
    with pytest.raises(InvalidPolicyDocument):
        verified(signed_document(raw))


def test_a_form_with_bad_credentials_gets_the_same_errors_as_other_requests() -> None:
    conditions = exact({"key": "k"})
    with pytest.raises(InvalidAccessKeyId):
        verified(signed({"key": "k"}, conditions, key=("nobody", SECRET)))
    with pytest.raises(SignatureDoesNotMatch):
        verified(signed({"key": "k"}, conditions, key=(KEY, OTHER_SECRET)))
    with pytest.raises(AuthorizationQueryParametersError, match="expecting 'us-east-1'"):
        verified(signed({"key": "k"}, conditions, region="eu-central-1"))
    with pytest.raises(InvalidToken):
        verified({**signed({"key": "k"}, conditions), "x-amz-security-token": "t"})


def test_a_form_without_policy_is_anonymous_and_half_a_signature_is_refused() -> None:
    assert verified({"key": "k"}) == VerifiedForm(ANONYMOUS, SizeRange())
    whole = signed({"key": "k"}, exact({"key": "k"}))
    for name in ("policy", "x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature"):
        for forged in ({**whole, name: ""}, {field: value for field, value in whole.items() if field != name}):
            with pytest.raises(InvalidArgument, match=name):
                verified(forged)


def signed_v2(fields: Mapping[str, str], key: tuple[str, str] = (KEY, SECRET)) -> Fields:
    """Return the fields of a form that is signed with Signature Version 2, which boto3 uses by default."""
    request = AWSRequest("POST", "http://node.example/bucket")
    request.context["s3-presign-post-fields"] = dict(fields)
    request.context["s3-presign-post-policy"] = {"expiration": LATER, "conditions": exact(fields)}
    HmacV1PostAuth(BotocoreCredentials(*key)).add_auth(request)
    result: Fields = request.context["s3-presign-post-fields"]
    return result


@given(st.dictionaries(names, values, max_size=4))
def test_a_form_of_version_2_may_do_what_its_policy_allows_and_no_more(fields: Fields) -> None:
    right = signed_v2({"key": "k", **fields})
    assert verified(right) == VerifiedForm(ALICE, SizeRange(), "AWS")
    for changed in ({"key": "other"}, {"acl": "public-read"}):
        with pytest.raises(AccessDenied, match="according to Policy"):
            verified(right | changed)
    with pytest.raises(AccessDenied, match="expired"):
        verified(right, now_s=NOW_S + 3601)
    with pytest.raises(SignatureDoesNotMatch):
        verified(right | {"policy": encoded(RIGHT)})


def test_a_sigv2_form_with_bad_credentials_gets_the_same_errors_as_other_requests() -> None:
    with pytest.raises(InvalidAccessKeyId):
        verified(signed_v2({"key": "k"}, ("nobody", SECRET)))
    with pytest.raises(SignatureDoesNotMatch):
        verified(signed_v2({"key": "k"}, (KEY, OTHER_SECRET)))
    whole = signed_v2({"key": "k"})
    for name in ("AWSAccessKeyId", "policy", "signature"):
        with pytest.raises(InvalidArgument, match=name.lower()):
            verified(whole | {name: ""})
    with pytest.raises(InvalidToken):
        verified(whole | {"x-amz-security-token": "t"})


def test_forms_of_version_2_can_be_switched_off_and_the_error_says_what_to_set() -> None:
    off = Verifier(verifier().keys, None, RealClock(), signature_v2=False)
    with pytest.raises(InvalidRequest, match=r"Please use AWS4-HMAC-SHA256.*signature_version='s3v4'"):
        at_once(verify_form(off, form(signed_v2({"key": "k"})), "bucket", NOW_S))


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("x-amz-algorithm", "AWS4-HMAC-SHA1"),
        ("x-amz-date", "today"),
        ("x-amz-signature", "0" * 63),
        ("x-amz-credential", KEY),
        ("x-amz-credential", f"{KEY}/20130523/us-east-1/s3/aws4_request"),
    ],
)
def test_a_form_whose_signature_cannot_be_read_is_refused(field: str, value: str) -> None:
    with pytest.raises(AuthorizationQueryParametersError):
        verified({**signed({"key": "k"}, exact({"key": "k"})), field: value})


scalars = st.none() | st.booleans() | st.integers() | st.text(max_size=5) | st.sampled_from(["eq", "$key", LATER])
documents = st.recursive(
    scalars, lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=4), inner)
)


@settings(deadline=None)
@given(documents, documents)
def test_any_policy_is_read_or_refused_with_an_s3_error(expiration: object, conditions: object) -> None:
    for document in (conditions, {"expiration": LATER, "conditions": conditions}, {"expiration": expiration}):
        try:
            read_policy(encoded(document))
        except InvalidPolicyDocument:
            pass
