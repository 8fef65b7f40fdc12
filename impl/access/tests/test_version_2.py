"""Signature Version 2: requests signed by boto3 are accepted, and nothing significant can be added or changed."""

import re
from email.utils import parsedate_to_datetime
from urllib.parse import urlsplit

import pytest

from impl.access.auth import AuthKind, Verified, Verifier
from impl.access.tests.auth_rig import ALICE, KEY, Sent, at_once, verifier
from impl.access.tests.test_auth_clients import CALLS, KEYS, Call, Wire, client, received
from impl.base.environment import RealClock
from impl.base.s3_errors import (
    AccessDenied,
    InvalidAccessKeyId,
    InvalidArgument,
    InvalidRequest,
    InvalidToken,
    RequestExpired,
    RequestTimeTooSkewed,
    S3Error,
    SignatureDoesNotMatch,
)

PARAMETERS: dict[str, dict[str, object]] = {
    "get_object": {"VersionId": "null", "ResponseContentDisposition": 'attachment; filename="é+ b"', "PartNumber": 1},
    "put_object": {"ContentType": "text/plain", "ACL": "public-read", "Metadata": {"Colour": "blue  green"}},
    "delete_object": {},
}


def verified(sent: Sent, now_s: float, by: Verifier | None = None, bucket: str = "") -> Verified:
    return at_once(
        (by or verifier()).verify(sent.method, sent.path, sent.query, sent.headers, now_s, bucket + sent.path)
    )


def signed(call: Call = CALLS["put"], key: str = "k") -> tuple[Sent, float]:
    """Return a request that boto3 signed in its header, and the Unix time of signing."""
    wire = Wire()
    call(client(wire, "http://node.example", signature_version="s3"), key)
    sent, _ = received(wire.requests[0])
    return sent, parsedate_to_datetime(sent.headers[b"date"].decode()).timestamp()


def presigned(operation: str, key: str = "k", host: str = "node.example", **config: object) -> tuple[Sent, float]:
    """Return a request with a URL as boto3 presigns it by default, and the Unix time at which it expires."""
    named = {"Bucket": "b", "Key": key} | PARAMETERS[operation]
    url = urlsplit(client(Wire(), f"http://{host}", **config).generate_presigned_url(operation, Params=named))
    (expires,) = re.findall("Expires=([0-9]+)", url.query)
    method = operation.partition("_")[0].upper()
    return Sent(method, url.path, url.query, {b"host": url.netloc.encode()}), float(expires)


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS.keys())
def test_a_sigv2_authorization_header_is_accepted(call: Call) -> None:
    for key in KEYS:
        sent, now_s = signed(call, key)
        found = verified(sent, now_s)
        assert (found.identity, found.kind) == (ALICE, AuthKind.HEADER)


@pytest.mark.parametrize("operation", PARAMETERS)
def test_a_default_presigned_url_of_boto3_is_accepted_until_it_expires(operation: str) -> None:
    for key in KEYS:
        sent, expires_s = presigned(operation, key)
        assert "AWSAccessKeyId" in sent.query
        found = verified(sent, expires_s)
        assert (found.identity, found.kind) == (ALICE, AuthKind.QUERY)
        with pytest.raises(RequestExpired):
            verified(sent, expires_s + 1)


def test_the_bucket_is_signed_also_where_the_host_names_it() -> None:
    sent, now_s = presigned("get_object")
    below = sent._replace(path="/k")
    assert verified(below, now_s, bucket="/b").identity == ALICE
    with pytest.raises(SignatureDoesNotMatch):
        verified(below, now_s, bucket="/c")


@pytest.mark.parametrize(
    "more",
    [
        "acl",
        "acl=",
        "tagging",
        "versionId=1",
        "uploadId=u",
        "response-expires=0",
        "x-amz-acl=private",
        "X-Amz-Meta-A=1",
    ],
)
@pytest.mark.parametrize("is_url", [True, False])
def test_adding_a_significant_query_parameter_invalidates_the_signature(more: str, is_url: bool) -> None:
    sent, now_s = presigned("delete_object") if is_url else signed(CALLS["delete"])
    for query in (f"{sent.query}&{more}", f"{more}&{sent.query}"):
        with pytest.raises(SignatureDoesNotMatch):
            verified(sent._replace(query=query.strip("&")), now_s)


def test_an_altered_or_badly_timed_request_is_refused() -> None:
    sent, now_s = signed()
    changes = [sent._replace(method="GET"), sent._replace(path="/b/other")]
    changes += [sent.with_headers(**{name: b"x"}) for name in ("content_type", "content_md5", "x_amz_acl")]
    changes += [sent.with_headers(x_amz_meta_a=None), sent.with_headers(authorization=f"AWS {KEY}:c2ln".encode())]
    for changed in changes:
        with pytest.raises(SignatureDoesNotMatch):
            verified(changed, now_s)
    for at_s in (now_s - 901, now_s + 901):
        with pytest.raises(RequestTimeTooSkewed):
            verified(sent, at_s)


@pytest.mark.parametrize(
    ("query", "headers", "error"),
    [
        ("", {b"authorization": b"AWS key"}, InvalidArgument),
        ("", {b"authorization": b"AWS nobody:c2ln", b"date": b"Fri, 24 May 2013 00:00:00 GMT"}, InvalidAccessKeyId),
        ("", {b"authorization": b"AWS nobody:c2ln"}, AccessDenied),
        (
            "",
            {b"authorization": b"AWS nobody:c2ln", b"x-amz-security-token": b"t", b"x-amz-date": b"20130524T000000Z"},
            InvalidToken,
        ),
        (f"AWSAccessKeyId={KEY}&Signature=x", {}, AccessDenied),
        (f"AWSAccessKeyId={KEY}&Signature=x&Expires=soon", {}, AccessDenied),
        (f"AWSAccessKeyId={KEY}&Signature=%FF&Expires=99999999999", {}, SignatureDoesNotMatch),
    ],
)
def test_malformed_authentication_parameters_are_refused(
    query: str, headers: dict[bytes, bytes], error: type[S3Error]
) -> None:
    with pytest.raises(error):
        verified(Sent("GET", "/", query, headers), 1_369_353_600)


def test_version_2_can_be_switched_off_and_the_error_says_what_to_set() -> None:
    off = Verifier(verifier().keys, None, RealClock(), signature_v2=False)
    for sent, now_s in (signed(), presigned("get_object")):
        with pytest.raises(
            InvalidRequest, match=r"signature_version='s3v4'.*signature_version s3v4.*signature_v2 = False"
        ):
            verified(sent, now_s, off)
